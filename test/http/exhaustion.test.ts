/** A server survives floods and a full disk (Q10). Most tests run the built server in its own process, with a small heap. */
import { execFileSync, spawnSync } from 'node:child_process';
import { expect, it } from 'vitest';
import { parseQuery } from '../../src/http/parsing/query.ts';
import { serve } from '../support/serve.ts';
import { tempStore } from '../support/temp.ts';
import { times } from '../support/times.ts';
import { connectRaw, eventually, rawGet, sendRaw, serverForTest } from './support/server.ts';

async function spawnServer() {
  const { url, child, out } = await serve(tempStore(), { env: { NODE_OPTIONS: '--max-old-space-size=128' } });
  const call = async (path: string, body?: object, more: object = {}) => {
    const headers = { ...more, accept: 'application/json', ...(body && { 'content-type': 'application/json' }) };
    const answer = await fetch(url + path, { headers, ...(body && { method: 'POST', body: JSON.stringify(body) }) });
    return { status: answer.status, ...JSON.parse(await answer.text()) };
  };
  return { call, url, out, pid: child.pid! };
}

it('answers many waits for one large task without a copy for each', async () => {
  const { call } = await spawnServer();
  // Each parsed copy takes several megabytes.
  const large = Array(60_000).fill({});
  const [{ id }] = (await call('/v1/topics/t/tasks', { tasks: [{ payload: large }] })).tasks;
  const [{ leaseId }] = (await call('/v1/leases', {})).tasks;
  const wait = async () => (await call(`/v1/topics/t/tasks/${encodeURIComponent(id)}?waitMs=60000`)).result.length;
  const waits = Promise.all(Array.from({ length: 50 }, wait));
  await eventually(async () => (await call('/status')).budgets?.tasks.now === 51);
  await call('/v1/leases/settle', { ack: [{ leaseId, result: large }] });
  expect(await waits).toEqual(Array(50).fill(large.length));
}, 60_000);

/** 15 KB of text, which stay in a task's row, and 300 KB after parsing. */
const GROWING = Array(5_000).fill({});
const SERVED_OR_BUSY = expect.toSatisfy((status: number) => status < 300 || status === 503);

it('compares many repeated enqueues with large stored payloads', async () => {
  const { call } = await spawnServer();
  const enqueue = async (payload: unknown) => {
    const tasks = times(20, (at) => ({ payload: at === 0 ? 1 : payload }));
    return (await call('/v1/topics/t/tasks', { tasks }, { 'idempotency-key': 'k' })).code;
  };
  await enqueue(GROWING);
  expect(await Promise.all(times(100, () => enqueue(1)))).toEqual(Array(100).fill('idempotency-key-reused'));
}, 60_000);

it('fires many schedules with large payloads in the same second', async () => {
  const { call, url } = await spawnServer();
  const body = JSON.stringify({ topic: 't', pattern: '*/5 * * * * *', payload: Array(60_000).fill({}) });
  const request = { method: 'PUT', headers: { 'content-type': 'application/json' }, body };
  for (let at = 0; at < 50; at++) expect((await fetch(`${url}/v1/schedules/s${at}`, request)).ok).toBe(true);
  await eventually(async () =>
    (await call('/v1/schedules')).schedules.every(({ fired }: { fired: number }) => fired > 0),
  );
}, 60_000);

it('answers many searches at once that each match thousands of tasks', async () => {
  const { call } = await spawnServer();
  const metadata = Object.fromEntries(times(600, (at) => [`k${at.toString(36)}`, 'v']));
  for (let at = 0; at < 10; at++)
    await call(`/v1/topics/t${at}/tasks`, { tasks: Array(100).fill({ payload: 'x', metadata }) });
  const search = async () => (await call('/v1/admin/tasks?contains=x&limit=100')).status;
  expect(await Promise.all(times(20, search))).toEqual(Array(20).fill(SERVED_OR_BUSY));
}, 120_000);

