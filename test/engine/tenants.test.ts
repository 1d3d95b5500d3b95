/** One API key cannot take the memory or the time that other keys need for their leases (Q10). */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';
import type { LeasedTask } from '../../src/api/queue.ts';
import { KNOBS } from '../../src/core/knobs.ts';
import { pause } from '../../src/core/runtime.ts';
import { FeedCache } from '../../src/engine/parking/feed-cache.ts';
import { Feeder } from '../../src/engine/parking/feeder.ts';
import { Newcomers } from '../../src/engine/parking/newcomers.ts';
import { TopicScan } from '../../src/engine/queries/topic-scan.ts';
import { LeaseWaiters } from '../../src/engine/scheduling/lease-waiters.ts';
import { StepScheduler } from '../../src/engine/scheduling/step-scheduler.ts';
import { GroupCommit } from '../../src/engine/writing/group-commit.ts';
import type { TaskRow } from '../../src/storage/tables.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { ackAll, releaseAll } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { fill, MINUTE, NO_ROOM, namesOf, restart, work } from './support/parking.ts';
import { started } from './support/server.ts';

const keyOf = (digit: string) => ({ id: digit.repeat(12), share: 1 / 2, limit: 100_000 });
const [EVIL, GOOD] = [keyOf('e'), keyOf('a')];
const prefixesOf = (stem: string, count: number) => namesOf(stem, count).map((name) => `${name}/*`);

async function withParkedTopics() {
  const server = await started();
  await fill(server.queue, namesOf('good/', 20));
  await restart(server);
  return server;
}

test('the leases of a key pin only its share of the memory, also if their topics grow, and after a restart', async () => {
  const options = { topicBytes: 500_000 };
  const server = await started(options);
  const topics = namesOf('evil/', 100).map((name) => `${name}/a/b/c/d/e/f/g`);
  await fill(server.queue, [...topics, 'good']);
  const lease = () => server.queue.lease({ topics: ['evil/*'], leaseMs: 600 * MINUTE, key: EVIL });
  const held: LeasedTask[] = [];
  const leaseAll = async (): Promise<void> => {
    for (const _ of topics) held.push(...(await lease()));
  };
  const refusal = { code: 'busy', detail: expect.stringContaining("its share of the server's memory") };
  await expect(leaseAll()).rejects.toMatchObject(refusal);
  for (let priority = 0; priority < 10; priority++) await fill(server.queue, topics, 1, { priority });
  const queue = await restart(server, options);
  await expect(leaseAll()).rejects.toMatchObject(refusal);
  expect(held.length).toBeLessThan(25);
  expect(await queue.lease({ topics: ['good'], key: GOOD })).toHaveLength(1);
  await ackAll(queue, held);
  expect(await lease()).toHaveLength(1);
});

test("searches for thousands of one key's prefixes are bounded, and neither delay nor evict those of another key", async () => {
  const { queue, store } = await withParkedTopics();
  await queue.lease({ topics: ['good/none/*'], key: GOOD });
  const reads = vi.spyOn(store, 'readActive');
  const search = (call: number) => queue.lease({ topics: prefixesOf(`evil/${call}/`, 1_000), key: EVIL });
  const flood = Promise.allSettled([0, 1, 2, 3].map(search));
  expect(await queue.lease({ topics: ['good/*'], key: GOOD })).toHaveLength(1);
  expect(reads.mock.calls.length).toBeLessThan(100);
  expect((await flood).at(-1)).toMatchObject({ reason: { code: 'busy' } });
  reads.mockClear();
  await queue.lease({ topics: ['good/none/*'], key: GOOD });
  expect(reads.mock.calls.filter(([, , from]) => from === 'good/none/')).toEqual([]);
});

test('a lease by priority names at most 100 prefixes', async () => {
  const { queue } = await withParkedTopics();
  const lease = (count: number) => queue.lease({ topics: prefixesOf('p', count), order: 'priority' });
  expect(await lease(100)).toEqual([]);
  await expect(lease(101)).rejects.toMatchObject({ code: 'invalid-input' });
});

