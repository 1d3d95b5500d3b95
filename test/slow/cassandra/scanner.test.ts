import { describe, expect, it, vi } from 'vitest';
import { IndexTables } from '../../../src/storage/cassandra/index-tables.ts';
import { recoversIndexAndCursor, recoversTimersAndWakeUps, scanningQueue } from '../../engine/scanner/recovery.ts';
import { database, newKeyspace, openStore } from './support/keyspace.ts';

describe.skipIf(database === null)('the completion scanner on Cassandra', () => {
  it('recovers lost timers and wake-ups, also of topics that another server owns', async () => {
    const address = newKeyspace();
    const servers = [await scanningQueue(address), await scanningQueue(address)];
    const ownedShards = () => servers.map((server) => server.status().shards.owned);
    await vi.waitFor(() => expect(ownedShards()).toEqual([16, 16]), { timeout: 60_000 });
    await recoversTimersAndWakeUps(servers[0]!, 4);
    expect(servers.every((server) => server.status().repairs > 0)).toBe(true);
  });

  it('restores an index entry, and moves a stuck cursor', async () => {
    const address = newKeyspace();
    await recoversIndexAndCursor({
      address,
      open: () => openStore(address),
      async loseIndexEntry(topic, enqueue) {
        const { write } = IndexTables.prototype;
        IndexTables.prototype.write = async function (pointer) {
          if (pointer.cells.topic !== topic) await write.call(this, pointer);
        };
        await enqueue().finally(() => Object.assign(IndexTables.prototype, { write }));
      },
    });
  });
});
