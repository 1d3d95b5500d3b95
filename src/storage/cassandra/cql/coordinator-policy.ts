/**
 * The coordinator policy chooses the node that receives a statement. All servers choose the same node for a partition:
 * its first live replica in token order. The driver's own policy begins at a random replica.
 *
 * With several coordinators for one partition, Paxos ballots collide. In a test with four writers on three nodes, 13 %
 * of the conditional writes timed out. With one coordinator, none of 3,700 did.
 *
 * The policy affects only speed. Paxos stays correct if servers choose different coordinators.
 */
import cassandra, { type Client, type ExecutionOptions, type Host, type HostMap } from 'cassandra-driver';
import { invalid, refused } from '../../../core/errors.ts';

/** The driver's types require an error argument, even after success. */
const NO_ERROR = null as unknown as Error;

/** After a time-out, a node comes last in each query plan for this time. */
const SUSPECT_MS = 10_000;

export class RingOrderPolicy extends cassandra.policies.loadBalancing.LoadBalancingPolicy {
  readonly #consistency: 'local' | 'global';
  readonly #monotonic: () => number;
  /** For each node that has timed out, by its address: the time until which it comes last in query plans. */
  readonly #suspects = new Map<string, number>();
  #dc: string | null;
  #client: Client | null = null;
  #hosts: HostMap | null = null;

  /**
   * @param dc this server's datacenter. Null: the cluster's only datacenter
   * @param consistency `local` ignores other datacenters. `global` also uses their nodes as coordinators
   * @param monotonic a clock that never goes back, in milliseconds
   */
  constructor(dc: string | null, consistency: 'local' | 'global', monotonic: () => number = () => performance.now()) {
    super();
    this.#dc = dc;
    this.#consistency = consistency;
    this.#monotonic = monotonic;
  }

  /** This server's datacenter. Null: the address names none, and the client has not connected yet. */
  get dc(): string | null {
    return this.#dc;
  }

  override init(client: Client, hosts: HostMap, callback: (error: Error) => void): void {
    this.#client = client;
    this.#hosts = hosts;
    const found = datacentersOf(hosts);
    if (this.#dc === null && found.length === 1) this.#dc = found[0]!;
    const choice = `dc=${found.join(' or ')}`;
    if (this.#dc === null) callback(refused('dc', `the cluster has several datacenters. Add ${choice} to the address`));
    else if (found.includes(this.#dc)) callback(NO_ERROR);
    else callback(invalid('dc', this.#dc, 'one of the datacenters that are there', choice));
  }

  override getDistance(host: Host): cassandra.types.distance {
    const { distance } = cassandra.types;
    if (!this.#isUsed(host)) return distance.ignored;
    return this.#isLocal(host) ? distance.local : distance.remote;
  }

  /** Moves a node to the end of all plans. The driver itself can take minutes to notice a paused or isolated node. */
  suspect(address: string): void {
    this.#suspects.set(address, this.#monotonic() + SUSPECT_MS);
  }

  override newQueryPlan(
    keyspace: string,
    options: ExecutionOptions | null,
    callback: (error: Error, iterator: Iterator<Host>) => void,
  ): void {
    const plan = this.plan(options?.getKeyspace() ?? keyspace, options?.getRoutingKey() ?? null);
    callback(NO_ERROR, plan[Symbol.iterator]());
  }

  readonly #isLocal = (host: Host): boolean => host.datacenter === this.#dc;
  readonly #isUsed = (host: Host): boolean => this.#consistency === 'global' || this.#isLocal(host);

  /** The nodes to try for a statement, in order. */
  plan(keyspace: string, routingKey: Buffer | Buffer[] | null): readonly Host[] {
    const replicas = routingKey === null ? [] : this.#replicas(keyspace, routingKey as Buffer);
    const others = this.#sorted().filter((host) => !replicas.includes(host));
    const all = [...replicas.filter(this.#isUsed), ...others.filter(this.#isUsed)];
    if (this.#suspects.size === 0) return all;
    const now = this.#monotonic();
    for (const [address, until] of this.#suspects) if (until <= now) this.#suspects.delete(address);
    const suspected = (host: Host): boolean => this.#suspects.has(host.address);
    return [...all.filter((host) => !suspected(host)), ...all.filter(suspected)];
  }

  #replicas(keyspace: string, routingKey: Buffer): readonly Host[] {
    // The driver returns null until it knows the tokens and the keyspace.
    const found = this.#client?.getReplicas(keyspace, routingKey) as readonly Host[] | null | undefined;
    return found ?? [];
  }

  /** All nodes in a stable order, local ones first. */
  #sorted(): readonly Host[] {
    const hosts = [...(this.#hosts?.values() ?? [])];
    const rank = (host: Host): string => `${this.#isLocal(host) ? 0 : 1}${host.address}`;
    return hosts.sort((a, b) => (rank(a) < rank(b) ? -1 : 1));
  }
}

/** The names of the datacenters of these nodes, sorted. */
export const datacentersOf = (hosts: HostMap): readonly string[] =>
  [...new Set(hosts.values().map((host) => host.datacenter))].sort();