test('a change of a prefix wakes only its own workers, and wide ones over several commits', async () => {
  const { server, queue, store } = await withParkedTopics();
  const wide = { topics: prefixesOf('evil/', 100), order: 'priority', waitMs: MINUTE, key: EVIL } as const;
  const calls = Array.from({ length: 20 }, () => queue.lease(wide));
  await server.pass(1_000);
  expect(queue.status().waiting).toBe(20);
  const decisions = vi.spyOn(Feeder.prototype, 'checkRoom');
  await queue.configure('other/*', { weight: 2 });
  await server.pass(1_000);
  expect(decisions).not.toHaveBeenCalled();
  const commits = vi.spyOn(store, 'commit');
  await queue.configure('evil/*', { weight: 2 });
  await server.pass(1_000);
  const commitAfter = (call: number) => commits.mock.invocationCallOrder.find((order) => order > call);
  const rounds = decisions.mock.invocationCallOrder.map(commitAfter);
  expect(rounds.length).toBeGreaterThanOrEqual(20);
  expect(rounds.filter((round) => round === rounds[0])).toHaveLength(5);
  await server.pass(MINUTE);
  await Promise.all(calls);
});

test('a load that fails leaves no prefix in memory', async () => {
  const { queue, store } = await started(NO_ROOM);
  const read = store.read.bind(store);
  vi.spyOn(store, 'read').mockImplementation((table, keys) =>
    JSON.stringify(keys).includes('a/b/*') ? Promise.reject(new Error('timed out')) : read(table, keys),
  );
  await expect(queue.enqueue('a/b/c', { payload: 1 })).rejects.toThrow();
  expect(queue.status().topicMemory).toBe(0);
});

test('a key is charged for the retries of its topics, also within one lease call', async () => {
  const { queue } = await started({ topicBytes: 500_000 });
  for (const topic of namesOf('evil/', 8)) {
    await fill(queue, [topic], 23 * 30 + 1);
    for (let call = 0; call < 23; call++)
      await releaseAll(queue, await queue.lease({ topics: [topic], max: 30 }), { delayMs: 30 * MINUTE });
  }
  await fill(queue, ['good']);
  expect(await queue.lease({ topics: ['evil/*'], max: 8, key: EVIL })).toHaveLength(4);
  expect(await queue.lease({ topics: ['good'], key: GOOD })).toHaveLength(1);
});

test('a key is charged for a topic that grows after its first lease, also after a restart', async () => {
  const options = { topicBytes: 300_000 };
  const { server, queue } = await started(options);
  const lease = (max: number) => server.queue.lease({ max, key: EVIL });
  await fill(queue, ['evil/t'], 1_000);
  await fill(queue, ['evil/t'], 1_000);
  await lease(1);
  await releaseAll(queue, await lease(1_000), { delayMs: MINUTE });
  await lease(500);
  const refusal = { code: 'busy', detail: expect.stringContaining('its share') };
  await expect(lease(1)).rejects.toMatchObject(refusal);
  await restart(server, options);
  await expect(lease(1)).rejects.toMatchObject(refusal);
});

test('many keys that share a topic leave room for other keys, and each pays only for its own leases', async () => {
  const { queue } = await started({ topicBytes: 1_000_000 });
  await fill(queue, ['shared'], 1_000);
  await fill(queue, namesOf('good/', 10));
  const workers = times(100, (at) => ({ ...GOOD, id: String(at).padStart(12, '0') }));
  expect(await queue.lease({ topics: ['shared'], max: 800, key: EVIL })).toHaveLength(800);
  for (const key of [...workers, ...workers]) expect(await queue.lease({ topics: ['shared'], key })).toHaveLength(1);
  expect(await queue.lease({ topics: ['good/*'], max: 10, key: GOOD })).toHaveLength(10);
});

test('a topic that becomes ordered again and again keeps a bounded number of retries in memory', async () => {
  const { server, queue } = await started();
  for (let round = 0; round < 4; round++) {
    await queue.configure('t', { ordered: false });
    await fill(queue, ['t'], 1_000);
    const tasks = await queue.lease({ max: 1_000 });
    await queue.configure('t', { ordered: true });
    await releaseAll(queue, tasks, { delayMs: 600 * MINUTE });
  }
  const { counts } = await queue.topic('t');
  expect(counts.ready + counts.delayed).toBe(4_000);
  const [checkpoint] = await server.store.read('checkpoint', [{ topic: 't', tier: 5 }]);
  expect(checkpoint!.delayed).toBeLessThanOrEqual(KNOBS.retriesInPlace);
});

