/** The work of a take-over does not depend on the number of topics. */
import { afterEach, expect, test, vi } from 'vitest';
import { CassandraStore } from '../../src/storage/cassandra/store.ts';
import { inCalmCluster } from './world/calm-cluster.ts';
import { setKnobs } from './world/knobs.ts';

afterEach(() => {
  setKnobs();
  vi.restoreAllMocks();
});

test('the first reads of timers share one budget among all shards (Q10)', async () => {
  setKnobs({ serviceBacklog: 64 });
  const reads = vi.spyOn(CassandraStore.prototype, 'readTimers');
  await inCalmCluster({ servers: 1, shards: 32, timeScale: 1_000 }, async () => {});
  const limits = reads.mock.calls.slice(0, 32).map(([_shard, _from, limit]) => limit);
  expect(limits).toEqual(Array(32).fill(2));
});
