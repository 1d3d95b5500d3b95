/** Regression tests from the simulator: the store refuses commits, answers late, or returns unexpected rows. */
import Database from 'better-sqlite3';
import { expect, onTestFinished, vi } from 'vitest';
import { LeaseWaiters } from '../../src/engine/scheduling/lease-waiters.ts';
import { RunningPurges } from '../../src/engine/scheduling/running-purges.ts';
import { KeyedJob } from '../../src/engine/services/keyed-job.ts';
import { openQueue } from '../../src/open.ts';
import { MemoryStore } from '../../src/storage/memory.ts';
import { Journal } from '../../src/storage/sqlite/journal.ts';
import { SqliteStore } from '../../src/storage/sqlite/store.ts';
import { OutcomeUnknownError, PartitionUnavailableError, StoreUnavailableError } from '../../src/storage/store.ts';
import { ackNext, addDeadLetters, leasesOf, nackAll, payloadsOf, tasksOf } from '../support/queue.ts';
import { tempFile } from '../support/temp.ts';
import { auditStore } from './support/audit.ts';
import { test } from './support/fixtures.ts';
import { Server, started } from './support/server.ts';

/** The initial time of the test clock: 22:13:20 UTC. */
const START = 1_700_000_000_000;

const unavailable = expect.objectContaining({ code: 'store-unavailable' });

test('a decision that is rolled back during an outage of the store does not stop the server', async ({ server }) => {
  await server.queue.enqueue('a', { payload: 1, messageId: 'm' });
  const { queue, store } = { queue: await server.start(), store: server.store };
  await queue.enqueue('a', { payload: 1, messageId: 'm' });
  store.isFailing = true;
  // The decision inserts the first task, and then has a cache miss for the second.
  const tasks = [{ payload: 2 }, { payload: 3, messageId: 'm', onDuplicate: 'replace' }] as const;
  await expect(queue.enqueue('a', tasks)).rejects.toEqual(unavailable);
  store.isFailing = false;
  await queue.topic('a');
  expect(await queue.enqueue('a', tasks)).toMatchObject([{ deduplicated: false }, { replaced: true }]);
});

test("a flaky disk does not keep a dead worker's lease for ever", async ({ server, queue, store }) => {
  await queue.enqueue('a', tasksOf(2));
  const [orphan] = await queue.lease({ leaseMs: 5_000 });
  const [held] = await queue.lease({ leaseMs: 5_000 });
  const extend = () => queue.settle({ extend: [{ leaseId: held!.leaseId, leaseMs: 5_000 }] });
  for (let second = 0; second < 60; second++) {
    await server.pass(1_000);
    store.isFailing = true;
    await expect(extend()).rejects.toEqual(unavailable);
    store.isFailing = false;
    expect((await extend()).extend).toMatchObject([{ ok: true }]);
  }
  expect((await queue.task('a', orphan!.id)).attempts).toMatchObject([{ outcome: 'lapsed' }]);
});

test('a long poll with a cache miss waits for the rows instead of spinning', async ({ server }) => {
  await server.queue.enqueue('a', [
    { payload: 1, priority: 9 },
    { payload: 2, priority: 5 },
  ]);
  await server.queue.pause('a');
  const { environment } = server.clock;
  const { token } = environment;
  let tries = 0;
  environment.token = () => {
    if (++tries > 100) throw new Error('the lease call spins');
    return token();
  };
  const queue = await server.start();
  const leased = queue.lease({ max: 2, waitMs: 1_000 });
  await server.settle();
  await queue.resume('a');
  expect(await leased).toHaveLength(2);
});

test('nothing is leased to a call that has failed', async ({ server }) => {
  await server.queue.enqueue('a', { payload: 1, delayMs: 100 });
  server.store.isFailing = true;
  await expect(server.queue.lease({ waitMs: 1_000 })).rejects.toEqual(unavailable);
  server.store.isFailing = false;
  await server.pass(800);
  expect(server.queue.status()).toMatchObject({ ready: 1, leased: 0 });
});

test('a task that falls due while others are promoted keeps its timer', async ({ server, queue, store }) => {
  await queue.enqueue('a', { payload: 1, delayMs: 100 });
  const { id } = await queue.enqueue('a', { payload: 2, delayMs: 60_000 });
  store.holdRanges();
  await server.pass(100);
  await queue.cancel('a', id!);
  await queue.enqueue('a', { payload: 3, delayMs: 50 });
  await server.pass(75);
  store.answerRange();
  await server.settle();
  expect(await auditStore(new MemoryStore(server.tables, () => 0))).toEqual([]);
});

