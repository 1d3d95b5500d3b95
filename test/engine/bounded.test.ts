/** Q10: the work and the memory of the engine stay bounded, whatever has happened before. */
import { afterEach, expect, vi } from 'vitest';
import { systemEnvironment } from '../../src/api/environment.ts';
import { silentLogger } from '../../src/api/logger.ts';
import type { LeasedTask, TaskInput } from '../../src/api/queue.ts';
import { QueueError } from '../../src/core/errors.ts';
import { FairSemaphore } from '../../src/core/fair-semaphore.ts';
import { EngineQueue } from '../../src/engine/engine-queue.ts';
import { StepScheduler } from '../../src/engine/scheduling/step-scheduler.ts';
import { TimerQueue } from '../../src/engine/scheduling/timer-queue.ts';
import { Expiries } from '../../src/engine/state/expiries.ts';
import { OpenTasks } from '../../src/engine/state/open-tasks.ts';
import { State } from '../../src/engine/state/state.ts';
import { ScopedQueue, type TopicQueue } from '../../src/http/auth/scoped-queue.ts';
import { MemoryStore } from '../../src/storage/memory.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import { ackAll, leasesOf, payloadsOf, releaseAll, tasksOf } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { auditStore } from './support/audit.ts';
import { test } from './support/fixtures.ts';
import { started } from './support/server.ts';

const MINUTE = 60_000;

/** Returns a function that counts the task rows of all range reads from now on. */
function countReads(): () => Promise<number> {
  const spy = vi.spyOn(MemoryStore.prototype, 'readRange');
  return async () => {
    const reads = spy.mock.results.filter((_, index) => spy.mock.calls[index]![0] === 'task');
    return (await Promise.all(reads.map(({ value }) => value))).flat().length;
  };
}

afterEach(() => void vi.useRealTimers());

test('a completed task leaves no timer for its lease or its time to live', async () => {
  const set = vi.spyOn(TimerQueue.prototype, 'set');
  const { queue } = await started();
  for (let index = 1; index <= 50; index++) {
    await queue.enqueue('a', { payload: index, ttlMs: index * MINUTE });
    await ackAll(queue, await queue.lease({ leaseMs: index * MINUTE }));
  }
  const timerQueues = new Set(set.mock.contexts as TimerQueue<string>[]);
  // Only the timer that trims the settled tasks remains, and that of the shard's timer reader.
  expect([...timerQueues].reduce((sum, { size }) => sum + size, 0)).toBe(2);
});

test('waiting tasks expire in any order, and later expiries read only their block', async () => {
  const server = await started({ cacheBytes: 0 });
  const early: Record<number, number> = { 900: 1_000, 300: 2_000, 5: 3_000 };
  const inputs = times(1_000, (payload) => ({ payload, ttlMs: early[payload] ?? MINUTE }));
  await server.queue.enqueue('a', inputs);
  await server.pass(1_000);
  expect(server.queue.status().expired).toBe(1);
  const reads = countReads();
  await server.pass(2_000);
  expect(server.queue.status().expired).toBe(3);
  expect(await reads()).toBeLessThanOrEqual(400);
  await server.pass(MINUTE);
  expect(server.queue.status()).toMatchObject({ expired: 1_000, ready: 0 });
});

test('a task with a time to live behind a backlog expires without a read of that backlog', async () => {
  const { server, queue } = await started({ cacheBytes: 0 });
  for (let call = 0; call < 3; call++) await queue.enqueue('a', tasksOf(1_000));
  const reads = countReads();
  await queue.enqueue('a', { payload: 1, ttlMs: 1_000 });
  await server.pass(3_000);
  expect(queue.status().expired).toBe(1);
  expect(await reads()).toBeLessThanOrEqual(200);
});

test('after a restart, the expirer reads a backlog without an entry or a search for each block', async ({
  server,
  queue,
}) => {
  for (let call = 0; call < 3; call++) await queue.enqueue('a', tasksOf(1_000));
  await queue.enqueue('a', { payload: 1, ttlMs: 1_000 });
  const due = vi.spyOn(Expiries.prototype, 'due');
  await server.restart();
  await server.pass(3_000);
  expect(server.queue.status().expired).toBe(1);
  expect(due).not.toHaveBeenCalled();
});

