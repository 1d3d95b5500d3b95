/** Memory is a cache: topics that are not resident keep all promises. Most servers here have no room for any topic. */
import { expect, vi } from 'vitest';
import type { LeasedTask } from '../../src/api/queue.ts';
import type { EngineOptions } from '../../src/engine/engine.ts';
import { FREE_SLOT } from '../../src/engine/state/prefix-slots.ts';
import type { CheckpointRow } from '../../src/storage/tables.ts';
import { ackAll, nackAll, nackNext, tasksOf } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { auditStore } from './support/audit.ts';
import { test } from './support/fixtures.ts';
import { fill, MINUTE, NO_ROOM, namesOf, restart, work } from './support/parking.ts';
import { started } from './support/server.ts';

test('a start loads no waiting topic, and knows the exact counts', async ({ server }) => {
  await fill(server.queue, namesOf('a/', 300), 2);
  await fill(server.queue, namesOf('b/', 100), 1, { delayMs: MINUTE });
  const queue = await restart(server);
  expect(queue.status()).toMatchObject({ loads: 0, activeTopics: 400, ready: 600, delayed: 100 });
  expect((await queue.topic('b/*')).counts).toEqual({ ready: 0, delayed: 100, leased: 0, dead: 0 });
  expect(await queue.topTopics({})).toMatchObject({
    count: 400,
    prefixes: [
      { prefix: 'a/', topics: 300 },
      { prefix: 'b/', topics: 100 },
    ],
  });
});

test('topics stay within their budget, and all their tasks are delivered and deleted', async () => {
  const { server, queue } = await started({ topicBytes: 50_000 });
  await fill(queue, namesOf('now/', 300));
  await fill(queue, namesOf('later/', 300), 1, { delayMs: MINUTE });
  await server.pass(2 * MINUTE);
  expect(queue.status()).toMatchObject({ ready: 600, delayed: 0 });
  expect(queue.status().topicMemory).toBeLessThanOrEqual(1);
  expect(new Set(await work(queue, 20, { max: 50 })).size).toBe(600);
  await server.pass(120 * MINUTE);
  expect(queue.status()).toMatchObject({ activeTopics: 0, repairs: 0 });
  expect(await auditStore(server.store)).toEqual([]);
});

test.each([
  ['none', NO_ROOM],
  ['all', {}],
])('each topic gets its turn within a round, with restarts, if %s fit into memory (Q8)', async (_how, options) => {
  const server = await started();
  await fill(server.queue, namesOf('t/', 120), 5);
  const served: string[] = [];
  for (let run = 0; run < 12; run++) {
    await server.pass(1);
    served.push(...(await work(await restart(server, options), 10)));
  }
  expect(new Set(served).size).toBe(120);
});

test('a small tenant is served at once beside parked topics, which get every second turn', async ({ server }) => {
  await fill(server.queue, namesOf('crawl/', 1_000), 3);
  const queue = await restart(server, { topicBytes: 100_000 });
  await work(queue, 5, { max: 50 });
  await queue.enqueue('small', [{ payload: 1 }]);
  expect(await work(queue, 5, { max: 50 })).toContain('small');
  await fill(queue, ['busy'], 1_000);
  const parked = (await work(queue, 100)).filter((topic) => topic !== 'busy');
  expect(parked.length).toBeGreaterThanOrEqual(50);
});

test('named topics take turns, although each is evicted after its turn (Q8)', async () => {
  const server = await started(NO_ROOM);
  const topics = ['a', 'b', 'c'];
  await fill(server.queue, topics, 3);
  const served: string[] = [];
  for (let call = 0; call < 6; call++) {
    await server.pass(1);
    served.push(...(await work(server.queue, 1, { topics })));
  }
  expect(served).toEqual([...topics, ...topics]);
});