test('a committed purge finishes, although the store refuses its next commit', async ({ server, queue, store }) => {
  await queue.enqueue('a', { payload: 1 });
  const purged = queue.purge('a');
  // The first commit records the purge, and the second cancels the task.
  store.failCommit(2);
  await purged;
  await server.pass(1_000);
  expect((await queue.topic('a')).counts).toEqual({ ready: 0, delayed: 0, leased: 0, dead: 0 });
});

test.each([
  ['ready', 'keep'],
  ['leased', 'keep'],
  ['leased', 'again'],
  ['leased', 'replace'],
] as const)('a %s task of an interrupted purge does not swallow a new task with `%s`', async (state, onDuplicate) => {
  const { server, queue } = await started();
  await queue.configure('a', { dedupWindowMs: 0 });
  await queue.enqueue('a', { payload: 'old', messageId: 'm' });
  if (state === 'leased') await queue.lease();
  const interrupt = vi.spyOn(RunningPurges.prototype, 'inTurn').mockRejectedValue(new StoreUnavailableError('down'));
  await queue.purge('a');
  await queue.enqueue('a', { payload: 'new', messageId: 'm', onDuplicate });
  interrupt.mockRestore();
  await server.pass(5_000);
  expect(await queue.lease({ max: 2 })).toMatchObject([{ payload: 'new' }]);
});

test('a running task counts as cancelled although its purge was interrupted', async ({ queue }) => {
  await queue.enqueue('p/a', { payload: 1 });
  const [task] = await queue.lease();
  vi.spyOn(RunningPurges.prototype, 'inTurn').mockRejectedValue(new StoreUnavailableError('down'));
  await queue.purge('p/a');
  expect(await queue.task('p/a', task!.id)).toMatchObject({ state: 'cancelled', leaseUntil: null });
  for (const name of ['p/a', 'p/*']) expect((await queue.topic(name)).counts.leased).toBe(0);
});

test('within the dedup window, a task of an interrupted purge is reported as settled', async ({ queue }) => {
  const task = { payload: 1, messageId: 'm' };
  await queue.enqueue('a', task);
  vi.spyOn(RunningPurges.prototype, 'inTurn').mockRejectedValue(new StoreUnavailableError('down'));
  await queue.purge('a');
  expect(await queue.enqueue('a', task)).toMatchObject({ deduplicated: true, settled: true });
});

test.each(['new', 'delayed', 'released', 'snoozed'])('an expired %s task does not swallow a new task', async (kind) => {
  let now = 1_700_000_000_000;
  const { queue } = await started({ now: () => now });
  await queue.configure('a', { dedupWindowMs: 0 });
  await queue.enqueue('a', { payload: 'old', messageId: 'm', ttlMs: 100, delayMs: kind === 'delayed' ? 50 : 0 });
  if (kind === 'released' || kind === 'snoozed') {
    const [task] = await queue.lease();
    await queue.settle({ release: [{ leaseId: task!.leaseId, delayMs: kind === 'snoozed' ? 50 : 0 }] });
  }
  // No timer fires, so no service ends the expired task.
  now += 100;
  await queue.enqueue('a', { payload: 'new', messageId: 'm' });
  expect(await queue.lease({ max: 2 })).toMatchObject([{ payload: 'new' }]);
});

test('counts exclude the tasks of an interrupted purge, also after a restart', async ({ server }) => {
  await server.queue.enqueue('p/a', [{ payload: 1 }, { payload: 2 }, { payload: 3 }, { payload: 4 }]);
  await server.queue.enqueue('p/a', { payload: 5, delayMs: 60_000 });
  const [dead, retried] = leasesOf(await server.queue.lease({ max: 3 }));
  await server.queue.settle({
    nack: [
      { ...dead!, dead: true },
      { ...retried!, delayMs: 60_000 },
    ],
  });
  server.store.failCommit(2);
  await server.queue.purge('p/a');
  await server.queue.enqueue('p/a', { payload: 6 });
  const expectCounts = async (): Promise<void> => {
    const infos = await Promise.all(['p/a', 'p/*'].map((name) => server.queue.topic(name)));
    for (const { counts } of infos) expect(counts).toEqual({ ready: 1, delayed: 0, leased: 0, dead: 0 });
  };
  await expectCounts();
  // Keeps the restarted server's purge finisher from running.
  const start = vi.spyOn(KeyedJob.prototype, 'start').mockReturnValue();
  await server.start().finally(() => start.mockRestore());
  expect(server.queue.status()).toMatchObject({ ready: 1, delayed: 0, leased: 0, dead: 0 });
  await server.start();
  await server.pass(1_000);
  await expectCounts();
});

