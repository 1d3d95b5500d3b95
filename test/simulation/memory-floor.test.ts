/**
 * Q10: finished work leaves nothing behind in any field of a server. The random simulations check only topics, rows and
 * timers.
 */

import { LRUCache } from 'lru-cache';
import { expect, test } from 'vitest';
import { Activity } from '../../src/engine/history/activity.ts';
import { HistoryRecorder } from '../../src/engine/services/history-recorder.ts';
import { countReachable } from '../support/reachable.ts';
import { inCluster } from './story.ts';
import { RETENTION_MS } from './world/deployment.ts';
import { EventLoop } from './world/event-loop.ts';
import { SimulatedConnection } from './world/keyspace/connection.ts';
import { KeyspaceDeployment } from './world/keyspace/deployment.ts';
import { Network } from './world/keyspace/network.ts';
import { SMALLEST_KNOBS, setKnobs } from './world/knobs.ts';
import { ServerProcess } from './world/server-process.ts';
import { type ServerQueue, Servers } from './world/servers.ts';

/** The number of tenants, or of peers, that come and go in one round. */
const VISITORS = 12;
/**
 * The number of rounds. A field leaks if its count rises from each round to the next. With fewer rounds, that could
 * happen by chance: even a bounded count can rise three times in a row.
 */
const ROUNDS = 6;
/**
 * Uses only two shards. Cached feeds keep state for each shard, and with many shards, the ups and downs of that state
 * would look like a leak.
 */
const CLUSTER = { shards: 2, topicBytes: 0, timeScale: 30, budgets: { cacheBytes: 0, spareTopics: 0 } };
/**
 * Classes that the leak check skips. They grow until they reach a fixed limit, which this test is too short to reach.
 */
const BOUNDED = [LRUCache, Activity, HistoryRecorder];
const SIMULATOR = [EventLoop, KeyspaceDeployment, Network, ServerProcess, Servers, SimulatedConnection];

/** Uses most features once, with names that no other tenant has. */
async function visit(queue: ServerQueue, tenant: number): Promise<void> {
  const [prefix, topic, name] = [`${tenant}/*`, `${tenant}/topic`, `schedule-${tenant}`];
  const key = { id: tenant.toString(16).padStart(12, '0'), share: 0.5, limit: 1_000 };
  const request = { topics: [prefix], max: 10, waitMs: 5_000, worker: `worker ${tenant}`, key };
  const lease = () => queue.onBehalfOf!(key).lease(request);
  await queue.setSchedule(name, { topic, pattern: '0 0 1 1 *', payload: null });
  const waiting = lease();
  await queue.enqueue(topic, [
    { payload: 'x'.repeat(1_000), messageId: `id ${tenant}`, ttlMs: 86_400_000 },
    { payload: 'later', delayMs: 86_400_000 },
  ]);
  const [first] = await waiting;
  await queue.settle({ nack: [{ leaseId: first!.leaseId, reason: `reason ${tenant}`, delayMs: 10 }] });
  const { leaseId } = (await lease())[0]!;
  await queue.watchLeases({ leaseIds: [leaseId], waitMs: 10 });
  await queue.settle({ extend: [{ leaseId, leaseMs: 3_600_000 }], progress: [{ leaseId, position: tenant }] });
  await queue.settle({ ack: [{ leaseId, result: 'x'.repeat(1_000) }] });
  await Promise.all([queue.tasks(topic, {}), queue.why(topic), queue.overview({ prefix: `${tenant}/` })]);
  await queue.purge(topic);
  await queue.drained(topic, { timeoutMs: 1_000 });
  await queue.deleteSchedule(name);
}

/** Counts the values that each field of these servers holds, by names such as `RowBuffer.#partitions`. */
const countFields = (queues: readonly ServerQueue[]) =>
  countReachable(queues, (object) => [...BOUNDED, ...SIMULATOR].some((kind) => object instanceof kind));

/** The fields that leak: in each round, they have gained at least one value for every two visiting tenants. */
const growingFields = (rounds: readonly ReadonlyMap<string, number>[]) =>
  [...rounds.at(-1)!.keys()]
    .map((field) => ({ field, counts: rounds.map((counts) => counts.get(field) ?? 0) }))
    .filter(({ counts }) => counts.slice(1).every((count, before) => count - counts[before]! >= VISITORS / 2));

test('no field of a server grows with the tenants that have left', { timeout: 300_000 }, async () => {
  setKnobs(SMALLEST_KNOBS);
  const rounds = await inCluster({ ...CLUSTER, servers: 2 }, async ({ loop, servers }) => {
    await servers.direct((queue) => queue.configure('*', { retentionMs: RETENTION_MS, dedupWindowMs: 1_000 }));
    const counts: ReadonlyMap<string, number>[] = [];
    for (let tenant = 1; tenant <= ROUNDS * VISITORS; tenant++) {
      await servers.direct((queue) => visit(queue, tenant));
      if (tenant % VISITORS > 0) continue;
      await loop.sleep(2 * RETENTION_MS);
      counts.push(countFields(servers.running.map(({ queue }) => queue)));
    }
    return counts;
  });
  expect(growingFields(rounds)).toEqual([]);
});

test('no field of a server grows with the peers that have left', { timeout: 300_000 }, async () => {
  setKnobs(SMALLEST_KNOBS);
  const rounds = await inCluster({ ...CLUSTER, servers: 1 }, async ({ queue, loop, servers }) => {
    const counts: ReadonlyMap<string, number>[] = [];
    for (let visitor = 1; visitor <= ROUNDS * VISITORS; visitor++) {
      await servers.start(1);
      const peer = servers.running[1]!;
      await Promise.all([queue, peer.queue].map((one) => one.lease({ waitMs: 100 })));
      await servers.stop(peer, { isReplaced: false });
      await servers.untilHealthy();
      if (visitor % VISITORS > 0) continue;
      await loop.sleep(2 * RETENTION_MS);
      counts.push(countFields([queue]));
    }
    return counts;
  });
  expect(growingFields(rounds)).toEqual([]);
});