test('a lease by priority finds the highest priority among parked topics', async ({ server }) => {
  await fill(server.queue, namesOf('low/', 300), 1, { priority: 1 });
  await fill(server.queue, ['z'], 1, { priority: 8 });
  const queue = await restart(server);
  await queue.enqueue('fresh', { payload: 1, priority: 3 });
  expect(await work(queue, 3, { order: 'priority' })).toEqual(['z', 'fresh', 'low/0000']);
});

test.each([[{ tierShare: 50 }], [{ buckets: 3 }], [{ weight: 3 }]])(
  'eviction changes no decision of %j',
  async (settings) => {
    const payloadsWith = async (options: Partial<EngineOptions>) => {
      const { queue } = await started(options);
      await queue.configure('a', settings);
      const tasks = 'buckets' in settings ? tasksOf(12) : times(12, (payload) => ({ payload, priority: payload % 3 }));
      await queue.enqueue('a', tasks);
      const payloads: unknown[] = [];
      for (let call = 0; call < 12; call++) {
        const [task] = await queue.lease();
        await queue.settle({ ack: [{ leaseId: task!.leaseId }] });
        await queue.topic('*');
        payloads.push(task!.payload);
      }
      return payloads;
    };
    expect(await payloadsWith(NO_ROOM)).toEqual(await payloadsWith({}));
  },
);

test('topics that a limit holds back are read once, and wake a worker when it ends (Q9)', async ({ server }) => {
  await server.queue.configure('*', { cooldownMs: 10 * MINUTE });
  await fill(server.queue, namesOf('t/', 250), 2);
  await work(server.queue, 1, { max: 250, maxPerTopic: 1 });
  const queue = await restart(server);
  expect(await queue.lease()).toEqual([]);
  await server.pass(MINUTE);
  const reads = vi.spyOn(server.store, 'readActive');
  await server.pass(8.5 * MINUTE);
  const waiting = queue.lease({ waitMs: MINUTE });
  await server.settle();
  expect(reads).not.toHaveBeenCalled();
  expect(queue.status().residentTopics).toBe(0);
  await server.pass(MINUTE);
  expect(await waiting).toHaveLength(1);
});

test.each(['a/*', 'a/0499'])(
  'a paused prefix is skipped unread, and its resume wakes a worker of %s',
  async (topic) => {
    const server = await started();
    await fill(server.queue, [...namesOf('a/', 500), 'b']);
    await server.queue.pause('a/*');
    const queue = await restart(server);
    expect(await work(queue, 2)).toEqual(['b']);
    expect(queue.status().loads).toBeLessThan(5);
    const waiting = queue.lease({ topics: [topic], waitMs: MINUTE });
    await server.pass(1_000);
    await queue.resume('a/*');
    await server.pass(MINUTE);
    expect(await waiting).toHaveLength(1);
  },
);

test('a prefix that becomes ordered moves its parked topics to the priority by which leases select them', async () => {
  const server = await started(NO_ROOM);
  await fill(server.queue, namesOf('a/', 3), 1, { priority: 9 });
  await server.queue.configure('a/*', { ordered: true });
  await server.pass(1);
  expect(await work(server.queue, 3, { priorities: [5] })).toHaveLength(3);
});

test('a shorter retention reaches parked topics', async () => {
  const server = await started(NO_ROOM);
  await fill(server.queue, namesOf('a/', 3));
  await work(server.queue, 3);
  await server.queue.configure('a/*', { retentionMs: 5 * MINUTE });
  await server.pass(6 * MINUTE);
  expect(server.queue.status().activeTopics).toBe(0);
});

test('a start loads the topics with leases, so that it can end those of a worker', async ({ server }) => {
  await fill(server.queue, namesOf('t/', 30), 2);
  await server.queue.lease({ max: 3, maxPerTopic: 1, leaseMs: 600 * MINUTE, worker: 'w' });
  await server.pass(5 * MINUTE);
  const queue = await restart(server);
  expect(queue.status().residentTopics).toBe(3);
  await queue.endLeases('w');
  await server.pass(1_000);
  expect(queue.status()).toMatchObject({ leased: 0, ready: 60 });
});

