/** Large payloads, and binary results and progress. */
import { setImmediate } from 'node:timers/promises';
import { expect, onTestFinished, test, vi } from 'vitest';
import type { LeasedTask } from '../../src/api/queue.ts';
import { HttpQueue } from '../../src/client/http-queue.ts';
import { Client } from '../../src/client/index.ts';
import { MemoryStore } from '../../src/storage/memory.ts';
import type { Change } from '../../src/storage/store.ts';
import { serverForTest } from '../http/support/server.ts';
import { opened } from '../storage/sqlite/support.ts';
import { ackAll, releaseAll, tasksOf, testQueue } from '../support/queue.ts';
import { tempFile } from '../support/temp.ts';
import { Server, started } from './support/server.ts';

const MIB = 1024 * 1024;
const bytes = (length: number, value: number) => new Uint8Array(length).fill(value);
const isSame = (a: unknown, b: Uint8Array) => a instanceof Uint8Array && Buffer.compare(a, b) === 0;

test('a payload of 1 MiB follows its task through each state, and is deleted with it', async () => {
  const path = tempFile();
  const it = await testQueue({ path });
  await it.queue.configure('t', { retentionMs: 300_000, maxAttempts: 2, backoffMs: 0 });
  const text = 'x'.repeat(MIB - 2);
  const image = bytes(MIB, 7);
  const { id } = await it.queue.enqueue('t', { payload: text, messageId: 'text' });
  await it.queue.enqueue('t', [{ payload: image, priority: 9, delayMs: 1_000 }, { payload: 'small' }]);
  await it.env.advance(1_000);
  const [first, second] = await it.queue.lease({ max: 2 });
  expect(isSame(first!.payload, image)).toBe(true);
  expect(second!.payload === text).toBe(true);
  await it.queue.settle({
    nack: [
      { leaseId: first!.leaseId, delayMs: 7_200_000 },
      { leaseId: second!.leaseId, dead: true },
    ],
  });
  const queue = await it.restart();
  expect(await queue.redrive('t')).toMatchObject({ redriven: 1 });
  expect((await queue.task('t', id!)).payload === text).toBe(true);
  const other = bytes(5_000, 1);
  for (const payload of ['small now', other]) {
    const again = await queue.enqueue('t', { payload, messageId: 'text', onDuplicate: 'replace' });
    expect(again).toMatchObject({ id, deduplicated: true, replaced: true });
  }
  await it.env.advance(7_200_000);
  const tasks = await queue.lease({ max: 10 });
  expect(tasks.map(({ payload }) => (payload instanceof Uint8Array ? payload.length : payload)).sort()).toEqual(
    [MIB, 5_000, 'small'].sort(),
  );
  await ackAll(queue, tasks);
  await it.env.advance(700_000);
  await queue.stop();
  const store = opened(path);
  expect(await store.scan('content', null, 10)).toEqual([]);
});

test('results and progress are JSON or bytes, small or large', async () => {
  const { queue } = await testQueue();
  const values = [bytes(3, 1), bytes(MIB, 2), 'r'.repeat(100_000), { a: 1 }];
  await queue.enqueue('t', tasksOf(values.length));
  const tasks = await queue.lease({ max: 10 });
  const position = bytes(9, 9);
  const progress = tasks.map(({ leaseId }) => ({ leaseId, position }));
  const saved = queue.settle({ progress });
  // The caller may reuse the buffer at once.
  position.fill(0);
  await saved;
  expect(isSame((await queue.task('t', tasks[0]!.id)).progress, bytes(9, 9))).toBe(true);
  await queue.settle({ ack: tasks.map(({ leaseId }, index) => ({ leaseId, result: values[index]! })) });
  for (const [index, { id }] of tasks.entries()) {
    const { result } = await queue.task('t', id);
    const value = values[index]!;
    if (value instanceof Uint8Array) expect(isSame(result, value)).toBe(true);
    else expect(result).toEqual(value);
  }
  expect((await queue.tasks('t', { state: 'done' })).tasks).toHaveLength(4);
});

test('a payload or a result over the limit is refused', async () => {
  const { queue } = await testQueue();
  await expect(queue.enqueue('t', { payload: bytes(MIB + 1, 0) })).rejects.toMatchObject({
    code: 'payload-too-large',
    message: expect.stringContaining('1048577 bytes are more than the limit of 1048576'),
  });
  await queue.enqueue('t', { payload: 1 });
  const [task] = await queue.lease();
  const { ack } = await queue.settle({ ack: [{ leaseId: task!.leaseId, result: bytes(MIB + 1, 0) }] });
  expect(ack).toMatchObject([{ ok: false, code: 'result-too-large' }]);
});

test('a client waits for a result of bytes', async () => {
  const { queue } = await testQueue();
  const client = new Client(queue);
  onTestFinished(() => client.close());
  const running = client.subscriber('t').run((task) => (task.payload as Uint8Array).map((byte) => byte + 1));
  const handle = await client.publisher().publish('t', new Uint8Array([1, 2, 3]));
  expect(await handle.result()).toEqual(new Uint8Array([2, 3, 4]));
  await client.close();
  await running;
});