test('the commit after a rollback lists its rows in the order of their changes', async ({ queue, store }) => {
  await queue.enqueue('a', [{ payload: 0 }, { payload: 1 }, { payload: 2 }]);
  store.failCommit(1);
  await expect(queue.lease({ max: 3 })).rejects.toEqual(unavailable);
  const commit = vi.spyOn(store, 'commit');
  await queue.lease({ max: 3 });
  const changes = commit.mock.calls.flatMap(([changes]) => changes);
  expect(changes.flatMap(({ table, after }) => (table === 'task' ? after!.id : []))).toEqual([0, 1, 2]);
});

test('the message ids of schedules and the outbox outlast the dedup window of a topic', async ({ queue }) => {
  await queue.configure('a', { dedupWindowMs: 0 });
  for (const messageId of ['schedule:tick:01HF7YAT1RP3TMXJ8C41VN3M5A:1700000005000', 'outbox:7']) {
    await queue.enqueue('a', { payload: 1, messageId });
    await ackNext(queue);
    expect(await queue.enqueue('a', { payload: 1, messageId })).toMatchObject({ deduplicated: true });
  }
});

test('a refused commit leaves nothing behind', async ({ queue, store }) => {
  store.failCommit(1);
  await expect(queue.enqueue('a', [{ payload: 1 }, { payload: 2 }, { payload: 3 }])).rejects.toEqual(unavailable);
  await expect(queue.topic('a')).rejects.toMatchObject({ code: 'topic-not-found' });
  await queue.enqueue('a', { payload: 4 });
  store.failCommit(1);
  await expect(queue.enqueue('a', [{ payload: 5 }, { payload: 6 }])).rejects.toEqual(unavailable);
  await queue.enqueue('a', { payload: 7 });
  expect(await queue.cursors('a')).toMatchObject({ priorities: [{ nextId: 2, ready: 2 }] });
  expect(await store.readRange('checkpoint', { topic: 'a', tier: 0 }, 10)).toHaveLength(1);
});

test('settled tasks are deleted, though the store refuses that at first', async () => {
  const { server, queue, store } = await started({ spareTopics: 0 });
  await queue.configure('a', { retentionMs: 300_000 });
  await queue.enqueue('a', { payload: 1 });
  await ackNext(queue);
  store.isFailing = true;
  await server.pass(350_000);
  store.isFailing = false;
  // This commit evicts the idle topics.
  await queue.pause('b');
  await server.pass(1_000);
  expect(await store.readRange('task', { topic: 'a', tier: 5, id: 0 }, 10)).toEqual([]);
  expect(queue.status().activeTopics).toBe(0);
});

test('a topic without dead letters has no cursors for them after a redrive', async ({ queue }) => {
  await queue.enqueue('a', { payload: 1 });
  expect(await queue.redrive('a')).toEqual({ redriven: 0, refused: [] });
  expect((await queue.cursors('a')).priorities).toHaveLength(1);
});

test('a schedule that fired while the clock was ahead follows the corrected clock after a restart', async () => {
  const ahead = new Server(START + 10 * 86_400_000);
  await (await ahead.start()).setSchedule('tick', { topic: 'a', pattern: '* * * * *', payload: 1 });
  await ahead.pass(60_000);
  const server = new Server(START, ahead.tables);
  const queue = await server.start();
  await server.settle();
  await server.pass(120_000);
  const { fired, nextAt } = await queue.schedule('tick');
  expect({ fired, nextAt }).toEqual({ fired: 3, nextAt: START + 160_000 });
});

test('rows that a decision needs stay cached, however small the cache is', async ({ server }) => {
  await server.queue.enqueue('a', { payload: 1, messageId: 'm' });
  const queue = await server.start({ cacheBytes: 0 });
  const { store } = server;
  const read = store.read.bind(store);
  let reads = 0;
  let isAmid = false;
  store.read = async (table, keys) => {
    if (++reads > 100) throw new Error('the read spins');
    const rows = await read(table, keys);
    if (isAmid) return rows;
    // Another call commits meanwhile, which evicts all rows that are not pinned.
    isAmid = true;
    await queue.pause('b');
    isAmid = false;
    return rows;
  };
  expect(await queue.taskByMessageId('a', 'm')).toMatchObject({ payload: 1 });
});