test('a busy topic stores an earlier timer with the task that needs it', async ({ server }) => {
  for (const minutes of [60, 50, 40, 30, 20, 10, 1]) await fill(server.queue, ['a'], 1, { delayMs: minutes * MINUTE });
  const queue = await restart(server);
  await server.pass(2 * MINUTE);
  expect(queue.status()).toMatchObject({ ready: 1, delayed: 6 });
});

test('a crash at any commit loses no timer', async () => {
  for (let commit = 1; commit <= 6; commit++) {
    const server = await started(NO_ROOM);
    await fill(server.queue, namesOf('t/', 3), 1, { delayMs: 10_000 });
    await fill(server.queue, namesOf('t/', 3), 1, { delayMs: 20_000, ttlMs: 30_000 });
    server.store.failCommit(commit, 'died after');
    await server.pass(25_000);
    server.store.failCommit(0);
    const queue = await server.start(NO_ROOM);
    await server.pass(MINUTE);
    expect(queue.status()).toMatchObject({ ready: 3, delayed: 0 });
    expect(await auditStore(server.store)).toEqual([]);
  }
});

test('lists, redrives and purges of a prefix reach parked topics', async () => {
  const { server, queue } = await started(NO_ROOM);
  await fill(queue, [...namesOf('a/', 250), 'b']);
  await nackAll(queue, await queue.lease({ topics: ['a/0100', 'a/0249'], max: 2 }), { dead: true });
  const first = await queue.topics({ prefix: 'a/', limit: 210 });
  const second = await queue.topics({ prefix: 'a/', after: first.after! });
  expect([...first.topics, ...second.topics].map(({ topic }) => topic)).toEqual(namesOf('a/', 250));
  expect(await queue.deadLetterSummary({ prefix: 'a/' })).toMatchObject({ dead: 2, read: 2 });
  expect(await queue.findTasks({ prefix: 'a/', contains: 'nothing' })).toMatchObject({ isComplete: false });
  expect(await queue.redrive('a/*', {})).toMatchObject({ redriven: 2 });
  await queue.purge('a/*');
  expect(await work(queue, 2)).toEqual(['b']);
  expect(await auditStore(server.store)).toEqual([]);
});

test('leases are refused when their topics fill the memory, and settlements free it (Q10)', async () => {
  const { queue } = await started(NO_ROOM);
  await fill(queue, namesOf('t/', 400));
  const leased: LeasedTask[] = [];
  const leaseAll = async (): Promise<void> => {
    for (let call = 0; call < 8; call++) leased.push(...(await queue.lease({ max: 50 })));
  };
  await expect(leaseAll()).rejects.toMatchObject({ code: 'busy', detail: expect.stringContaining('for more leases') });
  await ackAll(queue, leased);
  expect(await queue.lease()).toHaveLength(1);
});

test('the prefixes of topics without leases do not count as memory of leases (Q10)', async () => {
  const { server, queue } = await started({ topicBytes: 256 * 1024 });
  await fill(queue, namesOf('held/', 50));
  await queue.lease({ topics: ['held/*'], max: 50 });
  await fill(queue, ['good/a']);
  // These topics overfill the memory until their commit is durable.
  const deep = namesOf('deep/', 100).map((name) => ({ topic: `${name}/a/b/c/d/e/f/g`, payload: 1 }));
  const [commit, stall] = [server.store.commit.bind(server.store), Promise.withResolvers<void>()];
  server.store.commit = (...args) => stall.promise.then(() => commit(...args));
  void queue.enqueueMany(deep);
  await server.settle();
  const leasing = queue.lease({ topics: ['good/a'] });
  stall.resolve();
  expect(await leasing).toHaveLength(1);
});

test('each lease counts towards the memory of its topic (Q10)', async () => {
  const { queue } = await started(NO_ROOM);
  await fill(queue, ['t'], 1_000);
  await queue.lease({ max: 600 });
  await expect(queue.lease()).rejects.toMatchObject({ code: 'busy' });
});

