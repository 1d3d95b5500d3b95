/** A server that cannot keep up slows its callers down, and says so (Q10). */
import { expect, onTestFinished, test, vi } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import type { QueueError } from '../../src/core/errors.ts';
import { formatLeaseToken } from '../../src/core/lease-token.ts';
import { KeyedJob } from '../../src/engine/services/keyed-job.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { releaseAll } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { fill, MINUTE, namesOf } from './support/parking.ts';
import { Server } from './support/server.ts';

/**
 * Starts a server with little memory, which promotes no delayed task until `promoting` resolves.
 * @param msPerRead how far each read of the clock moves it. With 1, a task with a delay of 1 ms is due before its topic
 * can be evicted
 */
async function startedWithStuckPromoter(msPerRead = 1) {
  let reads = 0;
  const server: Server = new Server();
  const queue = await server.start({ topicBytes: 256 * 1024, now: () => server.clock.now + msPerRead * reads++ });
  const [readRange, promoting] = [server.store.readRange.bind(server.store), Promise.withResolvers<void>()];
  server.store.readRange = async (table, ...rest) => {
    if (table === 'delayed') await promoting.promise;
    return readRange(table, ...rest);
  };
  return { server, queue, promoting };
}

test.each(['enqueue', 'enqueueMany'])('%s waits while topics with due work overfill the memory', async (method) => {
  const { server, queue, promoting } = await startedWithStuckPromoter();
  const task = { payload: 1, delayMs: 1 };
  const publishing = (async () => {
    for (const topic of namesOf('t', 600))
      await (method === 'enqueue' ? queue.enqueue(topic, task) : queue.enqueueMany([{ topic, ...task }]));
  })();
  const onEnd = vi.fn();
  void publishing.then(onEnd);
  for (let turn = 0; turn < 1_500; turn++) await server.pass(1);
  expect(queue.status().residentTopics).toBeLessThan(400);
  promoting.resolve();
  while (onEnd.mock.calls.length === 0) await Promise.race([server.pass(10), publishing]);
  expect(queue.status().enqueued).toBe(600);
});

test('topics without leases or due work keep at most half of the memory', async () => {
  const { queue } = await startedWithStuckPromoter(0);
  await fill(queue, namesOf('t', 1_000), 1);
  await queue.enqueue('last', { payload: 1 });
  expect(queue.status().topicMemory).toBeCloseTo(0.5, 1);
});

const LOADING_CALLS: Readonly<Record<string, (queue: Queue, topic: string) => Promise<unknown>>> = {
  list: (queue, topic) => queue.topics({ prefix: topic }),
  read: (queue, topic) => queue.topic(topic),
  lease: (queue, topic) => queue.lease({ topics: [topic], priorities: [0] }),
  settlement: (queue, topic) =>
    queue.settle({ ack: [{ leaseId: formatLeaseToken('A'.repeat(22), { topic, tier: 5, id: 0 }) }] }),
};

test.each(Object.entries(LOADING_CALLS))('a %s loads no more due topics than fit into memory', async (_name, call) => {
  const { server, queue, promoting } = await startedWithStuckPromoter();
  const topics = namesOf('t', 2_000);
  for (const topic of topics) await queue.enqueue(topic, { payload: 1, delayMs: 3_600_000 });
  // Holds the timer reader back, so that only the calls load topics.
  const readTimers = server.store.readTimers.bind(server.store);
  server.store.readTimers = (...args) => promoting.promise.then(() => readTimers(...args));
  await server.pass(3_600_000);
  // The topics without due work have filled half of the budget.
  const fitting = 2 * queue.status().residentTopics;
  const onEnd = vi.fn();
  const calling = (async () => {
    for (const topic of topics.slice(-1_000)) await call(queue, topic);
  })().then(onEnd);
  for (let turn = 0; turn < 1_000; turn++) await server.pass(1);
  expect(queue.status().residentTopics).toBeLessThan(fitting + 150);
  promoting.resolve();
  while (onEnd.mock.calls.length === 0) await Promise.race([server.pass(10), calling]);
});

test.each(['a pause', 'a restart'])('due topics that grow are shed, and get their work after %s', async (how) => {
  setKnobs({ serviceBacklog: 5, shedBacklog: 15, jobSlots: 5, indexPageTopics: 20, pinnedBytes: 10_000 });
  const { server, queue, promoting } = await startedWithStuckPromoter(0);
  const withdrawals = vi.spyOn(KeyedJob.prototype, 'withdraw');
  const topics = namesOf('t', 1_000);
  await fill(queue, topics, 1, { delayMs: 3_600_000 });
  await server.pass(3_600_000);
  for (const topic of topics) {
    await queue.topic(topic);
    await server.pass(1);
    await queue.enqueue(
      topic,
      times(10, (priority) => ({ payload: 1, priority })),
    );
    expect(queue.status().topicMemory).toBeLessThan(1.25);
  }
  const promoter = withdrawals.mock.contexts.find((job) => (job as KeyedJob).backlog > 0) as KeyedJob;
  expect(promoter.backlog).toBeLessThanOrEqual(queue.status().residentTopics);
  promoting.resolve();
  if (how === 'a restart') await server.restart();
  for (let turn = 0; turn < 100 && server.queue.status().delayed > 0; turn++) await server.pass(10);
  expect(server.queue.status()).toMatchObject({ delayed: 0, ready: 11_000, repairs: 0 });
});