test('a backlog that never ends keeps no expiry times of leased tasks', async ({ queue }) => {
  const set = vi.spyOn(Expiries.prototype, 'set');
  await queue.enqueue('a', tasksOf(400));
  for (let call = 0; call < 10; call++) {
    await queue.enqueue('a', tasksOf(400, { ttlMs: 1_000 * MINUTE }));
    await ackAll(queue, await queue.lease({ max: 400 }));
  }
  expect(set.mock.contexts.find((context) => context instanceof Expiries)).toMatchObject({ size: 2 });
});

test('topics that are due together share a few bounded commits', async ({ server }) => {
  await Promise.all(times(1_000, (index) => server.queue.enqueue(`t${index}`, { payload: index, delayMs: 1_000 })));
  for (const [ms, counts] of [
    [1_000, { ready: 1_000 }],
    [MINUTE, { ready: 1_000, leased: 0 }],
  ] as const) {
    const before = server.store.commits;
    await server.pass(ms);
    expect(server.queue.status()).toMatchObject(counts);
    expect(server.store.commits - before).toSatisfy((commits: number) => commits >= 5 && commits <= 50);
    await server.queue.lease({ max: 1_000, leaseMs: 1_000 });
  }
});

test('a lease over many topics reads ahead only what the cache can keep', async ({ server }) => {
  for (let index = 0; index < 100; index++) await server.queue.enqueue(`t${index}`, tasksOf(50));
  await server.queue.configure('*', { maxInFlight: 1 });
  const queue = await server.start({ cacheBytes: 300_000 });
  const reads = countReads();
  expect(await queue.lease({ max: 100 })).toHaveLength(100);
  expect(await reads()).toBeLessThanOrEqual(300);
});

test('one commit evicts as many rows as it has added', async () => {
  const server = await started({ cacheBytes: 50_000 });
  await Promise.all(times(4, (index) => server.queue.enqueue(`t${index}`, tasksOf(1_000))));
  const reads = countReads();
  for (let index = 0; index < 4; index++) await server.queue.lease({ topics: [`t${index}`], max: 1_000 });
  expect(await reads()).toBeGreaterThan(3_900);
});

test('a start does not read the tasks that were completed after a long-running task', async ({ server }) => {
  await server.queue.enqueue('a', { payload: 'long' });
  await server.queue.lease({ leaseMs: MINUTE });
  for (let round = 0; round < 20; round++) {
    await server.queue.enqueue('a', tasksOf(500));
    await ackAll(server.queue, (await server.queue.lease({ max: 500, leaseMs: MINUTE })).slice(round === 9 ? 1 : 0));
  }
  const reads = countReads();
  const queue = await server.start();
  expect(await reads()).toBeLessThan(2_500);
  await server.pass(2 * MINUTE);
  expect(payloadsOf(await queue.lease({ max: 10 }))).toEqual(['long', 0]);
});

test('after a restart, a lease loads its retries together', async ({ server }) => {
  await server.queue.enqueue('a', tasksOf(500));
  await releaseAll(server.queue, await server.queue.lease({ max: 500 }));
  const queue = await server.start();
  const decisions = vi.spyOn(State.prototype, 'attempt');
  expect(await queue.lease({ max: 500 })).toHaveLength(500);
  expect(decisions.mock.calls.length).toBeLessThan(5);
});

test('forged lease ids load nothing, and a deep name has few prefixes', async ({ queue, store }) => {
  const read = vi.spyOn(store, 'read');
  const deep = 'a/'.repeat(100);
  const { ack } = await queue.settle({ ack: [{ leaseId: `${'A'.repeat(22)}.5.0.${deep}` }] });
  expect(ack).toMatchObject([{ code: 'lease-lost' }]);
  expect(read).not.toHaveBeenCalled();
  await queue.enqueue(deep, { payload: 1 });
  expect(read.mock.calls.flatMap(([table, keys]) => (table === 'prefixCount' ? keys : []))).toHaveLength(8);
  await expect(queue.topic(`${deep}*`)).rejects.toThrow('at most 8 slashes');
});

test.each([
  ['pauses', (queue: TopicQueue, prefix: string) => queue.pause(prefix)],
  ['purges', (queue: TopicQueue, prefix: string) => queue.purge(prefix, { forget: true })],
])('a key that %s many prefixes leaves memory to other keys and to operators', async (_how, change) => {
  const { queue } = await started({ topicBytes: 480_000 });
  const hostile = new ScopedQueue(queue, ['a/']);
  for (let index = 0; index < 10; index++) await change(hostile, `a/${index}/*`);
  await expect(change(hostile, 'a/more/*')).rejects.toMatchObject({ code: 'forbidden' });
  await change(hostile, 'a/0/*');
  await change(new ScopedQueue(queue, ['b/']), 'b/*');
  const fill = async (): Promise<void> => {
    for (let index = 0; index < 1_000; index++) await change(queue, `a/operator/${index}/*`);
  };
  await expect(fill()).rejects.toMatchObject({ code: 'store-full' });
});

