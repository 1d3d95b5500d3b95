import { expect, onTestFinished, test, vi } from 'vitest';
import { SERVER } from '../../src/storage/cassandra/wide-tables.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import { inCalmCluster } from './world/calm-cluster.ts';
import { SimulatedConnection } from './world/keyspace/connection.ts';
import { type LinkFault, Network } from './world/keyspace/network.ts';

test('a server joins again if its withdrawal is applied but times out, and the cut heals meanwhile', async () => {
  onTestFinished(() => void vi.restoreAllMocks());
  const listen = vi.spyOn(Network.prototype, 'listen');
  const { write } = SimulatedConnection.prototype;
  const owned = await inCalmCluster({ servers: 2, shards: 8, timeScale: 1_000 }, async (loop, servers) => {
    const network = listen.mock.contexts[0] as Network;
    const [a, b] = servers.running.map(({ process }) => process);
    const setLink = (fault: LinkFault | null): void => {
      network.setFault(a!, b!, fault);
      network.setFault(b!, a!, fault);
    };
    setLink('refused');
    await new Promise<void>((resolve) => {
      const writes = vi.spyOn(SimulatedConnection.prototype, 'write');
      writes.mockImplementation(async function (this: SimulatedConnection, mutations) {
        await write.call(this, mutations);
        if (mutations[0]!.table !== SERVER) return;
        writes.mockRestore();
        setLink(null);
        resolve();
        throw new StoreUnavailableError('timed out');
      });
    });
    await loop.sleep(60_000);
    return servers.running.map(({ queue }) => queue.status().shards.owned);
  });
  expect(owned).toEqual([4, 4]);
});
