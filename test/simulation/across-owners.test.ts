/** A call that spans three owners behaves as on one server, also during a failover. */
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { shardOf } from '../../src/core/message-keys.ts';
import { EventWaits } from '../../src/engine/scheduling/event-waits.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { inCalmCluster } from './world/calm-cluster.ts';
import { FAILOVER_MS } from './world/servers.ts';

const SHARDS = 6;
const CLUSTER = {
  ...{ servers: 3, shards: SHARDS, timeScale: 1_000, restartMs: 60_000, topicBytes: 2 ** 30 },
  budgets: { cacheBytes: 2 ** 26, spareTopics: 1_000 },
};

/** One topic of each server. */
const topicsOf = async (queue: Queue, prefix = 'p/'): Promise<readonly string[]> =>
  (await queue.servers()).map(
    ({ shards }) => namesOf(prefix, 200).find((name) => shards.includes(shardOf(name, SHARDS)))!,
  );

async function failAll(queue: Queue): Promise<void> {
  const tasks = await queue.lease({ max: 100 });
  await queue.settle({ nack: tasks.map(({ leaseId }) => ({ leaseId, dead: true, reason: 'r' })) });
}

describe.each([1, 2])('while server %d fails over', (victim) => {
  /** Runs `check` right after the kill. Each server had a topic with ten dead letters. */
  const afterKill = (
    check: (queue: Queue, topics: readonly string[], sleep: (ms: number) => Promise<void>) => Promise<void>,
  ) =>
    inCalmCluster(CLUSTER, async (loop, { running }) => {
      const { queue } = running[0]!;
      const topics = await topicsOf(queue);
      await fill(queue, topics, 10);
      await failAll(queue);
      running[victim]!.process.exit('kill');
      await loop.sleep(100);
      await check(queue, topics, (ms) => loop.sleep(ms));
    });

  test('a discard keeps to its counts', () =>
    afterKill(async (queue, names) => {
      const topics = names.map((topic) => ({ topic, count: 2 }));
      expect(await queue.discardDeadLetters({ reason: 'r', topics })).toEqual({ discarded: 6 });
    }));

  test('a redrive takes each dead letter once', () =>
    afterKill(async (queue, _, sleep) => {
      const [result] = await Promise.all([queue.redrive('p/*'), sleep(300).then(() => failAll(queue))]);
      expect(result.redriven).toBe(30);
    }));

  test('a purge visits each healthy topic once', () =>
    afterKill(async (queue, topics, sleep) => {
      await Promise.all([queue.purge('p/*', { forget: true }), sleep(300).then(() => fill(queue, topics))]);
      const { ready, dead } = (await queue.topic('p/*')).counts;
      expect({ hasSpared: ready >= 2, dead }).toEqual({ hasSpared: true, dead: 0 });
    }));

  test('a wait for a drain ends in time, and leaves no long poll behind', () =>
    inCalmCluster(CLUSTER, async (loop, { running }) => {
      const { queue } = running[0]!;
      await fill(queue, await topicsOf(queue));
      const until = vi.spyOn(EventWaits.prototype, 'until');
      onTestFinished(() => until.mockRestore());
      const [startedAt, waiting] = [loop.now, queue.drained('p/*', { timeoutMs: 40_000 })];
      await loop.sleep(20_000);
      running[victim]!.process.exit('kill');
      await loop.sleep(FAILOVER_MS);
      // The wait in the killed process never ends.
      expect(until.mock.settledResults.filter(({ type }) => type === 'incomplete').length).toBeLessThanOrEqual(3);
      expect(await waiting).toBe(false);
      expect(loop.now - startedAt).toBeLessThan(41_000);
    }));
});

test('Q8: leases by priority go round the owners', () =>
  inCalmCluster(CLUSTER, async (_, { running }) => {
    const { queue } = running[0]!;
    const topics = await topicsOf(queue);
    await fill(queue, topics, 10);
    const served: string[] = [];
    for (const _ of topics) served.push((await queue.lease({ order: 'priority' }))[0]!.topic);
    expect(served.sort()).toEqual(topics.toSorted());
  }));

test('a limited urgent topic does not hide the lower priorities of its owner', () =>
  inCalmCluster(CLUSTER, async (_, { running }) => {
    const { queue } = running[0]!;
    const [[urgent], [middle, low]] = [await topicsOf(queue, 'urgent/'), await topicsOf(queue)];
    await queue.configure(urgent!, { maxInFlight: 1 });
    for (const [topic, priority] of [
      [urgent!, 9],
      [middle!, 4],
      [low!, 0],
    ] as const)
      await queue.enqueue(topic, Array(5).fill({ payload: 1, priority }));
    expect((await queue.lease({ order: 'priority', max: 3 })).map(({ priority }) => priority)).toEqual([9, 4, 4]);
  }));
