import { expect, onTestFinished, test, vi } from 'vitest';
import { ShardTable } from '../../src/storage/cassandra/shard-table.ts';
import { JOURNAL } from '../../src/storage/cassandra/wide-tables.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import { tokenOfRow } from './wide-column/memory-database.ts';
import { inCalmCluster } from './world/calm-cluster.ts';
import { DAY_MS } from './world/deployment.ts';
import { SimulatedConnection } from './world/keyspace/connection.ts';

test('a fence that never gets an answer does not hold up the next failover', () =>
  inCalmCluster(
    { servers: 3, shards: 12, timeScale: 1_000, restartMs: 5 },
    async (loop, servers, { cassandra: { data } }) => {
      const { writeIf } = SimulatedConnection.prototype;
      let fenced: unknown;
      const spy = vi.spyOn(SimulatedConnection.prototype, 'writeIf').mockImplementation(async function (
        this: SimulatedConnection,
        mutations,
      ) {
        const cells = mutations[0]!.kind === 'put' ? mutations[0]!.cells : {};
        if (cells.open === false) fenced ??= cells.server;
        if (fenced === undefined || cells.server !== fenced) return writeIf.call(this, mutations);
        data.hasQuorum = (token) => token !== tokenOfRow(JOURNAL, cells);
        return { kind: 'unknown', error: new StoreUnavailableError('timed out') };
      });
      onTestFinished(() => spy.mockRestore());
      for (let kills = 0; kills < 2; kills++) {
        servers.running[0]!.process.exit('kill');
        await loop.sleep(20_000);
      }
      // Only the four shards of the first server lack an owner.
      expect(servers.running.reduce((sum, { queue }) => sum + queue.status().shards.owned, 0)).toBe(8);
    },
  ));

test('a server that is fenced during its first poll joins again, without an unhandled rejection', () =>
  inCalmCluster({ servers: 1, shards: 2, timeScale: 1_000 }, async (loop, servers) => {
    const { view } = ShardTable.prototype;
    const spy = vi.spyOn(ShardTable.prototype, 'view');
    onTestFinished(() => spy.mockRestore());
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
