/**
 * Services skip a topic that loads slowly. These tests check that the topic does not starve, even if the cache evicts
 * it as soon as each load ends.
 */
import { expect, test, vi } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import type { Knobs } from '../../src/core/knobs.ts';
import { Engine } from '../../src/engine/engine.ts';
import { withReserved } from '../../src/engine/state/read-budget.ts';
import { Residents } from '../../src/engine/state/residents.ts';
import { ReadScheduler } from '../../src/storage/cassandra/read-scheduler.ts';
import { TableReader } from '../../src/storage/cassandra/table-reader.ts';
import { ACTIVE, TIMER } from '../../src/storage/cassandra/wide-tables.ts';
import { fill, MINUTE, namesOf, work } from '../engine/support/parking.ts';
import { releaseAll } from '../support/queue.ts';
import { inCluster, ROOMY } from './story.ts';
import type { EventLoop } from './world/event-loop.ts';
import { setKnobs } from './world/knobs.ts';

/**
 * Runs a test on a server whose cache has no room for topics. The topic `slow` has 100 open tasks, and loading it takes
 * one read for each.
 */
function withSlowTopic<T>(
  story: (queue: Queue, loop: EventLoop) => Promise<T>,
  knobs: Partial<Knobs> = {},
): Promise<T> {
  setKnobs({ readAheadTasks: 1, slowLoadMs: 1, admittedTopics: 0, indexPageTopics: 4, ...knobs });
  const budgets = { cacheBytes: 0, spareTopics: 0 };
  return inCluster({ servers: 1, shards: 2, topicBytes: 0, budgets, timeScale: 1_000 }, async ({ queue, loop }) => {
    await fill(queue, ['slow'], 100);
    await releaseAll(queue, await queue.lease({ topics: ['slow'], max: 100 }));
    await loop.sleep(5_000);
    return story(queue, loop);
  });
}

test('a topic with a slow load gets its turn beside other parked topics', async () => {
  const served = await withSlowTopic(async (queue) => {
    await fill(queue, namesOf('other/', 100), 5);
    return work(queue, 300, { waitMs: 1_000 });
  });
  expect(served).toContain('slow');
});

test('the timer reader passes the timer of a topic with a slow load', async () => {
  const { timerLagMs } = await withSlowTopic(async (queue, loop) => {
    await fill(queue, ['slow'], 1, { delayMs: 10_000 });
    // Keeps enqueuing into another topic, because the server evicts topics only after a commit.
    for (const end = loop.now + MINUTE; loop.now < end; await loop.sleep(100)) await fill(queue, ['other']);
    return queue.status();
  });
  expect(timerLagMs).toBe(0);
});

test('a topic stays available if a hand-over of another shard discards its slow load', () =>
  withSlowTopic(async (queue, loop) => {
    const evict = vi.spyOn(Residents.prototype, 'evict');
    await fill(queue, ['other']);
    const residents = evict.mock.contexts[0] as Residents;
    const leasing = queue.lease({ topics: ['slow'] });
    await loop.sleep(15);
    residents.handOver(() => false, 1).next();
    expect(await leasing).toHaveLength(1);
  }));

test('calls that wait for the same slow load resume in steps if the turn of the event loop is long', () =>
  withSlowTopic(async (queue) => {
    const execute = vi.spyOn(Engine.prototype, 'execute');
    await fill(queue, ['other']);
    const { env, steps } = execute.mock.contexts[0] as Engine;
    Object.assign(env, { yieldToEventLoop: () => Promise.resolve() });
    const turn = vi.spyOn(steps, 'turn');
    await Promise.all(Array.from({ length: 50 }, () => queue.topic('slow')));
    expect(turn.mock.calls.filter(([name]) => name === '/slow').length).toBeGreaterThanOrEqual(50);
  }));

/** Runs a story with 30 evicted topics below `evil/` and one below `good/`. Each has `count` open tasks. */
function withOpenTopics<T>(count: number, story: (queue: Queue, loop: EventLoop) => Promise<T>, knobs: Partial<Knobs>) {
  return withSlowTopic(async (queue, loop) => {
    for (const topic of [...namesOf('evil/', 30), 'good/t']) {
      await fill(queue, [topic], count);
      await releaseAll(queue, await queue.lease({ topics: [topic], max: count }));
    }
    await loop.sleep(5_000);
    await fill(queue, ['other']);
    return story(queue, loop);
  }, knobs);
}

/** Makes the reads of open tasks below `evil/` hang. @returns a function that ends the hang */
function hangEvilLoads(): () => void {
  const [read, hang] = [TableReader.prototype.range, Promise.withResolvers<void>()];
  vi.spyOn(TableReader.prototype, 'range').mockImplementation(function (this: TableReader, table, place, ...rest) {
    const hangs = table === 'task' && (place as { topic: string }).topic.startsWith('evil/');
    return (hangs ? hang.promise : Promise.resolve()).then(() => read.call(this, table, place, ...rest));
  });
  return hang.resolve;
}

test("a topic with few open tasks does not hold up other tenants' timers if its read takes long", () =>
  withOpenTopics(
    1,
    async (queue, loop) => {
      for (const topic of [namesOf('evil/', 1)[0]!, 'good/t']) await fill(queue, [topic], 1, { delayMs: 20_000 });
      await loop.sleep(5_000);
      await fill(queue, ['other']);
      const endHang = hangEvilLoads();
      await loop.sleep(20_000);
      expect(queue.status().delayed).toBe(1);
      expect(queue.status().timerLagMs).toBeGreaterThan(0);
      endHang();
      await loop.sleep(5_000);
      expect(queue.status().delayed).toBe(0);
    },
    { slowLoadMs: 250 },
  ));