test('bytes travel over HTTP as they are', async () => {
  const server = await serverForTest();
  const queue = new HttpQueue(server.url);
  onTestFinished(() => queue.close());
  const image = bytes(MIB, 200);
  const [put] = await queue.enqueue('t', [{ payload: image }]);
  const [task] = await queue.lease({ topics: ['t'] });
  expect(isSame(task!.payload, image)).toBe(true);
  const lease = { leaseId: task!.leaseId };
  await queue.settle({ progress: [{ ...lease, position: bytes(3, 1) }], ack: [{ ...lease, result: image }] });
  const done = await queue.task('t', put!.id!);
  expect(isSame(done.result, image)).toBe(true);
  expect(done.progress).toEqual(bytes(3, 1));
  // A plain HTTP caller sees bytes as Base64.
  expect((await server.get(`/v1/topics/t/tasks/${put!.id}`)).json).toMatchObject({ progressBase64: 'AQEB' });
  const neither = await server.settle({ progress: [lease] });
  expect(neither).toMatchObject({ status: 400, json: { code: 'invalid-input' } });
});

test('a lease does not run out while its large result is being written, but others do', async () => {
  let finish = (): void => {};
  class SlowStore extends MemoryStore {
    readonly writeAhead = (changes: readonly Change[]) =>
      changes.some(({ table }) => table === 'content')
        ? { written: new Promise<void>((resolve) => (finish = resolve)), release() {} }
        : null;
  }
  const server = new Server();
  const { environment } = server.clock;
  const store = new SlowStore(server.tables, environment.now);
  const queue = await server.startOn(store);
  await queue.enqueue('t', [{ payload: 'reported' }, { payload: 'silent' }]);
  const [task] = await queue.lease({ max: 2, leaseMs: 1_000 });
  const settled = queue.settle({ ack: [{ leaseId: task!.leaseId, result: bytes(MIB, 1) }] });
  await server.pass(5_000);
  expect(queue.status()).toMatchObject({ leased: 1, ready: 1 });
  finish();
  expect((await settled).ack).toMatchObject([{ ok: true }]);
});

test('a lease does not run out while its report waits for a later step of the call', async () => {
  const server = new Server();
  const { environment } = server.clock;
  class SlowStore extends MemoryStore {
    #last = Promise.resolve();
    override commit(...args: Parameters<MemoryStore['commit']>) {
      const isSlow = args[0].some(({ table, before }) => table === 'task' && before?.status === 'leased');
      this.#last = this.#last.then(async () => {
        if (isSlow) await new Promise<void>((resolve) => environment.timer(1_200, resolve));
        await super.commit(...args);
      });
      return this.#last;
    }
  }
  const store = new SlowStore(server.tables, environment.now);
  const queue = await server.startOn(store);
  await queue.enqueue('t', tasksOf(1_000, { payload: 1 }));
  const tasks = await queue.lease({ max: 1_000, maxPerTopic: 1_000, leaseMs: 1_000 });
  const settled = releaseAll(queue, tasks);
  await server.pass(10_000);
  expect((await settled).release.filter(({ ok }) => ok)).toHaveLength(1_000);
  expect((await queue.tasks('t', { order: 'newest', limit: 1 })).tasks).toMatchObject([{ state: 'ready', attempt: 0 }]);
});

test('Q10: leases that share a commit parse their payloads after it, a few in each turn', async () => {
  const server = new Server();
  const { environment } = server.clock;
  let mayCommit = Promise.resolve();
  class HeldStore extends MemoryStore {
    override async commit(...args: Parameters<MemoryStore['commit']>) {
      await mayCommit;
      return super.commit(...args);
    }
  }
  const soon = (call: () => void) => void setImmediate().then(call);
  const queue = await server.startOn(new HeldStore(server.tables, environment.now), { soon });
  onTestFinished(() => queue.stop());
  // Each payload stays in its row, and takes 450 KB after parsing.
  await queue.enqueue('t', tasksOf(100, { payload: Array(5_000).fill({}) }));
  const parse = vi.spyOn(JSON, 'parse');
  const parsed = () => parse.mock.calls.filter(([text]) => text.startsWith('[{},')).length;
  const { promise, resolve } = Promise.withResolvers<void>();
  mayCommit = promise;
  const leases = Array.from({ length: 100 }, () => queue.lease({ max: 1 }));
  while (queue.status().leased < 100) await setImmediate();
  expect(parsed()).toBe(0);
  resolve();
  await Promise.race(leases);
  // The pool holds 37 payloads, and a call may yield to the event loop once more before it returns.
  expect(parsed()).toBeLessThanOrEqual(2 * 37);
  expect((await Promise.all(leases)).flat()).toHaveLength(100);
});

test.each(['nack', 'release'] as const)(
  'a full store refuses a %s only if it makes the payload larger',
  async (kind) => {
    const { queue, store } = await started();
    await queue.enqueue('t', { payload: 'abc' });
    const [{ leaseId }] = (await queue.lease({ max: 1 })) as [LeasedTask];
    vi.spyOn(store, 'isFull').mockReturnValue(true);
    const report = async (payload: string) => (await queue.settle({ [kind]: [{ leaseId, payload }] }))[kind];
    expect(await report('abcd')).toMatchObject([{ ok: false, code: 'store-full' }]);
    expect(await report('xyz')).toMatchObject([{ ok: true }]);
  },
);

test('concurrent lists load one huge payload at a time (Q10)', async () => {
  const { server, queue } = await started({ maxPayloadBytes: 8 * MIB, cacheBytes: 0 });
  const topics = ['a', 'b', 'c'];
  for (const topic of topics) await queue.enqueue(topic, { payload: 'x'.repeat(5 * MIB) });
  let [reading, most] = [0, 0];
  const read = server.store.read.bind(server.store);
  server.store.read = async (table, keys) => {
    if (table !== 'content') return read(table, keys);
    most = Math.max(most, ++reading);
    await setImmediate();
    reading--;
    return read(table, keys);
  };
  const pages = await Promise.all(topics.map((topic) => queue.tasks(topic)));
  expect([pages.map(({ tasks }) => tasks.length), most]).toEqual([[1, 1, 1], 1]);
});