test.each(['retries', 'expiries'])("another tenant's %s do not wait for the end of 200 busy topics", async (what) => {
  setKnobs({ stepRows: 1 });
  const { server, queue, store, clock } = await started();
  const makeDue = async (topics: readonly string[], tasks: number, ms: number): Promise<void> => {
    await fill(queue, topics, tasks, what === 'expiries' ? { ttlMs: ms } : {});
    const leased = what === 'retries' ? await queue.lease({ topics, max: 1_000 }) : [];
    if (leased.length > 0) await releaseAll(queue, leased, { delayMs: ms });
  };
  await makeDue(namesOf('evil/', 200), 5, MINUTE);
  await makeDue(['good/t'], 1, MINUTE + 50);
  const commit = store.commit.bind(store);
  const commits = vi
    .spyOn(store, 'commit')
    .mockImplementation((...args) => commit(...args).then(() => pause(clock.environment, 100)));
  await server.pass(MINUTE + 5_000);
  const changed = commits.mock.calls.flatMap(([changes]) => changes.filter(({ table }) => table === 'task'));
  expect(changed).toHaveLength(1_001);
  expect(changed.findIndex(({ after }) => (after as TaskRow).topic === 'good/t')).toBeLessThan(600);
});

test("a new topic visits only a few of one key's many searches, and evicts none of another key", async () => {
  const { queue } = await withParkedTopics();
  const visits = vi.spyOn(Newcomers.prototype, 'add');
  const searchBy = (key: typeof GOOD, priorities: number[]) => queue.lease({ topics: ['none/*'], priorities, key });
  await searchBy(GOOD, [5]);
  await queue.enqueue('none/first', { payload: 1 });
  const [ofGood] = visits.mock.contexts;
  await searchBy(GOOD, [5]);
  for (let bits = 1; bits < 200; bits++)
    await searchBy(EVIL, [5, ...[0, 1, 2, 3, 4, 6, 7, 8].filter((_, bit) => bits & (1 << bit))]);
  visits.mockClear();
  await queue.enqueue('none/new', { payload: 1 });
  expect(visits).toHaveBeenCalledTimes(KNOBS.feedsPerTopic);
  expect(visits.mock.contexts).toContain(ofGood);
});

test("a new topic visits only a few of one key's many searches, also while they all wait to read the index", async () => {
  const { queue, store } = await withParkedTopics();
  const stem = `evil/${'a'.repeat(200)}`;
  const [readActive, mayRead] = [store.readActive.bind(store), Promise.withResolvers<void>()];
  vi.spyOn(store, 'readActive').mockImplementation((...args) => mayRead.promise.then(() => readActive(...args)));
  const searches = times(200, (at) => queue.lease({ topics: [`${stem.slice(0, at + 5)}*`], key: EVIL }));
  const visits = vi.spyOn(Newcomers.prototype, 'add');
  await queue.enqueue(stem, { payload: 1 });
  expect(visits).toHaveBeenCalledTimes(KNOBS.feedsPerTopic);
  mayRead.resolve();
  expect((await Promise.all(searches)).flat()).toHaveLength(1);
});

test('each search waits for a slice of long work while a tenant is active', async () => {
  const { server } = await withParkedTopics();
  const queue = await restart(server, { ...NO_ROOM, isTenantActive: () => true });
  const turns = vi.spyOn(StepScheduler.prototype, 'turn');
  await queue.lease({ topics: prefixesOf('evil/', 100), key: EVIL });
  expect(turns.mock.calls.length).toBeGreaterThanOrEqual(100);
});

test('the commits of other calls do not multiply the time that woken calls get in each turn', async () => {
  const { queue } = await started({ soon: (call) => void setImmediate(call) });
  const sends = vi.spyOn(GroupCommit.prototype, 'sendNow');
  // Leaves the call woken, as if no commit had time for it.
  const serve = vi.spyOn(LeaseWaiters.prototype, 'serve').mockImplementation(() => {});
  const poll = queue.lease({ topics: ['t'], waitMs: MINUTE });
  await queue.enqueue('other', { payload: 1 });
  for (let count = 0; count < 10; count++) await queue.enqueue('t', { payload: 1 });
  sends.mockClear();
  await nextTurn();
  expect(sends.mock.calls.length).toBe(1);
  serve.mockRestore();
  expect(await poll).toHaveLength(1);
});