test('reads of unknown topics do not use up the memory for topics', async () => {
  const { queue } = await started({ topicBytes: 100_000 });
  for (let index = 0; index < 200; index++) await queue.topic(`${index}/a/b/c/d/e`).catch(() => {});
  expect(queue.status().topicMemory).toBeLessThan(1.1);
});

test('a failover finishes the purge of a topic that no call loads', async ({ server }) => {
  await server.queue.enqueue('a', tasksOf(3, { delayMs: MINUTE }));
  server.store.failCommit(2, 'died before');
  void server.queue.purge('a');
  await server.store.died;
  const queue = await server.start({ topicBytes: 0 });
  await server.pass(1);
  expect(queue.status().delayed).toBe(0);
});

test('a long purge of an urgent topic does not keep workers by priority from other topics', async ({ queue }) => {
  for (let call = 0; call < 10; call++) await queue.enqueue('urgent', tasksOf(1_000, { priority: 9 }));
  await queue.enqueue('other', { payload: 'other', priority: 1 });
  let isPurged = false;
  const purging = queue.purge('urgent').then(() => (isPurged = true));
  await queue.enqueue('urgent', { payload: 'new', priority: 9 });
  expect([payloadsOf(await queue.lease({ order: 'priority' })), isPurged]).toEqual([['other'], false]);
  expect(payloadsOf(await queue.lease({ order: 'priority', waitMs: 10_000 }))).toEqual(['new']);
  await purging;
});

test('parallel enqueues into many new topics are stored in small commits', async ({ queue, store }) => {
  const commits = vi.spyOn(store, 'commit');
  const calls = times(4, (call) => times(1_000, (at) => ({ topic: `new/${call}-${at}`, payload: 1 })));
  await Promise.all(calls.map((tasks) => queue.enqueueMany(tasks)));
  const tasksPerCommit = commits.mock.calls.map(([changes]) => changes.filter(({ table }) => table === 'task').length);
  expect(Math.max(...tasksPerCommit)).toBe(200);
  expect(queue.status().ready).toBe(4_000);
});

test('a long poll cannot prefetch all of its tasks', async ({ queue }) => {
  await expect(queue.lease({ max: 1, ahead: 1, waitMs: 1_000 })).rejects.toThrow('/ahead: 1 is not');
  await expect(queue.lease({ max: 1, ahead: 2, waitMs: 1_000 })).rejects.toThrow('/ahead: 2 is not');
});

test('the retention goes on across restarts', async ({ server }) => {
  await server.queue.enqueue('a', tasksOf(3));
  await ackAll(server.queue, await server.queue.lease({ max: 2 }));
  const left = async (minutes: number): Promise<number> => {
    await server.restart({}, minutes * MINUTE);
    await server.pass(1);
    return (await server.store.readRange('task', { topic: 'a', tier: 5, id: 0 }, 10)).length;
  };
  expect(await left(50)).toBe(3);
  await ackAll(server.queue, await server.queue.lease());
  expect([await left(9), await left(6), await left(44), await left(6)]).toEqual([3, 1, 1, 0]);
});

test('a task completed right after a start does not prolong the retention of earlier ones', async ({ server }) => {
  await server.queue.enqueue('a', tasksOf(2));
  await ackAll(server.queue, await server.queue.lease());
  await server.pass(50 * MINUTE);
  await ackAll(await server.restart(), await server.queue.lease());
  await server.pass(15 * MINUTE);
  expect((await server.queue.cursors('a')).priorities).toMatchObject([{ trimmed: 1 }]);
});

test('cursors that have passed cancelled tasks are stored (Q4)', async ({ server }) => {
  const results = await server.queue.enqueue('a', tasksOf(5));
  for (const { id } of results.slice(1, 4)) await server.queue.cancel('a', id!);
  await server.queue.configure('a', { maxAttempts: 1 });
  await server.start();
  await server.queue.cancel('a', results[0]!.id!);
  await server.queue.lease({ ahead: 1 });
  const before = await server.queue.cursors('a');
  expect(before.priorities).toMatchObject([{ completionCursor: 4 }]);
  expect(await (await server.start()).cursors('a')).toEqual(before);
  expect(await auditStore(server.store)).toEqual([]);
});

