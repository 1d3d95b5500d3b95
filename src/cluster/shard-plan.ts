/**
 * Decides which server should hold which shard. Each server does this for itself, from the same rows, and normally all come
 * to the same result. If two servers want the same shard, the first one gets it, because the write of its row is conditional.
 */
import type { Server, Shard } from '../storage/cassandra/shard-table.ts';

export interface Plan {
  /** Shards to take, by their former owners. */
  readonly take: readonly (readonly Shard[])[];
  /** Shards to give away, by the heir. */
  readonly give: ReadonlyMap<string, readonly number[]>;
}

/**
 * Shards of dead servers are dealt out in turn. Once all have a owner, a server with more than an even share gives the rest
 * to those with the least.
 * @param alive all servers that are alive, this one included
 */
export function plan(self: string, shards: readonly Shard[], alive: readonly Server[]): Plan {
  const names = new Set(alive.map(({ name }) => name));
  const owners = ownersAmong(alive, shards);
  const free = shards.filter(({ owner }) => owner === null || !names.has(owner));
  if (free.length > 0) {
    const mine = free.filter((_, index) => owners[index % owners.length] === self);
    const formerOwners = [...new Set(mine.map(({ owner }) => owner))];
    return { take: formerOwners.map((former) => mine.filter(({ owner }) => owner === former)), give: new Map() };
  }
  const counts = new Map(owners.map((name) => [name, 0]));
  for (const { owner } of shards) if (counts.has(owner!)) counts.set(owner!, counts.get(owner!)! + 1);
  const give = new Map<string, number[]>();
  for (const { shard, owner } of shards) {
    if (owner !== self) continue;
    const [heir, least] = [...counts].reduce((a, b) => (b[1] < a[1] ? b : a));
    // A server that others cannot reach gives all away.
    const own = counts.get(self) ?? Number.POSITIVE_INFINITY;
    if (own <= least + 1) break;
    if (counts.has(self)) counts.set(self, own - 1);
    counts.set(heir, least + 1);
    give.set(heir, [...(give.get(heir) ?? []), shard]);
  }
  return { take: [], give };
}

/** Others must be able to reach a owner. If no server can be reached, one serves itself. */
function ownersAmong(alive: readonly Server[], shards: readonly Shard[]): readonly string[] {
  const inOrder = [...alive].sort((a, b) => (a.name < b.name ? -1 : 1));
  const reachable = inOrder.filter(({ address }) => address !== null);
  if (reachable.length > 0) return reachable.map(({ name }) => name);
  const one = inOrder.find(({ name }) => shards.some(({ owner }) => owner === name)) ?? inOrder[0];
  return one === undefined ? [] : [one.name];
}