test('a lease by priority that has to load rows still takes the highest first', async ({ server }) => {
  await server.queue.enqueue('a', { payload: 1, priority: 9 });
  await server.queue.enqueue('b', [
    { payload: 2, priority: 5 },
    { payload: 3, priority: 0 },
  ]);
  const queue = await server.start();
  await queue.cursors('a');
  const tasks = await queue.lease({ max: 2, order: 'priority' });
  expect(payloadsOf(tasks)).toEqual([1, 2]);
});

test('a worker gets its first task long before a large redrive is over', async ({ queue }) => {
  await addDeadLetters(queue, 'a', 1_000);
  const leased = queue.lease({ max: 1_000, waitMs: 1_000 });
  expect(await queue.redrive('a')).toMatchObject({ redriven: 1_000 });
  expect(await leased).toHaveLength(200);
});

test('a slow read hides no task that was on its way to the store when the read began', async ({ server }) => {
  await server.queue.enqueue('a', { payload: 1 });
  const queue = await server.start({ cacheBytes: 0 });
  server.store.holdRanges();
  const [, other] = [queue.enqueue('a', { payload: 2 }), queue.enqueue('a', { payload: 3 })];
  const leased = queue.lease({ max: 3 });
  await other;
  // Each commit evicts all rows that are not pinned.
  for (let commits = 0; commits < 3; commits++) await queue.topic('a');
  server.store.answerRange();
  expect((await leased).map(({ payload }) => payload)).toEqual([1, 2, 3]);
});

test('the lease reaper does not restart while it waits for rows', async ({ server }) => {
  await server.queue.configure('a', { ordered: true });
  await server.queue.enqueue('a', [{ payload: 1, ttlMs: 500 }, { payload: 2 }]);
  const [, second] = await server.queue.lease({ max: 2, maxPerTopic: 2, leaseMs: 1_000 });
  await server.queue.settle({ extend: [{ leaseId: second!.leaseId, leaseMs: 60_000 }] });
  await server.start();
  const read = server.store.read.bind(server.store);
  let reads = 0;
  // The engine must requeue both tasks together. The first task loads at once, but the read of the second never ends.
  server.store.read = (table, keys) => (++reads === 1 || reads > 10 ? read(table, keys) : new Promise(() => {}));
  await server.pass(5_000);
  expect(reads).toBe(2);
});

test('after a restart, an interval counts from the last lease, also after a rollback', async ({ server }) => {
  await server.queue.configure('a', { minIntervalMs: 1_000 });
  await server.queue.enqueue('a', [{ payload: 1, messageId: 'm' }, { payload: 2 }, { payload: 3 }]);
  const [first] = await server.queue.lease();
  await server.queue.enqueue('b', { payload: 4, messageId: 'm' });
  const [other] = await server.queue.lease();
  await server.pass(1_000);
  expect(await server.queue.lease()).toHaveLength(1);
  const queue = await server.start();
  await queue.taskByMessageId('a', 'm');
  // The second ack has a cache miss for its message row, so the engine rolls back the first ack once.
  await queue.settle({ ack: [{ leaseId: first!.leaseId }, { leaseId: other!.leaseId }] });
  expect(queue.metrics().ageAtSuccess.count).toBe(2);
  expect(await (await server.start()).lease()).toEqual([]);
});

test('a task does not count as settled because of a commit that is then refused', async ({ queue, store }) => {
  const { id } = await queue.enqueue('a', { payload: 1 });
  store.failCommit(1);
  const answers = await Promise.allSettled([queue.cancel('a', id!), queue.cancel('a', id!)]);
  expect(answers).toMatchObject([{ reason: unavailable }, { reason: unavailable }]);
});

test('a decision that was rolled back causes no write after its shard is handed over', async ({ server }) => {
  await server.queue.enqueue('a', { payload: 1, messageId: 'm' });
  const { queue, store } = { queue: await server.start(), store: server.store };
  await queue.enqueue('a', { payload: 1, messageId: 'm' });
  store.read = () => new Promise(() => {});
  void queue.enqueue('a', [{ payload: 2 }, { payload: 3, messageId: 'm', onDuplicate: 'replace' }]);
  await server.settle();
  const commits = queue.releaseShards(() => store.commits);
  await queue.topic('a');
  expect(store.commits).toBe(commits);
});

