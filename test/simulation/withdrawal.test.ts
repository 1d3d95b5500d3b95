/**
 * A server stores its address when it joins. It clears the address when it withdraws, that is, gives its shards away
 * because peers cannot reach it. In these tests, the database applies such a write, but reports a time-out.
 */
import { expect, test, vi } from 'vitest';
import { SERVER } from '../../src/storage/cassandra/wide-tables.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import { inCluster } from './story.ts';
import { SimulatedConnection } from './world/keyspace/connection.ts';
import { type LinkFault, Network } from './world/keyspace/network.ts';
import type { Servers } from './world/servers.ts';

/**
 * Runs `story` on two servers. Its `setLinks` breaks or restores the links of the newest server.
 * @returns the number of shards that each server owns afterwards
 */
function sharesAfter(story: (servers: Servers, setLinks: (fault: LinkFault | null) => void) => Promise<void>) {
  const listen = vi.spyOn(Network.prototype, 'listen');
  return inCluster({ servers: 2, shards: 8, timeScale: 1_000 }, async ({ loop, servers, network }) => {
    await story(servers, (fault) => {
      const [newest, ...others] = listen.mock.calls.map(([, process]) => process).toReversed();
      for (const other of others) {
        network.setFault(newest!, other, fault);
        network.setFault(other, newest!, fault);
      }
    });
    await loop.sleep(60_000);
    return servers.running.map(({ queue }) => queue.status().shards.owned);
  });
}

/** Lets the next join or withdrawal time out after it has been applied. */
function timeOutNext(change: 'join' | 'withdrawal'): Promise<void> {
  const { write } = SimulatedConnection.prototype;
  const writes = vi.spyOn(SimulatedConnection.prototype, 'write');
  return new Promise((resolve) => {
    writes.mockImplementation(async function (this: SimulatedConnection, mutations) {
      await write.call(this, mutations);
      const [first] = mutations;
      if (first?.kind !== 'put' || first.table !== SERVER || (first.cells.address === null) === (change === 'join'))
        return;
      writes.mockRestore();
      resolve();
      throw new StoreUnavailableError('timed out');
    });
  });
}

test('a server joins again if its withdrawal times out, and the cut heals meanwhile', async () => {
  const shares = await sharesAfter(async (_, setLinks) => {
    setLinks('refused');
    await timeOutNext('withdrawal');
    setLinks(null);
  });
  expect(shares).toEqual([4, 4]);
});

test('a server withdraws if its join times out, and a cut begins meanwhile', async () => {
  const shares = await sharesAfter(async (servers, setLinks) => {
    servers.add();
    await timeOutNext('join');
    setLinks('refused');
  });
  expect(shares).toEqual([4, 4, 0]);
});
