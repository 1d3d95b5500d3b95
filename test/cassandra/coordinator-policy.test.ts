import type { Client, ExecutionOptions, Host, HostMap } from 'cassandra-driver';
import { describe, expect, it } from 'vitest';
import { RingOrderPolicy } from '../../src/storage/cassandra/cql/coordinator-policy.ts';

const host = (address: string, datacenter = 'dc1'): Host => ({ address, datacenter }) as unknown as Host;
const HOSTS = ['c', 'a', 'e', 'b', 'd'].map((address) => host(address, address === 'e' ? 'dc2' : 'dc1'));
const named = (address: string): Host => HOSTS.find((one) => one.address === address)!;
/** The replicas of the test's partition, in token order. */
const REPLICAS = ['d', 'e', 'b'].map(named);

async function policyOf(dc: string | null, consistency: 'local' | 'global', hosts = HOSTS) {
  const clock = { ms: 0 };
  const policy = new RingOrderPolicy(dc, consistency, () => clock.ms);
  const client = { getReplicas: (keyspace: string) => (keyspace === 'q' ? REPLICAS : null) };
  await new Promise<void>((resolve, reject) => {
    const map = { values: () => Object.freeze([...hosts]) } as unknown as HostMap;
    policy.init(client as unknown as Client, map, (error) => (error ? reject(error) : resolve()));
  });
  const order = (keyspace = 'q') => policy.plan(keyspace, Buffer.from('key')).map(({ address }) => address);
  return { policy, order, clock };
}

describe('the query plan', () => {
  it('always begins with the replicas in token order', async () => {
    const { order, policy } = await policyOf('dc1', 'local');
    for (let i = 0; i < 20; i++) expect(order()).toEqual(['d', 'b', 'a', 'c']);
    let first: string | undefined;
    const options = { getKeyspace: () => 'q', getRoutingKey: () => Buffer.from('key') } as unknown as ExecutionOptions;
    policy.newQueryPlan('other', options, (_, hosts) => {
      first = hosts.next().value?.address;
    });
    expect(first).toBe('d');
  });

  it('includes remote replicas with global consistency', async () => {
    const { order, policy } = await policyOf('dc1', 'global');
    expect(order()).toEqual(['d', 'e', 'b', 'a', 'c']);
    expect(policy.getDistance(named('e'))).not.toBe(policy.getDistance(named('a')));
  });

  it('is stable without a partition key or a token map', async () => {
    const { order, policy } = await policyOf('dc1', 'local');
    expect(order('unknown')).toEqual(['a', 'b', 'c', 'd']);
    expect(policy.plan('q', null).map(({ address }) => address)).toEqual(['a', 'b', 'c', 'd']);
  });

  it('puts a node last for a while after a time-out', async () => {
    const { order, policy, clock } = await policyOf('dc1', 'local');
    policy.suspect('d');
    expect(order()).toEqual(['b', 'a', 'c', 'd']);
    clock.ms = 9_999;
    expect(order()).toEqual(['b', 'a', 'c', 'd']);
    clock.ms = 10_000;
    expect(order()).toEqual(['d', 'b', 'a', 'c']);
  });

  it('uses the only datacenter, and refuses to choose among several', async () => {
    const { policy } = await policyOf(null, 'local', [host('a'), host('b')]);
    expect(policy.dc).toBe('dc1');
    await expect(policyOf(null, 'local')).rejects.toThrow(/several datacenters. Add dc=dc1 or dc2/);
    await expect(policyOf('dc3', 'local')).rejects.toThrow(/"dc3" is not one of the datacenters/);
  });
});
