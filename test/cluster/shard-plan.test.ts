import { describe, expect, it } from 'vitest';
import { plan } from '../../src/cluster/shard-plan.ts';
import type { Server, Shard } from '../../src/storage/cassandra/shard-table.ts';

const server = (name: string, address: string | null = `http://${name}`): Server => ({
  ...{ name, address },
  ...{ candidate: null, secret: 'secret', revision: 1 },
});
const held = (...owners: readonly (string | null)[]): readonly Shard[] =>
  owners.map((owner, shard) => ({ shard, owner, since: 1 }));

/** Applies the plans of all servers repeatedly. @returns the final owners */
function settle(shards: readonly Shard[], alive: readonly Server[]): readonly (string | null)[] {
  const owners = shards.map(({ owner }) => owner);
  for (let round = 0; round < 10; round++) {
    const seen = held(...owners);
    for (const { name } of alive) {
      const { take, give } = plan(name, seen, alive);
      for (const { shard } of take.flat()) owners[shard] = name;
      for (const [recipient, given] of give) for (const shard of given) owners[shard] = recipient;
    }
  }
  return owners;
}
const countsOf = (owners: readonly (string | null)[]) =>
  Object.fromEntries([...new Set(owners)].map((name) => [name, owners.filter((owner) => owner === name).length]));

describe('shard plans', () => {
  it('assign shards that have no live owner', () => {
    const { take, give } = plan('a', held(null, 'dead', null, 'b'), [server('a'), server('b')]);
    expect(take.map((shards) => shards.map(({ shard }) => shard))).toEqual([[0], [1]]);
    expect(give.size).toBe(0);
  });

  it('leave a slower server its part of a failover', () => {
    const [shards, alive] = [held('a', 'a', 'a', 'b', 'dead', 'dead'), [server('a'), server('b')]];
    expect(plan('a', shards, alive).take).toEqual([]);
    expect(plan('b', shards, alive).take.flat()).toHaveLength(2);
  });

  it('reach even shares, and then move nothing', () => {
    const servers = ['a', 'b', 'c'].map((name) => server(name));
    const owners = settle(held(...Array<null>(32).fill(null)), servers);
    expect(Object.values(countsOf(owners)).sort()).toEqual([10, 11, 11]);
    expect(settle(held(...owners), servers)).toEqual(owners);
    const four = settle(held(...owners), [...servers, server('d')]);
    expect(countsOf(four)).toEqual({ a: 8, b: 8, c: 8, d: 8 });
  });

  it('give a new server only its share, also if all plan at once', () => {
    const alive = [...'abcdefghi'].map((name) => server(name));
    const shards = held(...Array.from({ length: 32 }, (_, shard) => alive[shard % 8]!.name));
    expect(alive.flatMap(({ name }) => plan(name, shards, alive).give.get('i') ?? [])).toHaveLength(3);
  });

  it('leave shard 0 with its owner when servers join', () => {
    const servers = ['a', 'b', 'c'].map((name) => server(name));
    expect(settle(held('c', 'c', 'c'), servers)[0]).toBe('c');
  });

  it('let a server that has withdrawn give its shards away during a failover', () => {
    expect(plan('a', held('a', 'dead'), [server('a', null), server('b')]).give).toEqual(new Map([['b', [0]]]));
  });

  it('give no shard to a server without an address, unless no server has one', () => {
    expect(settle(held('a', 'a', 'a'), [server('a', null), server('b')])).toEqual(['b', 'b', 'b']);
    expect(settle(held(null, null), [server('a', null), server('b', null)])).toEqual(['a', 'a']);
    expect(settle(held('b', 'b'), [server('a', null), server('b', null)])).toEqual(['b', 'b']);
  });
});