it.each([
  ['without a key', rawGet('/v1/topics')],
  ['with a malformed URL', rawGet('/%')],
])('stops parsing a flood of pipelined requests %s', async (_title, request) => {
  const { server, port } = await serverForTest({ needsKeys: true });
  let parsed = 0;
  server.app.server.on('request', () => parsed++);
  const raw = await sendRaw(port, request.repeat(1_000));
  await raw.closed;
  expect(parsed).toBe(17);
});

it('drops the large answers to small writes once unread answers fill the memory', async () => {
  const { server, port, queue } = await serverForTest({ budgets: { memoryBytes: 16_000_000 } });
  const { id } = await queue.enqueue('t', { payload: 'x'.repeat(1_000_000), delayMs: 60_000 });
  const head = `PATCH /v1/topics/t/tasks/${id} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json`;
  const statuses: number[] = [];
  server.app.server.on('request', (_request, response) => {
    void eventually(() => response.writableEnded).then(() => statuses.push(response.statusCode));
  });
  const raw = await connectRaw(port);
  raw.socket.pause();
  raw.socket.write(`${head}\r\nContent-Length: 14\r\n\r\n{"priority":5}`.repeat(15));
  await eventually(() => statuses.length === 15);
  raw.socket.destroy();
  expect(statuses.filter((status) => status === 200).length).toBeLessThan(10);
});

it('keeps only a few parameters of a huge query', () => {
  const query = times(3_000, (index) => index).join('&');
  expect(Object.keys(parseQuery(query))).toHaveLength(32);
});

// A limit on the size of files makes each write fail, as a full disk does, and needs no privileges.
it.skipIf(spawnSync('prlimit').error)('refuses writes on a full disk, says so, and recovers', async () => {
  const { call, out, pid } = await spawnServer();
  const limitFiles = (bytes: string) => execFileSync('prlimit', ['--pid', String(pid), `--fsize=${bytes}:`]);
  const enqueue = (payload: string) => call('/v1/topics/t/tasks', { tasks: [{ payload }] });
  await enqueue('leased');
  await enqueue('ready');
  const [{ id, leaseId }] = (await call('/v1/leases', { leaseMs: 600_000 })).tasks;
  const ack = () => call('/v1/leases/settle', { ack: [{ leaseId }] });

  limitFiles('0');
  const refused = { status: 503, code: 'store-unavailable' };
  expect(await enqueue('refused')).toMatchObject(refused);
  expect(await call('/v1/leases', {})).toMatchObject(refused);
  expect(await ack()).toMatchObject(refused);
  expect(await call('/readyz')).toMatchObject({ status: 503, reasons: [expect.stringContaining('store')] });
  expect(await call('/healthz')).toEqual({ status: 'ok' });
  expect(await call(`/v1/topics/t/tasks/${encodeURIComponent(id)}`)).toMatchObject({ state: 'leased' });

  limitFiles('unlimited');
  await eventually(async () => (await call('/readyz')).ready);
  await eventually(() => out().includes('"ready again"'));
  expect(out().match(/"not ready"/g)).toHaveLength(1);
  expect(out()).toContain('refused a call because the store is unavailable');
  expect((await ack()).ack).toEqual([{ leaseId, ok: true }]);
  await enqueue('later');
  expect((await call('/v1/leases', { max: 10 })).tasks).toMatchObject([{ payload: 'ready' }, { payload: 'later' }]);
});

it.each([
  ['ASCII', 'e'],
  ['text that takes two bytes a character', '€'],
  ['such text in escapes', '\\u20ac'],
])(
  'survives many large enqueues of %s',
  async (_, character) => {
    const { call, url } = await spawnServer();
    const body = `{"tasks":[${times(2, () => `{"payload":"${character}${'x'.repeat(1_000_000)}"}`)}]}`;
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body };
    const enqueue = async () => (await fetch(`${url}/v1/topics/t/tasks`, request)).status;
    const statuses = await Promise.all(times(30, enqueue));
    expect(statuses).toEqual(Array(30).fill(SERVED_OR_BUSY));
    const stored = statuses.filter((status) => status === 201).length;
    expect(stored).toBeGreaterThan(0);
    expect((await call('/v1/topics/t')).counts.ready).toBe(2 * stored);
  },
  60_000,
);