test('the completion scanner restores the entries of a parked topic', async ({ server }) => {
  await fill(server.queue, ['lane']);
  await fill(server.queue, ['timer'], 1, { delayMs: 1_000 });
  await server.queue.stop();
  for (const before of server.tables.page('checkpoint', null, 10) as CheckpointRow[]) {
    const lost = before.topic === 'lane' ? { lane: 12 } : { timerAt: null };
    server.tables.apply([{ table: 'checkpoint', before, after: { ...before, ...lost } }]);
  }
  const queue = await server.start({ ...NO_ROOM, scanner: { intervalMs: 10_000 } });
  await server.pass(MINUTE);
  expect(await work(queue, 2)).toEqual(['lane', 'timer']);
  expect(queue.status().repairs).toBe(2);
});

test('leases by priority take no lower priority while parked topics have a higher one', async ({ server }) => {
  await fill(server.queue, namesOf('high/', 600), 1, { priority: 9 });
  await fill(server.queue, namesOf('low/', 100), 1, { priority: 1 });
  const queue = await restart(server);
  const calls = times(3, () => work(queue, 1, { order: 'priority', max: 150, waitMs: MINUTE }));
  expect((await Promise.all(calls)).flat().filter((topic) => topic.startsWith('low/'))).toEqual([]);
  expect(await work(queue, 12, { order: 'priority', max: 1_000 })).toContain('low/0099');
});

test('a lease over many prefixes loads few topics, and serves all prefixes', async ({ server }) => {
  const prefixes = namesOf('p', 50).map((name) => `${name}/`);
  const topics = prefixes.flatMap((prefix) => namesOf(prefix, 20));
  await fill(server.queue, topics);
  const queue = await restart(server);
  const served = await work(queue, 5, { topics: prefixes.map((prefix) => `${prefix}*`), max: 20 });
  expect(new Set(served.map((topic) => topic.split('/')[0])).size).toBe(50);
  expect(queue.status().loads).toBeLessThan(400);
});

test('workers with overlapping selections starve no parked topic', async ({ server }) => {
  await fill(server.queue, namesOf('z/', 300));
  const queue = await restart(server, { topicBytes: 100_000 });
  await fill(queue, ['a/busy'], 100);
  const served: string[] = [];
  for (let call = 0; call < 20; call++)
    for (const topics of [['a/*'], ['a/*', 'z/*']]) served.push(...(await work(queue, 1, { topics })));
  expect(served.filter((topic) => topic.startsWith('z/')).length).toBeGreaterThanOrEqual(5);
});

test('a small tenant whose task waited at a restart is served at once when it gets another', async ({ server }) => {
  await fill(server.queue, [...namesOf('crawl/', 1_000), 'small']);
  const queue = await restart(server, { topicBytes: 500_000 });
  await fill(queue, namesOf('busy/', 20), 50);
  await work(queue, 2, { max: 10 });
  await fill(queue, ['small']);
  expect(await work(queue, 8, { max: 10 })).toContain('small');
});

test('a search through blocked topics goes on after a restart, and ends with its last worker', async ({ server }) => {
  await fill(server.queue, namesOf('t/', 4_000));
  await server.queue.configure('t/*', { blockedUntil: server.clock.now + 600 * MINUTE });
  let late = 0;
  const queue = await restart(server, { ...NO_ROOM, monotonic: () => server.clock.environment.monotonic() + late });
  const ending = new AbortController();
  const { readActive } = server.store;
  vi.spyOn(server.store, 'readActive').mockImplementation((shard, lanes, from, limit) => {
    if (from > 't/1800') ending.abort();
    // Time passes during the search.
    late += 100;
    return readActive.call(server.store, shard, lanes, from, limit);
  });
  await queue.lease({ waitMs: MINUTE, signal: ending.signal });
  await server.pass(MINUTE);
  expect(queue.status().rounds).toBe(0);
  const next = await restart(server);
  const reads = vi.spyOn(server.store, 'readActive');
  await next.lease();
  expect(reads.mock.calls[0]![2] > 't/1000').toBe(true);
});