test('in an ordered topic, only the first task of a lost lease uses up an attempt', async ({ server }) => {
  await server.queue.configure('a', { ordered: true, maxAttempts: 1, stopAtDead: true });
  await server.queue.enqueue('a', tasksOf(3));
  const [first] = await server.queue.lease({ max: 3, maxPerTopic: 3, leaseMs: 1_000 });
  await server.queue.settle({ extend: [{ leaseId: first!.leaseId, leaseMs: 5_000 }] });
  await server.pass(10_000);
  expect((await server.queue.tasks('a', { state: 'dead' })).tasks).toMatchObject([{ payload: 0 }]);
});

test('a woken worker that takes fewer tasks than it asked for leaves the rest to others', async ({ server }) => {
  await server.queue.configure('a', { maxAttempts: 1 });
  for (let index = 0; index < 4; index++) void server.queue.lease({ max: 10, ahead: 9, waitMs: MINUTE });
  await server.settle();
  await server.queue.enqueue('a', tasksOf(4));
  expect(server.queue.status()).toMatchObject({ leased: 4, waiting: 0 });
});

test('a full disk does not make the engine spin', async ({ server }) => {
  await server.queue.enqueue('a', { payload: 1, delayMs: 100 });
  const commit = vi.spyOn(server.store, 'commit').mockRejectedValue(new StoreUnavailableError('the disk is full'));
  await server.pass(10_000);
  expect(commit.mock.calls.length).toBeLessThan(10);
  commit.mockRestore();
  await server.pass(5_000);
  expect(server.queue.status().ready).toBe(1);
});

test('a schedule goes on after its topic had no owner', async ({ server }) => {
  let isAway = true;
  const everywhere = {
    rescue: async () => [],
    topic: (name: string) => server.queue.topic(name),
    enqueue: ((topic: string, tasks: TaskInput[]) =>
      isAway ? Promise.reject(new QueueError('not-owner')) : server.queue.enqueue(topic, tasks)) as never,
  };
  const context = { ...server.clock.environment, soon: queueMicrotask, everywhere };
  server.queue = await EngineQueue.start(server.store, context, silentLogger);
  await server.queue.setSchedule('tick', { topic: 'a', pattern: '* * * * *', payload: 1 });
  await server.pass(MINUTE);
  isAway = false;
  await server.pass(5_000);
  expect(await server.queue.schedule('tick')).toMatchObject({ fired: 1 });
});

test('a timer fires soon after the machine wakes from a suspend', () => {
  vi.useFakeTimers();
  const onDue = vi.fn();
  new TimerQueue({ ...systemEnvironment(), now: () => Date.now() }, onDue).set('a', Date.now() + 120 * MINUTE);
  vi.setSystemTime(Date.now() + 480 * MINUTE);
  vi.advanceTimersByTime(1_000);
  expect(onDue).toHaveBeenCalledWith(['a']);
});

test('duplicates from new producers add no receipts to a full store', async ({ server, queue }) => {
  const tasks = [{ topic: 't', payload: 1, messageId: 'm' }];
  await queue.enqueueMany(tasks);
  server.store.isFull = () => true;
  expect(await queue.enqueueMany(tasks, { producer: { id: 'a-new-producer', sequence: 0 } })).toMatchObject([
    { deduplicated: true },
  ]);
  expect(await server.store.scan('producer', null, 1)).toEqual([]);
});

test.for([
  ['new tasks', { topic: 't', payload: 1 }],
  ['invalid tasks', { topic: 't', payload: 1, priority: -1 }],
  ['duplicates', { topic: 't', payload: 1, messageId: 'm' }],
] as const)('%s do not grow a receipt in a full store', async ([, task], { server, queue }) => {
  await queue.enqueueMany([{ topic: 't', payload: 1, messageId: 'm' }], { producer: { id: 'p', sequence: 0 } });
  const receipts = await server.store.scan('producer', null, 9);
  server.store.isFull = () => true;
  await queue.enqueueMany(Array(10).fill(task), { producer: { id: 'p', sequence: 1 } });
  expect(await server.store.scan('producer', null, 9)).toEqual(receipts);
});

