import { describe, expect, test, vi } from 'vitest';
import { FeedCache } from '../../src/engine/parking/feed-cache.ts';
import { CassandraStore } from '../../src/storage/cassandra/store.ts';
import { ACTIVE } from '../../src/storage/cassandra/wide-tables.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { ackAll } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { inCluster, ROOMY } from './story.ts';
import { tokenOfRow } from './wide-column/memory-database.ts';
import { setKnobs } from './world/knobs.ts';

const tasksIn = (prefix: string, count: number, priority: number) =>
  Array.from({ length: count }, (_, index) => ({ topic: `${prefix}${index}`, payload: 1, priority }));

test("`order: 'priority'` finds a parked topic behind several pages of stale index entries, on any server", async () => {
  setKnobs({ indexPageTopics: 2, deletionsPerMarker: 1, prioritySteps: 20, searchSteps: 2 });
  const budgets = { cacheBytes: 0, spareTopics: 0 };
  const [task] = await inCluster({ servers: 2, shards: 2, topicBytes: 0, budgets }, async ({ loop, servers }) => {
    await servers.direct((queue) => queue.enqueueMany(tasksIn('a/', 20, 9)));
    await loop.sleep(10_000);
    await servers.direct((queue) => queue.purge('a/*'));
    await loop.sleep(10_000);
    await servers.direct((queue) => queue.enqueueMany([...tasksIn('b/', 1, 9), ...tasksIn('c/', 4, 0)]));
    await loop.sleep(10_000);
    return servers.direct((queue) => queue.lease({ order: 'priority' }));
  });
  expect(task?.topic).toBe('b/0');
});

test("`order: 'priority'` does not wait while the shards skip topics that are held back", async () => {
  setKnobs({ indexPageTopics: 4, admittedTopics: 2 });
  const reads = vi.spyOn(CassandraStore.prototype, 'readActive');
  await inCluster({ servers: 1, shards: 2, topicBytes: 0, timeScale: 1_000 }, async ({ queue, loop }) => {
    const lease = (max: number) => queue.lease({ order: 'priority', max, waitMs: 10_000, leaseMs: 600_000 });
    await queue.enqueueMany(tasksIn('a/', 20, 9));
    await lease(1);
    await loop.sleep(15_000);
    await queue.configure('b/*', { blockedUntil: 4e12 });
    await queue.enqueueMany([...tasksIn('b/', 400, 9), ...tasksIn('c/', 1, 0)]);
    reads.mockClear();
    while (!(await lease(10)).some(({ topic }) => topic === 'c/0'));
    expect(reads.mock.calls.length).toBeLessThan(100);
  });
});

test("`order: 'priority'` does not block a server while the index of one priority is silent", () => {
  const cluster = { servers: 2, shards: 2, topicBytes: 0, budgets: { cacheBytes: 0, spareTopics: 0 } };
  return inCluster(cluster, async ({ queue, loop, cassandra }) => {
    await queue.enqueueMany([...tasksIn('a/', 8, 9), ...tasksIn('b/', 8, 5)]);
    await loop.sleep(10_000);
    cassandra.noQuorum = 'silent';
    cassandra.data.hasQuorum = (token) => [0, 1].every((shard) => token !== tokenOfRow(ACTIVE, { shard, lane: 9 }));
    // Opens the circuit breakers, so that later reads fail at once.
    await queue.lease({ order: 'priority', topics: ['a/*'] }).catch(() => {});
    await loop.sleep(10_000);
    expect(await queue.lease({ order: 'priority', topics: ['b/*'], waitMs: 1_000 })).toHaveLength(1);
  });
});

const DECLINED = [
  ['are too large for one answer', { payload: 'x'.repeat(1_000_000) }, 0],
  ['must not be prefetched', { maxAttempts: 1 }, 9],
] as const;

describe.each([1, 2])('with %d servers', (count) => {
  test.each(DECLINED)("`order: 'priority'` lets no task overtake urgent ones that %s", (_, urgent, ahead) =>
    inCluster({ servers: count, shards: 2, ...ROOMY }, async ({ queue, loop }) => {
      await queue.enqueue('a/0', Array(6).fill({ payload: 1, priority: 9, ...urgent }));
      await queue.enqueueMany(tasksIn('a/', 6, 0));
      await loop.sleep(1_000);
      const leased = await queue.lease({ order: 'priority', max: 10, ahead });
      expect(new Set(leased.map(({ priority }) => priority))).toEqual(new Set([9]));
      if (ahead > 0) expect(await queue.lease({ order: 'priority', max: 10, ahead: 10 })).toEqual([]);
    }),
  );
});

test("`order: 'priority'` takes no low priority of a topic whose limit opens during the call", () =>
  inCluster({ servers: 2, shards: 2, ...ROOMY }, async ({ queue, loop, running }) => {
    const [limited, ...others] = namesOf('a/', 6) as [string, ...string[]];
    await queue.configure(limited, { minIntervalMs: 20 });
    await fill(queue, [limited], 300, { priority: 9 });
    await fill(queue, [limited, ...others], 300, { priority: 0 });
    const priorities: number[] = [];
    const work = async (index: number): Promise<void> => {
      const { queue } = running[index % running.length]!;
      while (priorities.length < 50) {
        const tasks = await queue.lease({ order: 'priority', waitMs: 1_000 });
        for (const { topic, priority } of tasks) if (topic === limited) priorities.push(priority);
        await loop.sleep(10 + index);
        await ackAll(queue, tasks);
      }
    };
    await Promise.all(times(8, work));
    expect(new Set(priorities)).toEqual(new Set([9]));
  }));

test("`order: 'priority'` bounds the searches of one key on each server", async () => {
  setKnobs({ selections: 50 });
  const budgets = { cacheBytes: 0, spareTopics: 0 };
  await inCluster({ servers: 2, shards: 2, topicBytes: 0, budgets }, async ({ queue, loop }) => {
    for (let tier = 0; tier < 10; tier++) await queue.enqueueMany(tasksIn(`a/${tier}/`, 4, tier));
    await loop.sleep(5_000);
    const searches = vi.spyOn(FeedCache.prototype, 'run');
    const key = { id: '0123456789ab', share: 0.5, limit: 100 };
    const calls = times(30, (call) =>
      queue
        .lease({ topics: times(5, (index) => `b/${call}-${index}/*`), order: 'priority', key })
        .catch(({ code }) => code),
    );
    expect(await Promise.all(calls)).toContain('busy');
    expect(new Set(searches.mock.calls.map(([feed]) => feed.prefix)).size).toBeLessThan(50);
  });
});