test('a few due topics with many retries are shed too', async () => {
  setKnobs({ jobSlots: 1, timerPageRows: 1, indexPageTopics: 1, pinnedBytes: 10_000 });
  const { server, queue, promoting } = await startedWithStuckPromoter(0);
  const topics = namesOf('t', 20);
  for (const topic of topics) {
    await fill(queue, [topic], 500);
    const leased = await queue.lease({ topics: [topic], max: 500 });
    // An ordered topic keeps its retries in their rows even if memory is tight.
    await queue.configure(topic, { ordered: true });
    await releaseAll(queue, leased, { delayMs: 30 * MINUTE });
  }
  await fill(queue, topics, 1, { delayMs: MINUTE });
  await server.pass(MINUTE);
  for (const topic of topics) {
    await queue.topic(topic);
    await server.pass(1);
    expect(queue.status().topicMemory).toBeLessThan(1.25);
  }
  const { ready } = queue.status();
  promoting.resolve();
  for (let turn = 0; turn < 200; turn++) await server.pass(10);
  expect(queue.status()).toMatchObject({ ready: ready + topics.length, repairs: 0 });
});

test("Q10: another tenant's enqueue passes the calls that overfill the memory", async () => {
  const { server, queue, promoting } = await startedWithStuckPromoter();
  const flood = (call: number) =>
    queue.enqueueMany(namesOf(`evil/${call}.`, 20).map((topic) => ({ topic, payload: 1, delayMs: 1 })));
  const waiting: Promise<unknown>[] = [];
  const onFlooded = vi.fn();
  for (let call = 0; call < 50; call++) {
    waiting.push(flood(call).then(onFlooded));
    await server.pass(1);
  }
  const onServed = vi.fn();
  void queue.enqueue('good/a', { payload: 1 }).then(onServed);
  for (let turn = 0; turn < 50; turn++) await server.pass(1);
  expect(onServed).toHaveBeenCalled();
  expect(onFlooded.mock.calls.length).toBeLessThan(25);
  promoting.resolve();
  while (onFlooded.mock.calls.length < 50) await Promise.race([server.pass(10), Promise.all(waiting)]);
});

/** Starts a server whose store is behind until the test clears `backlog.exists`. */
async function startedWithBacklog() {
  const [server, backlog] = [new Server(), { exists: true }];
  const store = Object.assign(server.openStore({ shards: 2 }), { isBehind: () => backlog.exists });
  const queue = await server.startOn(store, { scanner: false });
  onTestFinished(() => queue.stop());
  const enqueueLarge = (topic: string, bytes: number) =>
    queue.enqueue(topic, { payload: 'x'.repeat(bytes) }).then(
      () => 'stored',
      (error: QueueError) => error.code,
    );
  return { server, queue, backlog, enqueueLarge };
}

test('a store that is behind delays each write by its own size, and refuses what waits too long', async () => {
  const { server, queue, enqueueLarge } = await startedWithBacklog();
  const flood = Promise.all([1, 2, 3].map(() => enqueueLarge('evil/t', 900_000)));
  const good = Promise.all([enqueueLarge('good/a', 1), enqueueLarge('good/b', 10_000)]);
  for (let turn = 0; turn < 20; turn++) await server.pass(10);
  expect(queue.status().enqueued).toBe(2);
  await server.pass(10_000);
  expect([await good, await flood]).toEqual([
    ['stored', 'stored'],
    ['stored', 'stored', 'busy'],
  ]);
  expect((await queue.topic('evil/*')).counts.ready).toBe(2);
});

test('a store that is behind delays a release, which adds to the history, but no small lease or ack', async () => {
  const { server, queue, backlog } = await startedWithBacklog();
  backlog.exists = false;
  await queue.enqueue('t', [{ payload: 1 }, { payload: 2 }]);
  backlog.exists = true;
  const [first, second] = await queue.lease({ max: 2, maxPerTopic: 2 });
  await queue.settle({ ack: [{ leaseId: first!.leaseId }] });
  const releasing = queue.settle({ release: [{ leaseId: second!.leaseId }] });
  await server.settle();
  expect((await queue.topic('t')).counts.ready).toBe(0);
  await server.pass(10);
  expect((await releasing).release).toMatchObject([{ ok: true }]);
});

test('a new write does not overtake the throttled ones when the backlog ends', async () => {
  const { server, queue, backlog, enqueueLarge } = await startedWithBacklog();
  const early = [enqueueLarge('t', 100_000), enqueueLarge('t', 100_001)];
  await server.pass(5);
  backlog.exists = false;
  const late = enqueueLarge('t', 100_002);
  await server.pass(50);
  await Promise.all([...early, late]);
  const tasks = await queue.lease({ max: 3, maxPerTopic: 3 });
  expect(tasks.map(({ payload }) => (payload as string).length)).toEqual([100_000, 100_001, 100_002]);
});

test('a stop refuses the large writes that are throttled', async () => {
  const { server, queue, enqueueLarge } = await startedWithBacklog();
  const waiting = enqueueLarge('t', 900_000);
  await server.pass(5);
  await Promise.all([queue.stop(), server.pass(50)]);
  expect(await waiting).toBe('shutting-down');
});

test('a server that refuses all calls behind a stalled commit is not ready, although its store answers', async () => {
  const [server, stall] = [new Server(), Promise.withResolvers<void>()];
  const store = server.openStore({ shards: 2 });
  const queue = await server.startOn(store, { scanner: false });
  onTestFinished(() => queue.stop());
  const commit = store.commit.bind(store);
  store.commit = (...args) => stall.promise.then(() => commit(...args));
  void queue.enqueue('t', { payload: 1 }).catch(() => {});
  for (let second = 0; second < 30; second++) await server.pass(1_000);
  expect(await queue.readiness()).toMatchObject({ ready: false, reasons: [expect.stringContaining('no answer')] });
  stall.resolve();
  await server.settle();
  expect((await queue.readiness()).ready).toBe(true);
});