test('a full store refuses new topics and schedules, and lets an operator pause those it has', async ({
  server,
  queue,
}) => {
  const schedule = { topic: 't', pattern: '0 0 1 1 *', payload: 1 };
  await queue.enqueue('t', { payload: 1 });
  await queue.setSchedule('s', schedule);
  server.store.isFull = () => true;
  for (const call of [
    () => queue.configure('new', { weight: 2 }),
    () => queue.setSchedule('new', schedule),
    () => queue.setSchedule('s', { ...schedule, payload: 'larger' }),
  ])
    await expect(call()).rejects.toMatchObject({ code: 'store-full' });
  await queue.configure('t', { paused: true });
  await queue.setSchedule('s', { ...schedule, paused: true });
});

test('concurrent purges of a prefix read the tasks of each topic once', async ({ queue, store }) => {
  await queue.enqueueMany(times(20, (at) => ({ topic: `a/${at}`, payload: 1, delayMs: 60_000 })));
  const reads = vi.spyOn(store, 'readRange');
  await Promise.all(times(50, () => queue.purge('a/*')));
  expect(reads.mock.calls.filter(([table]) => table === 'delayed')).toHaveLength(20);
  expect(await store.scan('delayed', null, 1)).toEqual([]);
});

test('Q10: parallel calls of a key exceed its quota of prefixes by only a few', async () => {
  const { queue } = await started({ topicBytes: 4 * 1024 * 1024 });
  const accepted = async (tenant: string, calls: number, rounds: number): Promise<number> => {
    const scoped = new ScopedQueue(queue, [tenant]);
    const outcomes = [];
    for (let round = 0; round < rounds; round++)
      outcomes.push(...(await Promise.allSettled(times(calls, (call) => scoped.pause(`${tenant}${round}.${call}/*`)))));
    return outcomes.filter(({ status }) => status === 'fulfilled').length;
  };
  const quota = await accepted('a/', 1, 300);
  expect(quota).toBeLessThan(200);
  expect(await accepted('b/', 300, 1)).toBeLessThan(quota + 16);
});

test('a key cannot wait for the drain of a prefix that is wider than its own', async () => {
  const scoped = new ScopedQueue((await started()).queue, ['mail/eu/']);
  for (const prefix of ['mail/*', '*'])
    await expect(scoped.drained(prefix)).rejects.toMatchObject({ code: 'forbidden' });
});

test('Q10: topics are evicted while the store refuses all commits', async () => {
  const { queue, store } = await started({ spareTopics: 10 });
  store.commit = () => Promise.reject(new StoreUnavailableError('the disk is full'));
  for (let call = 0; call < 100; call++) {
    await expect(queue.enqueue(`t/${call}`, { payload: 1 })).rejects.toMatchObject({ code: 'store-unavailable' });
  }
  expect(queue.status().residentTopics).toBeLessThan(15);
});

test('Q10: topics that fall due on a full disk do not fill the memory, and are served afterwards', async () => {
  const { server, queue, store } = await started({ topicBytes: 300_000, spareTopics: 10 });
  await queue.configure('t/*', { cooldownMs: MINUTE });
  for (let call = 0; call < 20; call++) {
    const topics = times(100, (at) => `t/${call}.${at}`);
    await queue.enqueueMany([...topics, ...topics].map((topic) => ({ topic, payload: 1 })));
    await ackAll(queue, await queue.lease({ topics, max: 100, maxPerTopic: 1 }));
  }
  const full = vi.spyOn(store, 'commit').mockImplementation(async (changes, _trimmed, onRefused?: () => void) => {
    if (changes.length === 0) return;
    onRefused?.();
    throw new StoreUnavailableError('the disk is full');
  });
  await server.pass(5 * MINUTE);
  expect(queue.status().residentTopics).toBeLessThan(1_000);
  expect(full.mock.calls.findLast(([changes]) => changes.length > 0)![0].length).toBeLessThanOrEqual(400);
  full.mockRestore();
  await server.pass(MINUTE);
  for (let call = 0; call < 40; call++) await ackAll(queue, await queue.lease({ max: 100 }));
  expect(queue.status().ready).toBe(0);
});

