/**
 * Reads of the active index skip the lanes that a shard has never used. These tests move a topic to such a lane during
 * a slow read.
 */
import { afterEach, expect, test, vi } from 'vitest';
import { ACTIVE } from '../../src/storage/cassandra/wide-tables.ts';
import { inCluster, ROOMY } from './story.ts';
import type { EventLoop } from './world/event-loop.ts';
import { SimulatedConnection } from './world/keyspace/connection.ts';

const SCENARIO = { servers: 1, shards: 2, timeScale: 1_000, ...ROOMY };

afterEach(() => vi.restoreAllMocks());

function delayIndexReads(loop: EventLoop, ms: number): void {
  const { readRange } = SimulatedConnection.prototype;
  vi.spyOn(SimulatedConnection.prototype, 'readRange').mockImplementation(async function (
    this: SimulatedConnection,
    query,
  ) {
    if (query.table === ACTIVE) await loop.sleep(ms);
    return readRange.call(this, query);
  });
}

test('a purge of a prefix cancels a task that falls due meanwhile', () =>
  inCluster(SCENARIO, async ({ queue, loop }) => {
    await queue.enqueue('mail/a', { payload: 1, delayMs: 100 });
    delayIndexReads(loop, 2_000);
    await queue.purge('mail/*');
    expect(await queue.lease()).toEqual([]);
  }));

test('a new owner delivers a task that gets another priority during the warm-up', () =>
  inCluster(SCENARIO, async ({ queue, loop, servers }) => {
    const { id } = await queue.enqueue('mail/a', { payload: 1 });
    await servers.stopAll();
    delayIndexReads(loop, 4_500);
    await servers.start(1);
    await servers.direct((next) => next.reschedule('mail/a', id!, { priority: 9 }));
    await loop.sleep(15_000);
    expect(await servers.direct((next) => next.lease({ waitMs: 20_000 }))).toMatchObject([{ id }]);
  }));
