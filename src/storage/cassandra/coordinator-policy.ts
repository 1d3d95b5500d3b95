/**
 * Chooses the node that gets a statement. All servers send the writes of a partition to the same node, its coordinator. That is
 * the first replica in the order of the ring, or the next one that is up.
 *
 * Reason: if several coordinators write to one partition, their Paxos ballots collide. In a test with four writers on three
 * nodes, 13 % of the conditional writes timed out, and some of them were applied. With one coordinator, none of 3,700 did. The
 * driver's own policy begins at a random replica.
 *
 * This only affects speed. Paxos keeps the data correct even if servers choose different coordinators.
 */
import cassandra, { type Client, type ExecutionOptions, type Host, type HostMap } from 'cassandra-driver';
import { invalid } from '../../core/errors.ts';

/** The types of the driver require an error, even after success. */
const NO_ERROR = null as unknown as Error;

/** A node that left a request unanswered is asked last for this time. */
const SUSPECT_MS = 10_000;

export class RingOrderPolicy extends cassandra.policies.loadBalancing.LoadBalancingPolicy {
  readonly #consistency: 'local' | 'global';
  readonly #monotonic: () => number;
  /** For each suspected node, the time until which it is asked last. */
  readonly #suspects = new Map<string, number>();
  #dc: string | null;
  #client: Client | null = null;
  #hosts: HostMap | null = null;

  /**
   * @param dc the datacenter of this server. Null: the only one
   * @param consistency `local` never asks other datacenters. `global` treats their nodes like any other replica
   * @param monotonic milliseconds since an arbitrary moment
   */
  constructor(dc: string | null, consistency: 'local' | 'global', monotonic: () => number = () => performance.now()) {
    super();
    this.#dc = dc;
    this.#consistency = consistency;
    this.#monotonic = monotonic;
  }

  /** Null before the connection is made. */
  get dc(): string | null {
    return this.#dc;
  }

  override init(client: Client, hosts: HostMap, callback: (error: Error) => void): void {
    this.#client = client;
    this.#hosts = hosts;
    const found = [...new Set(hosts.values().map((host) => host.datacenter))].sort();
    if (this.#dc === null && found.length === 1) this.#dc = found[0]!;
    const isFine = this.#dc !== null && found.includes(this.#dc);
    callback(
      isFine ? NO_ERROR : invalid('dc', this.#dc, 'one of the datacenters that are there', `dc=${found.join(' or ')}`),
    );
  }

  override getDistance(host: Host): cassandra.types.distance {
    const { distance } = cassandra.types;
    if (!this.#isUsed(host)) return distance.ignored;
    return this.#isNear(host) ? distance.local : distance.remote;
  }

  /**
   * Puts a node last, because it did not answer. The driver notices a paused or isolated node only when its connection
   * breaks. That can take minutes.
   */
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

  readonly #isNear = (host: Host): boolean => host.datacenter === this.#dc;
  readonly #isUsed = (host: Host): boolean => this.#consistency === 'global' || this.#isNear(host);

  /** The nodes to ask, in order. */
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
    // The driver returns null until it knows the ring and the keyspace.
    const found = this.#client?.getReplicas(keyspace, routingKey) as readonly Host[] | null | undefined;
    return found ?? [];
  }

  /** All nodes, near ones first. The order is always the same, also for statements without a partition. */
  #sorted(): readonly Host[] {
    const hosts = [...(this.#hosts?.values() ?? [])];
    const rank = (host: Host): string => `${this.#isNear(host) ? 0 : 1}${host.address}`;
    return hosts.sort((a, b) => (rank(a) < rank(b) ? -1 : 1));
  }
}
