/** The server refuses requests over a budget early, and releases each reservation however its request ends. */
import type { ServerResponse } from 'node:http';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { gzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import type { BudgetUsage } from '../../src/http/overload/budgets.ts';
import { type BudgetLimits, halfOfMemory, limitsFrom } from '../../src/http/overload/sizing.ts';
import { SlowReaders } from '../../src/http/overload/slow-readers.ts';
import type { ServerOptions } from '../../src/http/server.ts';
import { tasksOf } from '../support/queue.ts';
import { times } from '../support/times.ts';
import {
  eventually,
  expectProblem,
  type RawConnection,
  rawGet,
  rawHead,
  rawPost,
  sendRaw,
  serverForTest,
  type TestServer,
  tasksPath,
} from './support/server.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
const PATH = tasksPath('budgets');

let server: TestServer;

async function start(budgets: Partial<BudgetLimits>, options: ServerOptions = {}): Promise<void> {
  server = await serverForTest({ budgets, ...options });
}

const connect = () => sendRaw(server.port, '');
const send = (text: string) => sendRaw(server.port, text);
const usage = (): BudgetUsage => server.server.budgets.usage();
/** Whether the budgets hold nothing but leases. */
const isQuiet = (leases = 0): boolean => {
  const { tasks, memory } = usage();
  return tasks.now === leases && memory.input.now === 0 && memory.rest.now === 0;
};

const head = (path: string, ...headers: readonly string[]): string => rawHead(`POST ${path}`, ...headers);
const withLength = (path: string, bytes: number): string => head(path, `Content-Length: ${bytes}`);
const CHUNKED = 'Transfer-Encoding: chunked';
const chunk = (text: string): string => `${Buffer.byteLength(text).toString(16)}\r\n${text}\r\n`;
/** An enqueue whose body has exactly so many bytes. */
const bodyOf = (bytes: number): string => {
  const [before, after] = ['{"tasks":[{"payload":1}]', '}'];
  return before + ' '.repeat(bytes - before.length - after.length) + after;
};
const BUSY = /^HTTP\/1\.1 503 [\s\S]*retry-after: 1\r\n[\s\S]*"code":"busy"/i;

async function expectBusy(request: string): Promise<RawConnection> {
  const raw = await send(request);
  expect(await raw.until(/"busy"/)).toMatch(BUSY);
  return raw;
}

describe('the memory budget', () => {
  it('is half of what the machine, or its container, has', () => {
    expect(halfOfMemory(8 * MIB, 0)).toBe(4 * MIB);
    expect(halfOfMemory(8 * MIB, 2 ** 64)).toBe(4 * MIB);
    expect(halfOfMemory(8 * MIB, 2 * MIB)).toBe(MIB);
  });
  it('is what was asked for, or 4 GiB, and never more than that', () => {
    expect(limitsFrom({}, 64 * 1024 * MIB)).toEqual({ memoryBytes: 4096 * MIB, tasks: 100_000, connections: 1_024 });
    expect(limitsFrom({}, MIB).memoryBytes).toBe(MIB);
    expect(limitsFrom({ memoryBytes: 3 }, MIB).memoryBytes).toBe(3);
    expect(limitsFrom({ memoryBytes: 2 * MIB }, MIB).memoryBytes).toBe(MIB);
  });
});

describe('memory for published payloads', () => {
  beforeEach(() => start({ memoryBytes: MIB }));

  /** Announces a body without sending it, and waits until the server has reserved the memory for its three copies. */
  async function reserve(bytes: number): Promise<RawConnection> {
    const raw = await send(withLength(PATH, bytes));
    await eventually(() => usage().memory.input.now === 3 * bytes);
    return raw;
  }

  it('is three quarters of the budget', async () => {
    expect(usage().memory).toEqual({ input: { now: 0, limit: 768 * KIB }, rest: { now: 0, limit: 256 * KIB } });
  });

  it('refuses a body larger than the budget with 413, before it is sent', async () => {
    const raw = await send(withLength(PATH, 768 * KIB + 1));
    expect(await raw.until(/body-too-large/)).toMatch(/^HTTP\/1\.1 413 /);
    expect(raw.received()).not.toMatch(/retry-after/i);
    expect(usage().refused['too-large']).toBe(1);
    expect(usage().memory.input.now).toBe(0);
  });

  it('refuses a body that does not fit now with 503, before it is sent, and finishes admitted calls', async () => {
    const first = await reserve(170 * KIB);
    const second = await expectBusy(withLength(PATH, 100 * KIB));
    expect(usage().refused.input).toBe(1);
    // Meanwhile the server admits small enqueues and settlements.
    await server.expectAlive();
    first.socket.write(bodyOf(170 * KIB));
    expect(await first.until(/"id"/)).toMatch(/^HTTP\/1\.1 201 /);
    await eventually(isQuiet);
    // The connection stays usable after the server has discarded the refused body.
    second.socket.write(bodyOf(100 * KIB) + withLength(PATH, 100 * KIB) + bodyOf(100 * KIB));
    await second.until(/HTTP\/1\.1 201 /);
    await eventually(isQuiet);
  });

  it('can be filled by a single request', async () => {
    const answer = await server.call('POST', PATH, { raw: bodyOf(768 * KIB) });
    expect(answer.status, answer.text).toBe(201);
    await eventually(isQuiet);
  });

  it('counts bytes as they come where there is no length', async () => {
    const holder = await reserve(220 * KIB);
    const raw = await send(head(PATH, CHUNKED) + chunk(' '.repeat(30 * KIB)));
    await eventually(() => usage().memory.input.now === 690 * KIB);
    raw.socket.write(chunk(' '.repeat(30 * KIB)));
    expect(await raw.until(/"busy"/)).toMatch(BUSY);
    await eventually(() => usage().memory.input.now === 660 * KIB);
    holder.socket.destroy();
    await eventually(isQuiet);
  });

  it('refuses an endless body once it exceeds the budget', async () => {
    const raw = await send(head(PATH, CHUNKED));
    for (let kib = 0; kib <= 768; kib += 64) raw.socket.write(chunk(' '.repeat(64 * KIB)));
    expect(await raw.until(/body-too-large/)).toMatch(/^HTTP\/1\.1 413 /);
    await eventually(isQuiet);
  });

  it('counts decompressed bytes', async () => {
    const zeros = gzipSync(Buffer.alloc(4 * MIB));
    const headers = { 'content-encoding': 'gzip' };
    expectProblem(await server.call('POST', PATH, { raw: zeros, headers }), 413, 'body-too-large');
    const holder = await reserve(220 * KIB);
    const busy = await server.call('POST', PATH, { raw: gzipSync(bodyOf(100 * KIB)), headers });
    expectProblem(busy, 503, 'busy');
    holder.socket.destroy();
    await eventually(isQuiet);
    expect((await server.call('POST', PATH, { raw: gzipSync(bodyOf(700 * KIB)), headers })).status).toBe(201);
    await eventually(isQuiet);
  });

  it('sends 100 Continue only for an admitted body', async () => {
    const expectHead = (bytes: number) => head(PATH, `Content-Length: ${bytes}`, 'Expect: 100-continue');
    const raw = await send(expectHead(500 * KIB));
    await raw.until(/^HTTP\/1\.1 100 Continue\r\n\r\n$/);
    await expectBusy(expectHead(500 * KIB));
    raw.socket.write(bodyOf(500 * KIB));
    await raw.until(/HTTP\/1\.1 201 /);
  });

  it.each(['/v1/leases', '/v1/leases/settle', '/nowhere'])('is not used by %s', async (path) => {
    const raw = await send(withLength(path, 200 * KIB));
    await eventually(() => usage().memory.rest.now >= 200 * KIB || raw.received() !== '');
    expect(usage().memory.input.now).toBe(0);
    const other = await send(withLength(path, 257 * KIB));
    await other.until(/^HTTP\/1\.1 4(13|04) /);
  });
});

describe('memory for answers', () => {
  const FULL = 'full';
  /** Tasks of 200 KiB each. Together they exceed the socket buffers. */
  const fill = async (tasks: number): Promise<void> => {
    for (let n = 0; n < tasks; n += 20) {
      const some = tasksOf(Math.min(20, tasks - n), { payload: 'x'.repeat(200 * KIB) });
      await server.queue.enqueue(FULL, some);
    }
  };

  it('is released once the client has received the answer', async () => {
    await start({ memoryBytes: 64 * MIB });
    await fill(20);
    const answer = await server.get(`${tasksPath(FULL)}?limit=1000`);
    expect(answer.json.tasks).toHaveLength(20);
    await eventually(isQuiet);
  });

  it('is bounded if clients do not read; health checks and settlements go on', async () => {
    await start({ memoryBytes: 56 * MIB });
    await fill(40);
    const [held] = await server.lease(FULL);
    // This client requests a page of about 4 MB twice, and reads nothing.
    const { socket } = await send(rawGet(`${tasksPath(FULL)}?limit=1000`).repeat(2));
    socket.pause();
    await eventually(() => usage().memory.rest.now > 2 * 4 * MIB);
    expectProblem(await server.get(`${tasksPath(FULL)}?limit=1000`), 503, 'busy');
    expectProblem(await server.call('POST', '/v1/leases', { body: { topics: [FULL], max: 100 } }), 503, 'busy');
    // The server has released the tasks of the refused answer.
    await eventually(() => server.queue.status().leased === 1);
    expect(usage().refused.rest).toBe(2);
    for (const path of ['/healthz', '/readyz', '/metrics', '/status'])
      expect((await server.get(path)).status).toBe(200);
    expect((await server.settle({ ack: [{ leaseId: held.leaseId }] })).json.ack[0].ok).toBe(true);
    await server.expectAlive();
    socket.destroy();
    await eventually(isQuiet);
    expect((await server.get(`${tasksPath(FULL)}?limit=10`)).status).toBe(200);
  });

  it('admits an answer larger than the budget if it is the only one', async () => {
    await start({ memoryBytes: MIB });
    await fill(2);
    expect((await server.get(`${tasksPath(FULL)}?limit=1000`)).json.tasks).toHaveLength(2);
    expect(await server.lease(FULL, { max: 2 })).toHaveLength(2);
    await eventually(() => isQuiet(2));
  });

  it('disconnects a client that reads nothing, and releases its leases', async () => {
    await start({}, { timeouts: { answerMs: 100 } });
    // The socket buffers can take an answer of 4 MiB. As base64, these payloads exceed them.
    await server.queue.enqueue(FULL, tasksOf(20, { payload: new Uint8Array(200 * KIB) }));
    const raw = await connect();
    raw.socket.pause();
    raw.socket.write(rawPost('/v1/leases', `{"topics":["${FULL}"],"max":100}`));
    await eventually(() => server.queue.status().delivered > 0);
    await eventually(() => usage().refused['slow-reader'] === 1);
    await eventually(() => server.queue.status().ready === 20 && isQuiet());
  });

  it('tracks no finished answer, whichever hook refused the request', async () => {
    const open = new Set<ServerResponse>();
    const { begins, ended } = SlowReaders.prototype;
    onTestFinished(() => void vi.restoreAllMocks());
    vi.spyOn(SlowReaders.prototype, 'begins').mockImplementation(function (this: SlowReaders, response, bytes) {
      open.add(response);
      begins.call(this, response, bytes);
    });
    vi.spyOn(SlowReaders.prototype, 'ended').mockImplementation(function (this: SlowReaders, response) {
      open.delete(response);
      ended.call(this, response);
    });
    const refusals = [
      [401, '/v1/topics', {}],
      [403, '/healthz', { host: 'example.org' }],
      [404, '/nowhere', {}],
    ] as const;
    server = await serverForTest({ needsKeys: true });
    for (const [status, path, headers] of refusals) {
      expect((await server.call('GET', path, { headers })).status).toBe(status);
    }
    await eventually(() => open.size === 0);
    expect(SlowReaders.prototype.begins).toHaveBeenCalledTimes(refusals.length);
  });

  it('gives a streamed answer a time limit for its whole length', async () => {
    await start({}, { timeouts: { answerMs: 300 } });
    // The answer is larger than the socket buffers.
    for (let n = 0; n < 16; n++) {
      const tasks = tasksOf(1_000, { payload: 'x'.repeat(1_000) });
      await server.queue.enqueue('large', tasks);
    }
    const response = await fetch(`${server.url}/v1/admin/backup`);
    const since = performance.now();
    await eventually(() => performance.now() - since > 600);
    expect((await response.arrayBuffer()).byteLength).toBe(Number(response.headers.get('content-length')));
    const raw = await send(rawGet('/v1/admin/backup'));
    await raw.until(/\r\n\r\n/);
    raw.socket.pause();
    await eventually(() => usage().refused['slow-reader'] === 1);
  });

  it('does not count the time that a pipelined answer waits', async () => {
    await start({}, { timeouts: { answerMs: 50 } });
    const raw = await send(rawPost('/v1/leases', '{"topics":["quiet"],"waitMs":500}') + rawGet('/healthz'));
    expect(await raw.until(/"status":"ok"/)).toMatch(/"tasks":\[\]/);
    expect(usage().refused['slow-reader']).toBe(0);
  });
});

describe('the task budget', () => {
  const tasks = (count: number) => ({ tasks: tasksOf(count, { payload: 1 }) });

  it('counts leases: when it is full, enqueues and leases are refused until a settlement', async () => {
    await start({ tasks: 3 });
    await server.enqueue('held', { payload: 1 }, { payload: 2 }, { payload: 3 });
    await server.enqueue('held', { payload: 4 });
    const held = await server.lease('held', { max: 10 });
    expect(held).toHaveLength(3);
    expect(usage().tasks).toEqual({ now: 3, limit: 3 });
    await expectBusy(withLength(PATH, 100));
    await expectBusy(withLength('/v1/leases', 100));
    expect(usage().refused.tasks).toBe(2);
    await server.settle({ ack: [{ leaseId: held[0].leaseId }], nack: [{ leaseId: held[1].leaseId, delayMs: 60_000 }] });
    expect(usage().tasks.now).toBe(1);
    await server.enqueue('held', { payload: 5 });
    expect(await server.lease('held', { max: 10 })).toHaveLength(2);
    expectProblem(await server.post(PATH, { tasks: [{ payload: 1 }] }), 503, 'busy');
  });

  it('counts a lease until it expires', async () => {
    await start({ tasks: 1 });
    await server.enqueue('lapses', { payload: 1 });
    expect(await server.lease('lapses', { leaseMs: 100 })).toHaveLength(1);
    expect(usage().tasks.now).toBe(1);
    await eventually(() => usage().tasks.now === 0);
    await server.enqueue('lapses', { payload: 2 });
  });

  it('counts waits for results', async () => {
    await start({ tasks: 1 });
    const [id] = await server.enqueue('awaited', { payload: 1 });
    const path = `${tasksPath('awaited')}/${encodeURIComponent(id!)}`;
    const raw = await send(rawGet(`${path}?waitMs=60000`));
    await eventually(() => usage().tasks.now === 1);
    expectProblem(await server.get(`${path}?waitMs=60000`), 503, 'busy');
    expectProblem(await server.get('/v1/topics/awaited?drainedWaitMs=60000'), 503, 'busy');
    expect((await server.get(path)).status).toBe(200);
    raw.socket.destroy();
    await eventually(() => usage().tasks.now === 0);
    const drained = await send(rawGet('/v1/topics/awaited?drainedWaitMs=60000'));
    await eventually(() => usage().tasks.now === 1);
    drained.socket.destroy();
    await eventually(() => usage().tasks.now === 0);
  });

  it('counts unanswered enqueues', async () => {
    await start({ tasks: 3 });
    for (let n = 1; n <= 3; n++) {
      await send(withLength(PATH, 100));
      await eventually(() => usage().tasks.now === n);
    }
    await expectBusy(withLength(PATH, 100));
  });

  it('gives enqueues at most a quarter', async () => {
    await start({ tasks: 80 });
    for (let n = 1; n <= 20; n++) await send(withLength(PATH, 100));
    await eventually(() => usage().tasks.now === 20);
    await expectBusy(withLength(PATH, 100));
    // Workers make room.
    await server.queue.enqueue('left', tasksOf(100, { payload: 1 }));
    expect(await server.lease('left', { max: 100 })).toHaveLength(60);
    expect(usage().tasks.now).toBe(80);
  });

  it('throttles enqueues while lease calls lack capacity', async () => {
    await start({ tasks: 80 });
    await server.queue.enqueue('short', tasks(100).tasks);
    const held = await server.lease('short', { max: 90 });
    expect(held).toHaveLength(80);
    await server.settle({ ack: held.map(({ leaseId }) => ({ leaseId })) });
    expectProblem(await server.post(PATH, tasks(17)), 503, 'busy');
    expect((await server.post(PATH, tasks(16))).status).toBe(201);
    // Enqueues get their capacity back once workers have leased all tasks.
    expect(await server.lease('short', { max: 80 })).toHaveLength(20);
    expect((await server.post(PATH, tasks(60))).status).toBe(201);
  });

  it('counts the tasks of a call once its body is parsed', async () => {
    await start({ tasks: 4 });
    expectProblem(await server.post(PATH, tasks(5)), 413, 'body-too-large');
    expect((await server.post(PATH, tasks(4))).status).toBe(201);
    await server.lease('budgets', { max: 2 });
    expectProblem(await server.post(PATH, tasks(3)), 503, 'busy');
    expect((await server.post(PATH, tasks(2))).status).toBe(201);
    expect(server.queue.status().enqueued).toBe(6);
    await eventually(() => isQuiet(2));
  });

  it('releases the excess tasks of long polls, and delivers them later', async () => {
    await start({ tasks: 4 });
    await server.queue.enqueue('burst', tasksOf(12));
    await server.queue.pause('burst');
    const polls = times(4, () =>
      server.call('POST', '/v1/leases', { body: { topics: ['burst'], max: 3, waitMs: 20_000 } }),
    );
    await eventually(() => server.queue.status().waiting === 4);
    await server.queue.resume('burst');
    const answers = await Promise.all(polls);
    const got = answers.flatMap(({ status, json }) => (status === 200 ? json.tasks : []));
    for (const answer of answers) if (answer.status !== 200) expectProblem(answer, 503, 'busy');
    expect(got.length).toBeGreaterThan(0);
    expect(got.length).toBeLessThanOrEqual(4);
    await eventually(() => server.queue.status().leased === got.length);
    const seen = new Set<number>(got.map(({ payload }) => payload));
    let held = got;
    while (seen.size < 12) {
      await server.settle({ ack: held.map(({ leaseId }) => ({ leaseId })) });
      held = await server.lease('burst', { max: 4, waitMs: 1_000 });
      for (const { payload, attempt } of held) {
        expect(attempt).toBe(1);
        seen.add(payload);
      }
    }
  });
});

describe('connections', () => {
  it('over the limit get busy and are closed; the others go on', async () => {
    await start({ connections: 2 });
    const first = await connect();
    const second = await connect();
    await eventually(() => usage().connections.now === 2);
    const third = await connect();
    expect(await third.closed).toMatch(BUSY);
    expect(third.received()).toMatch(/connection: close/i);
    expect(third.received()).toContain('application/problem+json');
    expect(usage()).toMatchObject({ connections: { now: 2, limit: 2 }, refused: { connections: 1 } });
    first.socket.write(rawGet('/healthz'));
    await first.until(/"status":"ok"/);
    second.socket.destroy();
    await eventually(() => usage().connections.now === 1);
    const fourth = await send(rawGet('/healthz'));
    await fourth.until(/"status":"ok"/);
  });

  it('that are idle between requests count', async () => {
    await start({ connections: 1 });
    const raw = await send(rawGet('/healthz'));
    await raw.until(/"status":"ok"/);
    expect(await (await connect()).closed).toMatch(BUSY);
  });

  it('over the limit can settle, and are then closed', async () => {
    await start({ connections: 1 });
    await server.queue.enqueue('t', { payload: 1 });
    const [task] = await server.queue.lease({ topics: ['t'] });
    await send(rawPost('/v1/leases', '{"topics":["quiet"],"waitMs":60000}'));
    await eventually(() => server.queue.status().waiting === 1);
    const guest = await send(rawPost('/v1/leases/settle', JSON.stringify({ ack: [{ leaseId: task!.leaseId }] })));
    expect(await guest.closed).toMatch(/^HTTP\/1\.1 200 /);
    expect(await server.queue.task('t', task!.id)).toMatchObject({ state: 'done' });
    expect(usage()).toMatchObject({ connections: { now: 1 }, refused: { connections: 0 } });
  });

  it('that have been idle for a second make room for a new one, but a long poll does not', async () => {
    await start({ connections: 2 });
    const poll = await send(rawGet('/healthz') + rawPost('/v1/leases', '{"topics":["quiet"],"waitMs":60000}'));
    await eventually(() => server.queue.status().waiting === 1);
    const idle = await send(rawGet('/v1/topics'));
    await idle.until(/^HTTP\/1\.1 200 /);
    const isServed = async () => /^HTTP\/1\.1 200 /.test(await (await send(rawGet('/v1/topics'))).until(/\r\n/));
    await expect.poll(isServed, { timeout: 10_000, interval: 200 }).toBe(true);
    await idle.closed;
    await server.queue.enqueue('quiet', { payload: 'still here' });
    await poll.until(/still here/);
  });

  it('with too many pipelined requests are closed', async () => {
    await start({});
    const raw = await send(rawPost('/v1/leases', '{"topics":["quiet"],"waitMs":60000}').repeat(65));
    expect(await raw.closed).toBe('');
    expect(usage().refused.pipelining).toBe(1);
    await eventually(() => server.queue.status().waiting === 0 && isQuiet());
  });

  it('with too many pipelined requests are closed also without a key', async () => {
    server = await serverForTest({ needsKeys: true });
    const raw = await send(rawGet('/v1/topics').repeat(100));
    await raw.closed;
    expect(usage().refused.pipelining).toBeGreaterThan(0);
  });
});

describe('slow requests', () => {
  const timeouts = { headersMs: 150, requestMs: 300 };
  /** Sends something again and again until the connection is closed. */
  const trickle = async (raw: RawConnection, text: string): Promise<string> => {
    const timer = setInterval(() => raw.socket.write(text), 20);
    const all = await raw.closed;
    clearInterval(timer);
    return all;
  };

  it.each([
    ['nothing', '', ''],
    ['headers, one byte after the other', 'GET /healthz HTTP/1.1\r\nHost: localhost\r\nX: ', 'x'],
    ['a body, one byte after the other', withLength(PATH, 100_000), ' '],
    ['chunks without end', head(PATH, CHUNKED), chunk(' ')],
  ])('are ended: %s', async (_name, begin, more) => {
    await start({}, { timeouts });
    const raw = await connect();
    if (begin !== '') raw.socket.write(begin);
    const answer = await trickle(raw, more);
    expect(answer).toMatch(/^HTTP\/1\.1 408 [\s\S]*retry-after: 1\r\n[\s\S]*"code":"request-timeout"/);
    expect(usage().refused['slow-request']).toBe(1);
    await eventually(() => isQuiet() && usage().connections.now === 0);
  });

  it('do not delay other requests', async () => {
    await start({ connections: 60 }, { timeouts });
    const slow = await Promise.all(Array.from({ length: 50 }, connect));
    for (const { socket } of slow) socket.write('POST /v1/leases HTTP/1.1\r\nHost: loc');
    await server.expectAlive();
    await Promise.all(slow.map(({ closed }) => closed));
    await server.expectAlive();
  });
});

describe('headers', () => {
  it('are limited to 100', async () => {
    await start({});
    const headers = (count: number) => Object.fromEntries(times(count, (n) => [`x-${n}`, 'y']));
    expect((await server.call('GET', '/healthz', { headers: headers(90) })).status).toBe(200);
    expectProblem(await server.call('GET', '/healthz', { headers: headers(101) }), 431, 'headers-too-large');
    const raw = await send(`GET /healthz HTTP/1.1\r\nHost: localhost\r\nX: ${'x'.repeat(20_000)}\r\n\r\n`);
    expect(await raw.closed).toMatch(/^HTTP\/1\.1 431 /);
    expect(usage().refused.headers).toBe(2);
  });
});

it('pipelined calls hold nothing after a disconnect', async () => {
  const answers: WeakRef<ServerResponse>[] = [];
  server = await serverForTest({}, (app) => {
    app.addHook('onRequest', async (_request, reply) => {
      answers.push(new WeakRef(reply.raw));
    });
  });
  const raw = await send(rawPost('/v1/leases', '{"topics":["none"],"waitMs":30000}').repeat(10));
  await eventually(() => server.queue.status().waiting === 10);
  raw.socket.destroy();
  await eventually(() => server.queue.status().waiting === 0 && isQuiet());
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  await eventually(() => {
    collect();
    return answers.every((answer) => answer.deref() === undefined);
  });
});

describe('a reservation', () => {
  /** Each case is a request, how much of it the client sends, and whether the client reads the answer. */
  const way = fc.record({
    kind: fc.constantFrom('enqueue', 'chunks', 'gzip', 'lease', 'poll', 'settle', 'await', 'list', 'broken', 'nowhere'),
    /** The part of the request that the client sends. */
    part: fc.constantFrom(0.2, 0.6, 0.9, 1, 1, 1),
    leaves: fc.constantFrom('resets', 'destroys', 'ends', 'answered'),
    again: fc.boolean(),
  });

  it('is released however its request ends', async () => {
    await start({ memoryBytes: 4 * MIB, tasks: 50 });
    const [id] = await server.queue.enqueue('kept', [{ payload: 'x'.repeat(100 * KIB), delayMs: 3_600_000 }]);
    const text = JSON.stringify({ tasks: [{ payload: 'y'.repeat(20 * KIB) }, { payload: 1 }] });
    const zipped = gzipSync(text);
    const requests: Readonly<Record<string, string | Buffer>> = {
      enqueue: rawPost(PATH, text),
      chunks: head(PATH, CHUNKED) + chunk(text.slice(0, 9)) + chunk(text.slice(9)) + chunk(''),
      gzip: Buffer.concat([
        Buffer.from(head(PATH, `Content-Length: ${zipped.length}`, 'Content-Encoding: gzip')),
        zipped,
      ]),
      lease: rawPost('/v1/leases', '{"topics":["budgets"],"max":7,"leaseMs":60000}'),
      poll: rawPost('/v1/leases', '{"topics":["quiet"],"waitMs":40}'),
      settle: rawPost('/v1/leases/settle', '{"ack":[{"leaseId":"none"}]}'),
      await: rawGet(`${tasksPath('kept')}/${encodeURIComponent(id!.id!)}?waitMs=40`),
      list: rawGet(`${PATH}?limit=1000`),
      broken: rawPost(PATH, '{"tasks":['),
      nowhere: rawPost('/nowhere', text),
    };
    await fc.assert(
      fc.property(fc.array(way, { minLength: 1, maxLength: 12 }), async (ways) => {
        await Promise.all(
          ways.map(async ({ kind, part, leaves, again }) => {
            const all = Buffer.from(requests[kind]!);
            const some = all.subarray(0, Math.ceil(all.length * part));
            const raw = await sendRaw(server.port, again && part === 1 ? Buffer.concat([all, all]) : some);
            if (leaves === 'answered' && part === 1) await raw.until(/^HTTP/);
            if (leaves === 'resets') raw.socket.resetAndDestroy();
            else if (leaves === 'ends') raw.socket.end();
            else raw.socket.destroy();
            await raw.closed;
          }),
        );
        await eventually(() => usage().connections.now === 0 && isQuiet(server.queue.status().leased));
        // Delivered leases stay held. They must not fill the budget from one run to the next.
        await server.queue.purge('budgets').catch(() => {});
        const { tasks } = await server.queue.tasks('budgets', { state: 'leased' }).catch(() => ({ tasks: [] }));
        for (const task of tasks) await server.queue.cancel('budgets', task.id).catch(() => {});
        await eventually(() => isQuiet());
      }),
      { numRuns: 40 },
    );
  }, 60_000);
});

it('a lease that prefetches stays valid when the budget lowers its max', async () => {
  await start({ tasks: 100 });
  await server.post(PATH, { tasks: times(95, () => ({ payload: 1 })) });
  await server.post('/v1/leases', { max: 95 });
  expect(await server.post('/v1/leases', { max: 10, ahead: 8, waitMs: 1 })).toMatchObject({ status: 200 });
});