test('tasks in three topics wake three workers that wait for their prefix', async ({ server, queue }) => {
  const topics = ['p/a', 'p/b', 'p/c'];
  for (const topic of topics) await queue.resume(topic);
  for (const _ of topics) void queue.lease({ topics: ['p/*'], waitMs: 1_000 });
  await server.settle();
  await Promise.all(topics.map((topic) => queue.enqueue(topic, { payload: 1 })));
  expect(queue.status()).toMatchObject({ leased: 3, waiting: 0 });
});

test('peers learn of a task that was redriven in an ordered topic', async ({ queue }) => {
  await queue.configure('a', { ordered: true });
  await queue.enqueue('a', { payload: 1 });
  await nackAll(queue, await queue.lease(), { dead: true });
  await queue.redrive('a');
  expect(await queue.ready({})).toContain(1);
});

test('a waiting worker gets its task when the store refuses a pause', async ({ server, queue, store }) => {
  await queue.enqueue('a', { payload: 1 });
  await queue.configure('a', { blockedUntil: START + 100 });
  void queue.lease({ waitMs: 60_000 });
  await server.settle();
  const commit = Promise.withResolvers<void>();
  vi.spyOn(store, 'commit').mockReturnValueOnce(commit.promise);
  const paused = queue.pause('a');
  await server.pass(200);
  commit.reject(new StoreUnavailableError('the disk is full'));
  await expect(paused).rejects.toEqual(unavailable);
  await server.settle();
  expect(queue.status()).toMatchObject({ leased: 1, waiting: 0 });
});

test('a worker that was woken right before a refusal gets its task from the next commit', async () => {
  const { server, queue } = await started({ soon: setImmediate });
  // Loads the topic in advance. Otherwise the failing call below would load it, and so trigger a commit.
  await queue.resume('other');
  await queue.enqueue('a', { payload: 1 });
  await queue.configure('a', { blockedUntil: START + 100 });
  void queue.lease({ waitMs: 60_000 });
  await server.settle();
  const commit = Promise.withResolvers<void>();
  vi.spyOn(server.store, 'commit').mockReturnValueOnce(commit.promise);
  const refused = expect(queue.pause('other')).rejects.toEqual(unavailable);
  await server.settle();
  const { offer } = LeaseWaiters.prototype;
  vi.spyOn(LeaseWaiters.prototype, 'offer').mockImplementationOnce(function (this: LeaseWaiters, ...args) {
    offer.apply(this, args);
    commit.reject(new StoreUnavailableError('the disk is full'));
  });
  await server.pass(200);
  await refused;
  await server.settle();
  expect(queue.status()).toMatchObject({ leased: 1, waiting: 0 });
});

test('no commit builds on one that SQLite has just refused', async () => {
  const queue = await openQueue({ store: 'sqlite::memory:' });
  await queue.enqueue('a', { payload: 0 });
  const write = vi.spyOn(Journal.prototype, 'write').mockImplementationOnce(() => {
    throw new StoreUnavailableError('the disk is full');
  });
  // A list of topics sends the pending changes at once. So two commits are sent before the first one is rolled back.
  const calls = [queue.enqueue('a', { payload: 1 }), queue.topics(), queue.pause('a'), queue.topics({ prefix: 'b' })];
  const [enqueued, , paused] = await Promise.allSettled(calls);
  expect([enqueued, paused]).toMatchObject([{ reason: unavailable }, { reason: unavailable }]);
  expect(write.mock.calls.flatMap(([changes]) => changes.map(({ table }) => table))).not.toContain('topic');
  write.mockRestore();
  await queue.stop();
});

test.each(['limit', 'ids', 'discard'])(
  'a call (%s) that has changed some dead letters does not claim to have written nothing',
  async (kind) => {
    const { queue, store } = await started();
    await queue.enqueue('a', Array(300).fill({ payload: 1, maxAttempts: 1 }));
    const tasks = await queue.lease({ max: 300 });
    await nackAll(queue, tasks, { reason: 'broken' });
    const call = () =>
      kind === 'discard'
        ? queue.discardDeadLetters({ reason: 'broken' })
        : queue.redrive('a', kind === 'ids' ? { ids: tasks.map(({ id }) => id) } : { limit: 250 });
    store.failCommit(1);
    await expect(call()).rejects.toEqual(unavailable);
    store.failCommit(2);
    await expect(call()).rejects.toMatchObject({ code: 'outcome-unknown' });
  },
);