test("one tenant's pending slow loads are bounded, and another tenant's topic still loads", () =>
  withOpenTopics(
    5,
    async (queue, loop) => {
      const endHang = hangEvilLoads();
      const codes: string[] = [];
      const reads = namesOf('evil/', 30).map((topic) => queue.topic(topic).catch(({ code }) => codes.push(code)));
      await loop.sleep(1_000);
      expect(codes).toEqual(Array(20).fill('store-unavailable'));
      expect((await queue.topic('good/t')).counts.ready).toBe(5);
      endHang();
      await Promise.all(reads);
    },
    { pendingLoadBytes: 10 * 8 * 1024 },
  ));

test("a tenant whose topics cannot even begin to load does not hold up other tenants' timers", () => {
  const budgets = { cacheBytes: 0, spareTopics: 0, isTenantActive: () => true };
  return inCluster(
    { servers: 1, shards: 2, topicBytes: 0, budgets, timeScale: 1_000 },
    async ({ queue, loop, servers }) => {
      const runAt = Math.ceil(servers.clock) + 20_000;
      for (const topic of [...namesOf('evil/', 10), 'good/early']) await queue.enqueue(topic, { payload: 1, runAt });
      await queue.enqueue('good/late', { payload: 1, runAt: runAt + 1_000 });
      await loop.sleep(5_000);
      await fill(queue, ['other']);
      const [run, hang] = [ReadScheduler.prototype.run, Promise.withResolvers<void>()];
      vi.spyOn(ReadScheduler.prototype, 'run').mockImplementation(function (this: ReadScheduler, name, ...rest) {
        return (name.startsWith('evil/') ? hang.promise : Promise.resolve()).then(() => run.call(this, name, ...rest));
      });
      await loop.sleep(18_000);
      expect(queue.status().delayed).toBe(10);
      hang.resolve();
      await loop.sleep(15_000);
      expect(queue.status().delayed).toBe(0);
    },
  );
});

test('a call that waits for memory between a slow load and a read of large rows does not livelock', async () => {
  const execute = vi.spyOn(Engine.prototype, 'execute');
  const knobs = { largeRowBytes: 0, leastReservedBytes: 1, readPoolBytes: 1 };
  const isAnswered = await withSlowTopic(async (queue, loop) => {
    const { loader, commits } = execute.mock.contexts.at(-1) as Engine;
    // Other tenants keep the read budget busy, and their commits trigger evictions.
    const useMemory = async (tenant: string): Promise<never> => {
      for (;;) await withReserved(loader.budget.rows, tenant, 1, () => loop.sleep(20).then(() => commits.join()));
    };
    for (const tenant of namesOf('tenant', 4)) void useMemory(tenant);
    return loop.within(10_000, queue.lease({ topics: ['slow'] }));
  }, knobs);
  expect(isAnswered).toBe(true);
});

test('`endLeases` does not succeed before a new owner has loaded all leases', () => {
  setKnobs({ indexPageTopics: 1 });
  return inCluster({ servers: 1, shards: 2, ...ROOMY }, async ({ queue, loop, servers, cassandra: { slowTables } }) => {
    await fill(queue, namesOf('t/', 200));
    expect(await queue.lease({ max: 200, leaseMs: 10 * MINUTE, worker: 'dead' })).toHaveLength(200);
    await servers.stopAll();
    slowTables.set(TIMER, 1).set(ACTIVE, 1);
    await servers.start(1);
    const next = servers.running[0]!.queue;
    await expect(next.endLeases('dead')).rejects.toMatchObject({ code: 'busy' });
    slowTables.clear();
    await loop.sleep(MINUTE);
    await next.endLeases('dead');
    await loop.sleep(5_000);
    expect((await next.topic('t/*')).counts.leased).toBe(0);
  });
});

test("a call does not wait for another tenant's topics that began to load together with its own", () => {
  const budgets = { cacheBytes: 0, spareTopics: 0, isTenantActive: () => true };
  return inCluster({ servers: 1, shards: 2, topicBytes: 0, budgets }, async ({ queue, loop }) => {
    const [find, hang] = [TableReader.prototype.find, Promise.withResolvers<void>()];
    vi.spyOn(TableReader.prototype, 'find').mockImplementation(function (this: TableReader, table, keys) {
      const hangs = keys.some((key) => 'prefix' in key && String(key.prefix).startsWith('t/evil/'));
      return (hangs ? hang.promise : Promise.resolve()).then(() => find.call(this, table, keys));
    });
    const mixed = queue.enqueueMany(['t/evil/a', 't/good/a'].map((topic) => ({ topic, payload: 1 })));
    await loop.sleep(1);
    const enqueued = queue.enqueue('t/good/a', { payload: 2 }).then(() => 'enqueued');
    expect(await Promise.race([enqueued, loop.sleep(1_000)])).toBe('enqueued');
    hang.resolve();
    await mixed;
  });
});

test('many small calls for new topics queue a bounded number of reads', () => {
  setKnobs({ concurrentReads: 8 });
  return inCluster(
    { servers: 1, shards: 2, topicBytes: 0, budgets: { cacheBytes: 0, spareTopics: 0 } },
    async ({ queue }) => {
      const { run } = ReadScheduler.prototype;
      let [queued, most] = [0, 0];
      vi.spyOn(ReadScheduler.prototype, 'run').mockImplementation(function (this: ReadScheduler, ...args) {
        most = Math.max(most, ++queued);
        return run.apply(this, args).finally(() => queued--);
      });
      await Promise.all(namesOf('t/', 200).map((stem) => queue.enqueue(`${stem}/a/b/c/d`, { payload: 1 })));
      expect(most).toBeLessThan(50);
    },
  );
});
