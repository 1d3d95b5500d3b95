/** The reads of the indexes with which a take-over begins are bounded. */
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

test('a page of the active index ends after a bounded number of deleted entries', async () => {
  setKnobs({ deletionsPerMarker: 3 });
  const reads = vi.spyOn(CassandraStore.prototype, 'readTimers');
  const page = await inCalmCluster({ servers: 1, shards: 2, timeScale: 1_000 }, async (loop, { running }) => {
    const { queue } = running[0]!;
    await queue.enqueueMany(Array.from({ length: 100 }, (_, index) => ({ topic: `t/${index}`, payload: 1 })));
    await loop.sleep(3_000);
    await queue.purge('t/*');
    await loop.sleep(3_000);
    return (reads.mock.contexts[0] as CassandraStore).readActive(0, [5], '', 5);
  });
  expect(page.next).not.toBeNull();
});

test('calls that wait for a failover store their own bytes, although the caller reuses its buffer', () =>
  inCalmCluster({ servers: 2, shards: 2, timeScale: 1_000 }, async (_loop, { running: [survivor, victim] }) => {
    const [{ queue }, buffer] = [survivor!, new Uint8Array(1)];
    // These two topics have different owners.
    const tasks = await Promise.all(
      ['a', 'b'].map((topic) => queue.enqueue(topic, { payload: 0 }).then(() => queue.lease({ topics: [topic] }))),
    );
    victim!.process.exit('kill');
    const calls = tasks
      .flat()
      .flatMap(({ topic, leaseId }) => [
        queue.enqueue(topic, { payload: buffer.fill(1) }),
        queue.enqueue(topic, [{ payload: buffer.fill(2) }]),
        queue.enqueueMany([{ topic, payload: buffer.fill(3) }]),
        queue.settle({ release: [{ leaseId, payload: buffer.fill(4) }] }),
      ]);
    buffer.fill(0);
    await Promise.all(calls);
    for (const topic of ['a', 'b']) {
      const { tasks } = await queue.tasks(topic);
      expect(tasks.map(({ payload }) => (payload as Uint8Array)[0]).sort()).toEqual([1, 2, 3, 4]);
    }
  }));