test.each([
  { weight: 1, order: 'fair', budgets: { cacheBytes: 0 } },
  { weight: 100, order: 'fair', budgets: { cacheBytes: 0 } },
  { weight: 1, order: 'priority', budgets: { cacheBytes: 0 } },
  { weight: 1, order: 'priority', budgets: NO_ROOM },
] as const)('a long run of settled tasks holds up no other topic: %o', async ({ weight, order, budgets }) => {
  const { server } = await started();
  await server.queue.configure('evil/t', { weight });
  await fill(server.queue, ['evil/t']);
  for (let calls = 0; calls < 5; calls++) await fill(server.queue, ['evil/t'], 1_000, { ttlMs: 1 });
  await fill(server.queue, ['evil/t']);
  await server.pass(MINUTE);
  await server.queue.lease({});
  await server.pass(1);
  await fill(server.queue, ['good/t']);
  const queue = await restart(server, budgets);
  const reads = vi.spyOn(server.store, 'readRange');
  expect(await queue.lease({ order })).toMatchObject([{ topic: 'good/t' }]);
  expect(reads.mock.calls.length).toBeLessThan(20);
});

test('woken calls that lack their topics load them in steps', async () => {
  const { server } = await started();
  await fill(server.queue, namesOf('parked/', 3));
  const queue = await restart(server, { ...NO_ROOM, soon: (call) => void setImmediate(call) });
  const polls = namesOf('a/', 5).map((stem) => queue.lease({ topics: namesOf(`${stem}/`, 3), waitMs: MINUTE }));
  await vi.waitFor(() => expect(queue.status().waiting).toBe(polls.length));
  // The commit evicts the topics of the waiting calls.
  await queue.enqueue('other', { payload: 1 });
  const steps = vi.spyOn(StepScheduler.prototype, 'turn');
  await queue.configure('a/*', { weight: 2 });
  await vi.waitFor(() => expect(steps.mock.calls.filter(([name]) => /^a\/\d+\/\*$/.test(name ?? ''))).toHaveLength(5));
});

test('the feeds of one key hold a bounded number of names, and push out no feed of another key', async () => {
  setKnobs({ feedNames: 50 });
  const { server } = await started();
  for (const stem of [...namesOf('evil/', 10), 'good']) await fill(server.queue, namesOf(`${stem}/`, 20));
  const queue = await restart(server);
  const get = vi.spyOn(FeedCache.prototype, 'get');
  await queue.lease({ topics: ['good/*'], key: GOOD });
  for (const prefix of prefixesOf('evil/', 10)) await queue.lease({ topics: [prefix], key: EVIL });
  const feeds = [...(get.mock.contexts[0] as FeedCache).all()];
  expect(feeds.reduce((sum, { line }) => sum + line.size, 0)).toBeLessThanOrEqual(50);
  expect(feeds.map(({ prefix }) => prefix)).toContain('good/');
});

test('the unused feeds of many keys push out no feed that a call still needs', async () => {
  setKnobs({ selections: 12 });
  const { queue } = await withParkedTopics();
  for (const digit of '0123456789bc') await queue.lease({ topics: [`${digit}/*`], key: keyOf(digit) });
  const get = vi.spyOn(FeedCache.prototype, 'get');
  await queue.lease({ topics: prefixesOf('new/', 5), key: GOOD });
  const kept = [...(get.mock.contexts[0] as FeedCache).all()].map(({ prefix }) => prefix);
  expect(kept).toEqual(expect.arrayContaining(namesOf('new/', 5).map((name) => `${name}/`)));
});

test('leases that need more feeds together than the cache holds all get their tasks', async () => {
  setKnobs({ selections: 100, feedNames: 200 });
  const { server } = await started();
  const stems = namesOf('t/', 8);
  for (const priority of [0, 3, 5, 7, 9])
    await fill(
      server.queue,
      stems.map((stem) => `${stem}/0000/${priority}`),
      1,
      { priority },
    );
  const queue = await restart(server);
  const worker = (stem: string) => work(queue, 5, { topics: prefixesOf(`${stem}/`, 10), order: 'priority' });
  const served = await Promise.all(stems.map(worker));
  expect(served).toEqual(stems.map((stem) => [9, 7, 5, 3, 0].map((priority) => `${stem}/0000/${priority}`)));
});

