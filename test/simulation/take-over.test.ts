/** Tests the take-over of shards: the old owner is fenced, the first index reads are bounded, and calls wait. */
import { expect, test, vi } from 'vitest';
import { ShardTable } from '../../src/storage/cassandra/shard-table.ts';
import { CassandraStore } from '../../src/storage/cassandra/store.ts';
import { JOURNAL, SERVER } from '../../src/storage/cassandra/wide-tables.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import { inCluster } from './story.ts';
import { tokenOfRow } from './wide-column/memory-database.ts';
import { DAY_MS } from './world/deployment.ts';
import { SimulatedConnection } from './world/keyspace/connection.ts';
import { setKnobs } from './world/knobs.ts';

test('the first reads of timers share one budget among all shards (Q10)', async () => {
  setKnobs({ serviceBacklog: 64 });
  const reads = vi.spyOn(CassandraStore.prototype, 'readTimers');
  await inCluster({ servers: 1, shards: 32, timeScale: 1_000 }, async () => {});
  const limits = reads.mock.calls.slice(0, 32).map(([_shard, _from, limit]) => limit);
  expect(limits).toEqual(Array(32).fill(2));
});

test('a page of the active index ends after a bounded number of deleted entries', async () => {
  setKnobs({ deletionsPerMarker: 3 });
  const reads = vi.spyOn(CassandraStore.prototype, 'readTimers');
  const page = await inCluster({ servers: 1, shards: 2, timeScale: 1_000 }, async ({ queue, loop }) => {
    await queue.enqueueMany(Array.from({ length: 100 }, (_, index) => ({ topic: `t/${index}`, payload: 1 })));
    await loop.sleep(3_000);
    await queue.purge('t/*');
    await loop.sleep(3_000);
    return (reads.mock.contexts[0] as CassandraStore).readActive(0, [5], '', 5);
  });
  expect(page.next).not.toBeNull();
});

test('calls that wait for a failover store their own bytes, although the caller reuses its buffer', () =>
  inCluster({ servers: 2, shards: 2, timeScale: 1_000 }, async ({ running: [survivor, victim] }) => {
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

test('a fence that never gets an answer does not hold up the next failover', () =>
  inCluster({ servers: 3, shards: 12, timeScale: 1_000, restartMs: 5 }, async ({ loop, servers, data }) => {
    const { writeIf } = SimulatedConnection.prototype;
    let fenced: unknown;
    const spy = vi.spyOn(SimulatedConnection.prototype, 'writeIf');
    spy.mockImplementation(async function (this: SimulatedConnection, mutations) {
      const cells = mutations[0]!.kind === 'put' ? mutations[0]!.cells : {};
      if (cells.open === false) fenced ??= cells.server;
      if (fenced === undefined || cells.server !== fenced) return writeIf.call(this, mutations);
      data.hasQuorum = (token) => token !== tokenOfRow(JOURNAL, cells);
      return { kind: 'unknown', error: new StoreUnavailableError('timed out') };
    });
    for (let kills = 0; kills < 2; kills++) {
      servers.running[0]!.process.exit('kill');
      await loop.sleep(20_000);
    }
    // Only the four shards of the server that was killed first still lack an owner.
    expect(servers.running.reduce((sum, { queue }) => sum + queue.status().shards.owned, 0)).toBe(8);
  }));

test('a server that is fenced during its first poll joins again, without an unhandled rejection', () =>
  inCluster({ servers: 1, shards: 2, timeScale: 1_000 }, async ({ loop, servers }) => {
    const { view } = ShardTable.prototype;
    const spy = vi.spyOn(ShardTable.prototype, 'view');
    await servers.stopAll();
    // The new journal expires during the freeze.
    spy.mockImplementationOnce(function (this: ShardTable) {
      void servers.freezeAll(2 * DAY_MS);
      return loop.sleep(2 * DAY_MS + 1_000).then(() => view.call(this));
    });
    servers.add();
    await loop.sleep(2 * DAY_MS);
    await servers.untilHealthy();
  }));

test('the rows of servers in a crash loop are deleted within minutes (Q10)', () => {
  setKnobs({ formerServers: 3 });
  return inCluster({ servers: 1, shards: 2, timeScale: 1_000 }, async ({ loop, servers, data }) => {
    for (let crashes = 0; crashes < 8; crashes++) {
      servers.running[0]!.process.exit('kill');
      await servers.untilHealthy();
    }
    expect(data.rowsOf(SERVER)).toHaveLength(9);
    await loop.sleep(13 * 60_000);
    expect(data.rowsOf(SERVER).length).toBeLessThanOrEqual(1 + 3);
  });
});
