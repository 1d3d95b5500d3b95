/** The server keeps no more of a request than its budgets count (Q10). */
import { randomBytes } from 'node:crypto';
import type { ServerResponse } from 'node:http';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { gzipSync } from 'node:zlib';
import { expect, it, onTestFinished } from 'vitest';
import type { ApiKey } from '../../src/core/api-key.ts';
import { Accounts } from '../../src/http/overload/key-accounts.ts';
import { KeyScheduler } from '../../src/http/overload/key-scheduler.ts';
import { times } from '../support/times.ts';
import { eventually, rawGet, rawHead, rawPost, sendRaw, serverForTest } from './support/server.ts';

const MIB = 1024 * 1024;

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;

/** Makes a call many times. @returns the growth of the heap, after a first call that has compiled the code */
async function growthBy(count: number, call: (index: number) => Promise<unknown>): Promise<number> {
  await call(count);
  collect();
  const before = process.memoryUsage().heapUsed;
  await Promise.all(times(count, (index) => call(index)));
  // An object behind a WeakRef or a pending callback stays until the turn of the event loop ends.
  await nextTurn();
  collect();
  return process.memoryUsage().heapUsed - before;
}

it('keeps only the beginning of a long reason', async () => {
  const server = await serverForTest();
  const reason = 'x'.repeat(MIB);
  const growth = await growthBy(20, async () => {
    await server.enqueue('t', { payload: 1 });
    const [{ leaseId }] = await server.lease('t');
    expect((await server.settle({ nack: [{ leaseId, reason, dead: true }] })).json.nack[0].ok).toBe(true);
  });
  expect(growth).toBeLessThan(10 * MIB);
});

it('keeps the name of a topic without the rest of its URL', async () => {
  const server = await serverForTest();
  const growth = await growthBy(800, async (index) => {
    const path = `/v1/topics/a-long-name-${index}/tasks?${'&'.repeat(15_000)}`;
    expect((await server.post(path, { tasks: [{ payload: 1 }] })).status).toBe(201);
  });
  expect(growth).toBeLessThan(10 * MIB);
});

it.each(['/v1/leases', '/v1/leases/watch'])('counts each name that a long poll of %s waits for', async (path) => {
  const server = await serverForTest();
  await server.enqueue('t', { payload: 1 });
  const [{ leaseId }] = await server.lease('t');
  const topics = times(1_000, (index) => `t/${index}`);
  const names = path === '/v1/leases' ? { topics } : { leaseIds: topics.map(() => leaseId) };
  const reserved = () => server.server.budgets.usage().memory.input.now;
  const poll = server.post(path, { ...names, waitMs: 60_000 });
  await eventually(() => reserved() >= 300_000);
  await server.settle({ ack: [{ leaseId }] });
  await server.enqueue('t/0', { payload: 1 });
  expect((await poll).status).toBe(200);
  await eventually(() => reserved() === 0);
});

it.each(['a lease', 'a refused body'])('keeps no parsed payload of %s while its answer is unsent', async (what) => {
  const { server, queue, port, newKey } = await serverForTest({ needsKeys: true });
  const [{ key }, payload] = [await newKey({}), Array(10_000).fill({ 34: 0 })];
  const lease = (body: string) =>
    `POST /v1/leases HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer ${key}\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
  const raw = await sendRaw(port, lease('{"topics":["none"],"waitMs":60000}'));
  const responses: ServerResponse[] = [];
  server.app.server.on('request', (_request, response) => responses.push(response));
  let sent = 0;
  const growth = await growthBy(6, async () => {
    await queue.enqueue('t', { payload });
    raw.socket.write(lease(JSON.stringify(what === 'a lease' ? {} : { payload })));
    sent++;
    await eventually(() => responses.filter(({ writableEnded }) => writableEnded).length === sent);
  });
  raw.socket.destroy();
  expect(growth).toBeLessThan(10 * MIB);
});

it('keeps no answer that it has replaced with a refusal', async () => {
  const { server, queue, port } = await serverForTest({ budgets: { memoryBytes: 16 * MIB } });
  const { id } = await queue.enqueue('t', { payload: 'x'.repeat(1_000_000) });
  const responses: ServerResponse[] = [];
  server.app.server.on('request', (_request, response) => responses.push(response));
  const growth = await growthBy(4, async () => {
    const reads = rawGet(`/v1/topics/t/tasks/${id}`).repeat(12);
    const raw = await sendRaw(port, rawPost('/v1/leases', '{"topics":["none"],"waitMs":60000}') + reads);
    onTestFinished(() => void raw.socket.destroy());
    const isOwn = ({ req, writableEnded }: ServerResponse) =>
      req.socket.remotePort === raw.socket.localPort && writableEnded;
    await eventually(() => responses.filter(isOwn).length === 12);
  });
  expect(growth).toBeLessThan(10 * MIB);
});

it('keeps no body that its schema has refused', async () => {
  const server = await serverForTest();
  const paths = ['/v1/tasks', '/v1/leases', '/v1/leases/settle', '/v1/leases/watch'];
  const growth = await growthBy(paths.length, async (index) => {
    const body = { unknown: 'x'.repeat(index < paths.length ? 5 * MIB : 1) };
    expect((await server.post(paths[index % paths.length]!, body)).status).toBe(400);
  });
  expect(growth).toBeLessThan(10 * MIB);
});

it('keeps nothing of a refused body while the rest of it is outstanding', async () => {
  const { port } = await serverForTest({ maxBodyBytes: MIB });
  const body = gzipSync(
    randomBytes(MIB / 8)
      .toString('hex')
      .repeat(5),
  );
  const head = rawHead('POST /v1/tasks', 'Content-Encoding: gzip', `Content-Length: ${body.length + 1}`);
  const bufferBytes = (): number => {
    // The first collection only schedules the release of buffers.
    collect();
    collect();
    return process.memoryUsage().arrayBuffers;
  };
  const before = bufferBytes();
  for (let index = 0; index < 20; index++) {
    const raw = await sendRaw(port, head);
    onTestFinished(() => void raw.socket.destroy());
    raw.socket.write(body);
    await raw.until(/^HTTP\/1.1 413/);
  }
  expect(bufferBytes() - before).toBeLessThan(10 * MIB);
});

it('pauses no key for the garbage collections during its call', async () => {
  const [accounts, scheduler] = [new Accounts(true), new KeyScheduler(true, () => {})];
  const call = (id: string, gcMs = 0) =>
    new Promise((resolve) => {
      const begin = (refusal: unknown): void => {
        for (const until = performance.now() + gcMs; performance.now() < until;) collect();
        resolve(refusal);
      };
      scheduler.queue(accounts.of({ id, prefixes: [id] } as unknown as ApiKey), { urgency: 'normal', bytes: 0, begin });
    });
  expect([await call('a/'), await call('b/', 250), await call('b/')]).toEqual([null, null, null]);
});
