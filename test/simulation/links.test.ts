/** Tests slow and cut links between servers: which servers then own the shards, and how calls on those links end. */
import { expect, test, vi } from 'vitest';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { inCluster } from './story.ts';
import { tokenOfRow } from './wide-column/memory-database.ts';
import { SimulatedConnection } from './world/keyspace/connection.ts';
import type { LinkFault, Network } from './world/keyspace/network.ts';
import type { Running } from './world/servers.ts';

const cluster = (servers: number) => ({ servers, shards: 6, timeScale: 1_000 });
const sharesOf = (servers: readonly Running[]) => servers.map(({ queue }) => queue.status().shards.owned);

function setLinks(network: Network, one: Running, others: readonly Running[], fault: LinkFault | null): void {
  for (const { process } of others) {
    network.setFault(one.process, process, fault);
    network.setFault(process, one.process, fault);
  }
}

test('an overloaded server keeps its shards, and all servers stay ready', () =>
  inCluster(cluster(3), async ({ loop, running, network }) => {
    setLinks(network, running[0]!, running.slice(1), 'overloaded');
    for (let second = 0; second < 40; second++) {
      await loop.sleep(1_000);
      expect(sharesOf(running)).toEqual([2, 2, 2]);
      for (const { queue } of running) expect(await queue.readiness()).toEqual({ ready: true, reasons: [] });
    }
  }));

test.each([
  { others: 'reach each other', between: null, shares: [0, 3, 3] },
  { others: 'cannot reach each other', between: 'refused' as const, shares: [6, 0, 0] },
])('a server that is cut off has become the only member, and two others that $others return', ({ between, shares }) =>
  inCluster(cluster(3), async ({ loop, running, network, cassandra }) => {
    const others = running.slice(1);
    setLinks(network, running[0]!, others, 'silent');
    for (const { process } of others) cassandra.outages.set(process, 'refused');
    await loop.sleep(20_000);
    expect(sharesOf(running)[0]).toBe(6);
    setLinks(network, others[0]!, others.slice(1), between);
    cassandra.outages.clear();
    await loop.sleep(45_000);
    expect(sharesOf(running)).toEqual(shares);
  }),
);

test.each([1, 2])('after a join by a majority, a later cut of the link to server %i moves shards only once', (index) =>
  inCluster(cluster(3), async ({ loop, running, network, cassandra }) => {
    const [first, ...others] = running;
    setLinks(network, first!, others, 'silent');
    for (const { process } of others) cassandra.outages.set(process, 'refused');
    await loop.sleep(15_000);
    cassandra.outages.clear();
    await loop.sleep(45_000);
    setLinks(network, first!, others, null);
    await loop.sleep(30_000);
    setLinks(network, first!, [running[index]!], 'silent');
    await loop.sleep(35_000);
    for (let second = 0; second < 100; second++, await loop.sleep(1_000))
      expect(sharesOf(running).sort()).toEqual([0, 3, 3]);
  }),
);

test('a server does not join again while it could not accept its shards', () =>
  inCluster(cluster(2), async ({ loop, running, network, cassandra }) => {
    setLinks(network, running[0]!, running.slice(1), 'refused');
    await loop.sleep(20_000);
    cassandra.data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('prefix'), { shard: 0 });
    setLinks(network, running[0]!, running.slice(1), null);
    await loop.sleep(20_000);
    expect(sharesOf(running).sort()).toEqual([0, 6]);
  }));

test('three servers join one after the other, past two members that are cut off', () =>
  inCluster(cluster(5), async ({ loop, running, network, cassandra }) => {
    const majority = running.slice(2);
    for (const member of running.slice(0, 2)) setLinks(network, member, majority, 'silent');
    for (const { process } of majority) cassandra.outages.set(process, 'refused');
    await loop.sleep(15_000);
    for (const { process } of majority) {
      cassandra.outages.delete(process);
      await loop.sleep(3_300);
    }
    await loop.sleep(50_000);
    expect(sharesOf(running)).toEqual([0, 0, 2, 2, 2]);
  }));

test.each([0, 1])('the slow first try of a write through server %i does not overwrite a later write', (index) =>
  inCluster(cluster(2), async ({ loop, running, network }) => {
    const [caller, other] = [running[index]!, running[1 - index]!];
    const replace = (payload: string) => caller.queue.enqueue('t', { payload, messageId: 'm', onDuplicate: 'replace' });
    const { read } = SimulatedConnection.prototype;
    const reads = vi.spyOn(SimulatedConnection.prototype, 'read');
    await caller.queue.enqueue('t', { payload: 'other', messageId: 'other' });
    reads.mockImplementation(async function (this: SimulatedConnection, query) {
      if (query.table.name !== 'message') return read.call(this, query);
      reads.mockRestore();
      for (const fault of ['refused', null] as const) setLinks(network, caller, [other], fault);
      await loop.sleep(1_500);
      return read.call(this, query);
    });
    await replace('old');
    const { id } = await replace('new');
    await loop.sleep(3_000);
    expect(await caller.queue.task('t', id!)).toMatchObject({ payload: 'new' });
  }),
);

test('a forwarded purge ends if its owner withdraws before the caller has noticed the cut', () =>
  inCluster(cluster(5), async ({ loop, running, network }) => {
    const [caller, owner, ...others] = running;
    setLinks(network, owner!, others, 'silent');
    await loop.sleep(4_000);
    setLinks(network, owner!, [caller!], 'silent');
    expect(await loop.within(20_000, Promise.allSettled([caller!.queue.purge('p/*')]))).toBe(true);
  }));