test('the loads of a topic do not read what was completed behind a long retry, or reread tasks for each expiry', async () => {
  const { server, queue } = await started(NO_ROOM);
  await fill(queue, ['a'], 1_000);
  await nackNext(queue, { delayMs: 50 * MINUTE });
  await work(queue, 18, { max: 50 });
  const expiringSoon = times(10, (index) => ({ payload: 1, ttlMs: 1_000 * (index + 1) }));
  await queue.enqueue('b', [...expiringSoon, ...tasksOf(990, { payload: 1, ttlMs: 600 * MINUTE })]);
  const reads = vi.spyOn(server.store, 'readRange');
  await work(queue, 5, { topics: ['a'] });
  await server.pass(MINUTE);
  const rows = (await Promise.all(reads.mock.results.map(({ value }) => value))).flat();
  expect(rows.filter(({ topic }) => topic === 'a').length).toBeLessThan(1_000);
  expect(rows.filter(({ topic }) => topic === 'b').length).toBeLessThan(3_500);
});

test('the completion scanner moves parked topics left in their lanes from before `ordered`', async ({ server }) => {
  await fill(server.queue, namesOf('a/', 3), 1, { priority: 9 });
  await server.queue.stop();
  const after = { ...FREE_SLOT, slot: 1, incarnation: 1, prefix: 'a/*', version: 1, settings: '{"ordered":true}' };
  server.tables.apply([{ table: 'prefix', before: null, after }]);
  const queue = await server.start({ ...NO_ROOM, scanner: { intervalMs: 10_000 } });
  await server.pass(MINUTE);
  expect(await work(queue, 3, { priorities: [5] })).toHaveLength(3);
  expect(queue.status().repairs).toBe(0);
});

test("a peer's watch hears only of tasks that exist, also when its topics are evicted", async () => {
  const { server, queue } = await started(NO_ROOM);
  await fill(queue, namesOf('t/', 3));
  expect(await queue.ready({ order: 'priority', max: 3 })).toEqual([0, 0, 0, 0, 0, 3, 0, 0, 0, 0]);
  await queue.ready({});
  await work(queue, 3, { order: 'priority' });
  const watches = [queue.ready({ waitMs: MINUTE }), queue.ready({ topics: ['empty'], waitMs: MINUTE })];
  await server.pass(1_000);
  await queue.configure('unrelated/*', { weight: 2 });
  await server.pass(MINUTE);
  expect(await Promise.all(watches)).toEqual([[], []]);
  const named = queue.ready({ topics: ['empty'], waitMs: MINUTE });
  await fill(queue, ['empty'], 1, { delayMs: 1_000 });
  await server.pass(2_000);
  expect(await named).toHaveLength(10);
});

test('an aborted purge of a prefix cancels no further topic, and frees no message id', async () => {
  const server = await started(NO_ROOM);
  await fill(server.queue, namesOf('a/', 250), 1, { messageId: 'page' });
  const caller = new AbortController();
  const readActive = server.store.readActive.bind(server.store);
  vi.spyOn(server.store, 'readActive').mockImplementation((shard, lanes, from, limit) => {
    if (from > 'a/0100') caller.abort();
    return readActive(shard, lanes, from, limit);
  });
  const purge = server.queue.purge('a/*', { forget: true, signal: caller.signal });
  await Promise.all([expect(purge).rejects.toMatchObject({ code: 'outcome-unknown' }), server.pass(1_000)]);
  expect((await server.queue.topic('a/*')).counts.ready).toBe(50);
  expect(await server.queue.enqueue('a/0249', { payload: 1, messageId: 'page' })).toMatchObject({ deduplicated: true });
});