test.each([0, 10_000])("a worker that waits %d ms gets a task while another prefix's search hangs", async (waitMs) => {
  const { server } = await started();
  await fill(server.queue, namesOf('evil/', 200));
  const queue = await restart(server, { topicBytes: 20_000 });
  const [readActive, hang] = [server.store.readActive.bind(server.store), Promise.withResolvers<void>()];
  server.store.readActive = async (shard, lanes, from, limit) => {
    if (from.startsWith('evil/')) await hang.promise;
    return readActive(shard, lanes, from, limit);
  };
  const onLeased = vi.fn();
  void queue.lease({ topics: ['evil/*', 'good/*'], waitMs }).then(onLeased);
  await server.pass(100);
  await fill(queue, ['good/t']);
  await server.pass(100);
  expect(onLeased.mock.calls).toMatchObject([[[{ topic: 'good/t' }]]]);
  hang.resolve();
});

test('feeds that pause for a waiting call count towards the limit on searches', async () => {
  setKnobs({ waitingFeeds: 8 });
  const { server } = await started();
  const stems = namesOf('t/', 10);
  for (const stem of stems) await fill(server.queue, namesOf(`${stem}/`, 110));
  const queue = await restart(server);
  const topics = stems.map((stem) => `${stem}/*`);
  const ending = new AbortController();
  const waiting = queue.lease({ topics, priorities: [9], waitMs: 10_000, signal: ending.signal });
  await server.pass(1);
  const hang = Promise.withResolvers<number>();
  vi.spyOn(TopicScan.prototype, 'pause').mockReturnValue(hang.promise);
  for (const prefix of topics.slice(0, 8)) await queue.lease({ topics: [prefix] });
  await expect(queue.lease({ topics: topics.slice(8) })).rejects.toMatchObject({ code: 'busy' });
  hang.resolve(0);
  ending.abort();
  await waiting.catch(() => {});
});

test('callers without a key queue a bounded number of searches, and a stop does not run them', async () => {
  setKnobs({ waitingFeeds: 50 });
  const { server } = await started();
  await fill(server.queue, namesOf('parked/', 3));
  const queue = await restart(server);
  const reads = vi.spyOn(server.store, 'readActive');
  const first = queue.lease({ topics: prefixesOf('a/', 200) }).catch(({ code }) => code);
  await expect(queue.lease({ topics: ['b/*'] })).rejects.toMatchObject({ code: 'busy' });
  await queue.stop();
  expect(await first).toBe('shutting-down');
  expect(reads.mock.calls.length).toBeLessThan(20);
});

test("a key's inherited leases leave room for other keys, however many they are", async () => {
  const server = await started();
  await fill(server.queue, ['evil/a', 'good'], 560);
  await server.queue.lease({ topics: ['evil/a'], max: 560, leaseMs: 600 * MINUTE, key: EVIL });
  // The leases now exceed both the limit of tasks and the memory budget.
  const [queue, limit] = [await restart(server), 400];
  await server.pass(1_000);
  await expect(queue.lease({ topics: ['evil/a'], key: { ...EVIL, limit } })).rejects.toMatchObject({ code: 'busy' });
  for (let call = 0; call < 2; call++)
    expect(await queue.lease({ topics: ['good'], key: { ...GOOD, limit } })).toHaveLength(1);
  expect([server.queue.leasedCount(), server.queue.leasedCount(300)]).toEqual([562, 302]);
});

test('the topics in which a key holds leases cannot outgrow the budget by trim marks', async () => {
  const { server, queue } = await started({ topicBytes: 256 * 1024 });
  const [topics, retentionMs] = [namesOf('evil/', 14), 16 * MINUTE];
  await queue.configure('evil/*', { retentionMs });
  await fill(queue, [...topics, 'good']);
  await queue.lease({ topics: ['evil/*'], max: topics.length, leaseMs: 600 * MINUTE, key: EVIL });
  for (let round = 0; round < 16; round++) {
    for (let priority = 0; priority < 10; priority++) await fill(queue, topics, 1, { priority, ttlMs: 1 });
    await server.pass(MINUTE + 1_000);
  }
  expect(queue.status().topicMemory).toBeLessThan(0.8);
  expect(await queue.lease({ topics: ['good'], key: GOOD })).toHaveLength(1);
  await server.pass(2 * retentionMs);
  expect(await server.store.readRange('task', { topic: topics[0]!, tier: 0, id: 0 }, 10)).toEqual([]);
});
