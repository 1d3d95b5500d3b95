/**
 * A shard plan lists the shards that one server should take or give away. Each server computes its own plan from the
 * same rows, so the plans normally agree. If two servers want the same shard, the conditional write of its row decides.
 */
import type { Server, Shard } from '../storage/cassandra/shard-table.ts';

export interface Plan {
  /** The shards to take, grouped by their former owner. */
  readonly take: readonly (readonly Shard[])[];
  /** The shards to give away, by recipient. */
  readonly give: ReadonlyMap<string, readonly number[]>;
}

/**
 * Plans which shards `self` takes or gives away. Each ownerless shard goes to the server with the fewest shards. Once
 * all shards have an owner, a server with more than an even share gives some away.
 * @param alive the live servers, including this one
 * @param mayGive whether this server can give a shard away now
 */
export function plan(
  self: string,
  shards: readonly Shard[],
  alive: readonly Server[],
  mayGive = (_shard: number) => true,
): Plan {
  const names = new Set(alive.map(({ name }) => name));
  const owners = eligibleOwners(alive, shards);
  const free = shards.filter(({ owner }) => owner === null || !names.has(owner));
  const counts = new Map(owners.map((name) => [name, 0]));
  for (const { owner } of shards) if (counts.has(owner!)) counts.set(owner!, counts.get(owner!)! + 1);
  const leastLoaded = () => [...counts].reduce((a, b) => (b[1] < a[1] ? b : a));
  const mostLoaded = () => [...counts].reduce((a, b) => (b[1] > a[1] ? b : a));
  // Failover comes first: while some shards have no live owner, a server takes its part of those, and gives none away.
  // Only a server that may not own shards, such as a cut-off one, still gives its shards away.
  if (free.length > 0 && owners.includes(self)) {
    const mine: Shard[] = [];
    for (const shard of free) {
      const [taker, least] = leastLoaded();
      counts.set(taker, least + 1);
      if (taker === self) mine.push(shard);
    }
    const formerOwners = [...new Set(mine.map(({ owner }) => owner))];
    return { take: formerOwners.map((former) => mine.filter(({ owner }) => owner === former)), give: new Map() };
  }
  const give = new Map<string, number[]>();
  // The loop gives shards away from the end of this list, so shard 0 goes last. Moving shard 0 costs the most, because
  // it also holds the schedules, the API keys and the settings of prefixes.
  const own = shards.filter(({ owner }) => owner === self);
  // Simulates the moves of all servers, one shard at a time, but records only this server's moves in `give`. Example: A
  // and B have 16 shards each, and C joins. Planning alone, each would give C 8 shards instead of about 5.
  while (own.length > 0) {
    // If this server may not own shards, it is missing from `counts`. It then gets an infinite load, so that it gives
    // all its shards away.
    const [giver, most] = counts.has(self) ? mostLoaded() : [self, Number.POSITIVE_INFINITY];
    const [recipient, least] = leastLoaded();
    if (most <= least + 1) break;
    if (giver === self) {
      const { shard } = own.pop()!;
      if (!mayGive(shard)) continue;
      give.set(recipient, [...(give.get(recipient) ?? []), shard]);
    }
    if (counts.has(giver)) counts.set(giver, most - 1);
    counts.set(recipient, least + 1);
  }
  return { take: [], give };
}

/** The servers that may own shards: those with an address. If none has an address, a single server owns all shards. */
function eligibleOwners(alive: readonly Server[], shards: readonly Shard[]): readonly string[] {
  const inOrder = [...alive].sort((a, b) => (a.name < b.name ? -1 : 1));
  const reachable = inOrder.filter(({ address }) => address !== null);
  if (reachable.length > 0) return reachable.map(({ name }) => name);
  const one = inOrder.find(({ name }) => shards.some(({ owner }) => owner === name)) ?? inOrder[0];
  return one === undefined ? [] : [one.name];
}