test('a settle call that has applied some reports does not claim to have written nothing', async ({ queue, store }) => {
  await queue.enqueue('a', Array(500).fill({ payload: 1 }));
  const release = leasesOf(await queue.lease({ max: 500 }));
  store.failCommit(1);
  await expect(queue.settle({ release })).rejects.toEqual(unavailable);
  store.failCommit(2);
  await expect(queue.settle({ release })).rejects.toMatchObject({ code: 'outcome-unknown' });
});

test('a discard refuses an unknown option, instead of acting on all topics', async ({ queue }) => {
  const request = { topic: 'mail', reason: 'broken' };
  await expect(queue.discardDeadLetters(request)).rejects.toMatchObject({ code: 'invalid-input' });
});

test.each([
  ['extend', { leaseMs: 10_000 }],
  ['ack', {}],
] as const)('a lease outlasts a full disk that refuses each %s', async (kind, fields) => {
  const { server, queue, store } = await started();
  await queue.enqueue('a', { payload: 1 });
  const request = { [kind]: (await queue.lease({ leaseMs: 10_000 })).map(({ leaseId }) => ({ leaseId, ...fields })) };
  for (let round = 0; round < 4; round++) {
    await server.pass(5_000);
    store.failCommit(1);
    await expect(queue.settle(request)).rejects.toEqual(unavailable);
  }
  await server.pass(5_000);
  expect((await queue.settle(request))[kind]).toMatchObject([{ ok: true }]);
});

test('a read succeeds although the disk refuses the write that shares its commit', async ({ queue, store }) => {
  await queue.enqueue('a', { payload: 1 });
  store.failCommit(1);
  const [written, read] = await Promise.allSettled([queue.enqueue('a', { payload: 2 }), queue.topic('a')]);
  expect([written.status, read]).toMatchObject(['rejected', { value: { counts: { ready: 1 } } }]);
});

test('after a start on a full disk, refused writes do not repeat a slow replay', async () => {
  const [{ exec }, { replay }] = [Database.prototype, Journal.prototype];
  const path = tempFile();
  await new SqliteStore(path).close();
  let [now, isFull] = [0, true];
  vi.spyOn(performance, 'now').mockImplementation(() => now);
  const replays = vi.spyOn(Journal.prototype, 'replay').mockImplementation(function (this: Journal) {
    now += 1_000;
    replay.call(this);
  });
  vi.spyOn(Database.prototype, 'exec').mockImplementation(function (this: Database.Database, sql) {
    if (isFull && now > 0 && sql === 'COMMIT') throw new Database.SqliteError('full', 'SQLITE_FULL');
    return exec.call(this, sql);
  });
  const store = new SqliteStore(path);
  onTestFinished(() => store.close());
  for (let round = 0; round < 5; round++) {
    await expect(store.ping()).rejects.toBeInstanceOf(StoreUnavailableError);
    await store.read('topic', [{ topic: 'a' }]);
  }
  expect(replays).toHaveBeenCalledTimes(2);
  [now, isFull] = [60_000, false];
  await store.ping();
});

test('`endLeases` ends the leases of healthy topics beside an unavailable one', async () => {
  const server = await started({ cacheBytes: 0 });
  for (const topic of ['a', 'b']) await server.queue.enqueue(topic, { payload: 1 });
  await server.queue.lease({ max: 2, worker: 'w' });
  const queue = await server.start();
  server.store.failTasksOf('a', new PartitionUnavailableError('no quorum'));
  await expect(queue.endLeases('w')).rejects.toEqual(unavailable);
  await server.pass(1_000);
  expect((await queue.topic('b')).counts.ready).toBe(1);
});

test('after a failed fsync, a ping tests the disk', async () => {
  const store = new SqliteStore(tempFile());
  onTestFinished(() => store.close());
  vi.spyOn(Journal.prototype, 'write').mockImplementation(() => {
    throw new OutcomeUnknownError('the disk failed');
  });
  const probe = vi.spyOn(Journal.prototype, 'probe');
  await expect(store.commit([], [{ topic: 'a', tier: 0, from: 0, to: 1 }])).rejects.toThrow(OutcomeUnknownError);
  await store.ping();
  expect(probe).toHaveBeenCalledOnce();
});