test('Q10: a settle call releases the followers of many ordered topics in steps', async ({ queue, store }) => {
  await queue.configure('t/*', { ordered: true });
  const release = [];
  for (const topic of times(20, (at) => `t/${at}`)) {
    await queue.enqueue(topic, tasksOf(100));
    release.push({ leaseId: (await queue.lease({ topics: [topic], max: 100, maxPerTopic: 100 }))[0]!.leaseId });
  }
  const commit = vi.spyOn(store, 'commit');
  await queue.settle({ release });
  expect(queue.status()).toMatchObject({ ready: 2_000, leased: 0 });
  expect(Math.max(...commit.mock.calls.map(([changes]) => changes.length))).toBeLessThan(500);
});

test('Q10: delaying a retry again and again does not grow the queue of retries', async ({ queue }) => {
  await queue.configure('t', { ordered: true });
  await queue.enqueue('t', { payload: 1 });
  const [{ id, leaseId }] = (await queue.lease({})) as [LeasedTask];
  const track = vi.spyOn(OpenTasks.prototype, 'track');
  await queue.settle({ release: [{ leaseId }] });
  for (let call = 0; call < 40; call++) await queue.reschedule('t', id, { delayMs: call % 2 === 0 ? MINUTE : 0 });
  expect((track.mock.contexts[0] as OpenTasks).retryIds.length).toBeLessThan(5);
  expect(await queue.lease({})).toHaveLength(1);
});

test('Q10: a ranking reserves memory for the large tasks that it reads', async ({ server }) => {
  await server.queue.enqueue('t', tasksOf(4));
  const release = leasesOf(await server.queue.lease({ max: 4 }));
  await server.queue.settle({ progress: release.map((one) => ({ ...one, position: 'x'.repeat(65_500) })), release });
  const queue = await server.start({ cacheBytes: 0 });
  await queue.topic('t');
  const reserve = vi.spyOn(FairSemaphore.prototype, 'reserve');
  await queue.topTopics({});
  expect(Math.max(...reserve.mock.calls.map(([, bytes]) => bytes))).toBeGreaterThan(4 * 65_500);
});

test("Q10: a tenant's slow searches leave room for those of other tenants", async ({ server }) => {
  await server.queue.enqueue('a/t', { payload: 1 });
  server.store.holdRanges();
  times(8, () => new ScopedQueue(server.queue, ['a/']).findTasks({}));
  await server.settle();
  expect((await new ScopedQueue(server.queue, ['b/']).findTasks({})).tasks).toEqual([]);
});

test('Q10: each call that an event wakes waits for a step', async () => {
  const { server, queue } = await started();
  await queue.enqueue('t', { payload: 1 });
  const tasks = await queue.lease({});
  const watches = times(50, () => queue.watchLeases({ leaseIds: [tasks[0]!.leaseId], waitMs: 10_000 }));
  await server.settle();
  const turn = vi.spyOn(StepScheduler.prototype, 'turn');
  await ackAll(queue, tasks);
  await Promise.all(watches);
  expect(turn.mock.calls).toEqual(Array(50).fill(['t']));
});

test('a call that releases all leased tasks of ordered topics succeeds beside a waiting worker', async ({ queue }) => {
  await queue.configure('t/*', { ordered: true });
  for (let at = 0; at < 6; at++) await queue.enqueue(`t/${at}`, tasksOf(100));
  const request = { max: 600, maxPerTopic: 100 };
  const release = leasesOf(await queue.lease(request));
  const waiting = queue.lease({ ...request, waitMs: 1_000 });
  expect((await queue.settle({ release })).release.filter(({ ok }) => ok)).toHaveLength(600);
  await waiting;
});

test('Q10: leases are small while many leased rows wait to be parsed', async ({ server, queue }) => {
  const turn = vi.spyOn(StepScheduler.prototype, 'turn').mockReturnValue(new Promise(() => {}));
  for (let call = 0; call < 10; call++) {
    await queue.enqueue('t', Array(400).fill({ payload: 1, metadata: { text: 'x'.repeat(8_000) } }));
    void queue.lease({ max: 400 });
    await server.settle();
  }
  turn.mockRestore();
  expect(queue.status().leased).toBeGreaterThan(2_000);
  expect(queue.status().leased).toBeLessThan(2_500);
});

test.each([1, 2, 3, 4])('a rollback of commit %d restores the blocks that the expirer has not read', async (commit) => {
  const server = await started();
  await server.queue.enqueue('a', [...tasksOf(1), ...tasksOf(600, { ttlMs: 1_000 })]);
  await server.restart();
  server.store.failCommit(commit);
  for (let second = 0; second < 5; second++) await server.pass(1_000);
  expect(server.queue.status()).toMatchObject({ expired: 600, ready: 1 });
});
