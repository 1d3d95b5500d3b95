/**
 * The failure detector decides which servers are alive. A heartbeat is a commit, which raises the revision of the
 * server's journal. The detector presumes a peer dead in three cases:
 *
 * - Its journal is closed.
 * - Its revision has not changed for `DEAD_MS`, by this server's monotonic clock.
 * - Its last heartbeat is older than `REFUSED_MS`, and its address refuses connections.
 *
 * A wrong verdict costs time but no task, because a failover first fences the peer
 * (`storage/cassandra/shard-table.ts`).
 */
import type { Environment } from '../api/environment.ts';
import type { KeyShare } from '../api/queue.ts';
import { KNOBS } from '../core/knobs.ts';
import type { Server } from '../storage/cassandra/shard-table.ts';
import type { LinkMonitor } from './link-monitor.ts';
import { PEER_TIMEOUT_MS, type Peers, PeerUnreachableError } from './peer-client.ts';

const DEAD_MS = 6_000;
const REFUSED_MS = 2_500;
/** The time-out of the ping that tests for refused connections. It is short, because the shard poll waits for it. */
const PROBE_MS = 50;
/** The upper limit of `leaseTimeoutMs`. It allows for two commits and some reads on a very slow store. */
const MAX_LEASE_TIMEOUT_MS = 8_000;
/**
 * How long the detector remembers a peer's slowest lease call, from which it computes `leaseTimeoutMs`. If only the
 * latest call counted, one fast call would shorten the time-out, and the next slow call would fail (Q8).
 */
const SLOWEST_KEPT_MS = 60_000;

interface PeerState {
  revision: number;
  /** How long the detector has seen the same revision. */
  unchangedMs: number;
  isRefusing: boolean;
  /** Whether pings to the peer were failing when the detector last saw a new heartbeat from it. */
  isUnreachable: boolean;
  /**
   * The ids of the API keys whose lease calls got no answer since the peer's last heartbeat. Null stands for calls
   * without a key.
   */
  readonly suspectedBy: Set<string | null>;
  /** The latency of the slowest recent lease call that returned tasks or failed, and when that call ended. */
  leaseLatencyMs: number;
  leaseEndedAt: number;
}

export class FailureDetector {
  /** The live servers, including this one. */
  alive: readonly Server[] = [];
  readonly #self: string;
  readonly #env: Pick<Environment, 'monotonic' | 'now'>;
  readonly #peers: Peers;
  readonly #links: LinkMonitor;
  readonly #states = new Map<string, PeerState>();
  /** For each peer that is no longer alive, when to abort the RPCs to it. */
  readonly #disconnectAt = new Map<string, number>();
  /** This server's own journal revision, and when the detector first saw that value. */
  #own: { readonly revision: number | null; readonly seenAt: number };
  #observedAt = Number.NEGATIVE_INFINITY;

  /** @param env its `now` must be the database's clock */
  constructor(self: string, env: Pick<Environment, 'monotonic' | 'now'>, peers: Peers, links: LinkMonitor) {
    this.#self = self;
    this.#env = env;
    this.#peers = peers;
    this.#links = links;
    this.#own = { revision: null, seenAt: env.monotonic() };
  }

  /** Whether this server's own heartbeats are so late that peers may presume it dead. */
  get isSelfOverdue(): boolean {
    return this.#env.monotonic() - this.#own.seenAt > DEAD_MS;
  }

  /**
   * Marks a peer as suspect for one API key, after a lease call of that key got no answer. The key's lease calls skip
   * the peer until the peer sends a heartbeat and answers pings. Other keys still ask the peer, because this key's own
   * load may have caused the time-out (Q10).
   */
  suspect(name: string, key: KeyShare | null, waitedMs: number): void {
    const state = this.#states.get(name);
    if (state === undefined) return;
    state.suspectedBy.add(key?.id ?? null);
    this.noteLease(name, waitedMs);
  }

  isSuspect(name: string, key: KeyShare | null): boolean {
    const state = this.#states.get(name);
    return state !== undefined && (state.isUnreachable || state.suspectedBy.has(key?.id ?? null));
  }

  noteLease(name: string, tookMs: number): void {
    const [state, now] = [this.#states.get(name), this.#env.monotonic()];
    if (state === undefined || (tookMs < state.leaseLatencyMs && now - state.leaseEndedAt < SLOWEST_KEPT_MS)) return;
    state.leaseLatencyMs = tookMs;
    state.leaseEndedAt = now;
  }

  /**
   * The time-out of a lease call to a peer. It adapts to the peer's speed. With a fixed time-out, all calls to a peer
   * with a slow store could fail, and its tasks would starve (Q8).
   */
  leaseTimeoutMs(name: string): number {
    return Math.min(MAX_LEASE_TIMEOUT_MS, Math.max(PEER_TIMEOUT_MS, 2 * (this.#states.get(name)?.leaseLatencyMs ?? 0)));
  }

  /**
   * Updates `alive` from a fresh read of the journals' revisions.
   * @returns whether a peer that lease calls were skipping (`isSuspect`) has recovered
   */
  async observe(servers: readonly Server[]): Promise<boolean> {
    const now = this.#env.monotonic();
    // Caps the time that one poll adds to a peer's `unchangedMs`. A database outage stops all heartbeats, so counting
    // its full length would make every peer seem dead.
    const elapsedMs = Math.min(now - this.#observedAt, 2 * KNOBS.shardPollMs);
    this.#observedAt = now;
    for (const name of this.#states.keys()) {
      if (!servers.some((server) => server.name === name)) this.#states.delete(name);
    }
    let hasRecovered = false;
    const verdicts = servers.map(async (server): Promise<boolean> => {
      const { name, revision } = server;
      if (name === this.#self) {
        if (revision !== this.#own.revision) this.#own = { revision, seenAt: now };
        return true;
      }
      if (revision === null) return false;
      const state = this.#states.getOrInsertComputed(name, () => newState());
      if (state.revision !== revision) {
        const isUnreachable = this.#links.isUnreachable(name);
        hasRecovered ||= (state.isUnreachable || state.suspectedBy.size > 0) && !isUnreachable;
        state.suspectedBy.clear();
        Object.assign(state, { revision, unchangedMs: 0, isRefusing: false, isUnreachable });
      } else state.unchangedMs += elapsedMs;
      const ageMs = this.#env.now() - revision / 1_000;
      if (ageMs > REFUSED_MS && !state.isRefusing) state.isRefusing = await this.#isRefusing(server);
      return !state.isRefusing && state.unchangedMs <= DEAD_MS;
    });
    const isAlive = await Promise.all(verdicts);
    const before = this.alive;
    this.alive = servers.filter((_, index) => isAlive[index]);
    this.#disconnectGone(before);
    return hasRecovered;
  }

  /**
   * Aborts the RPCs to peers that are no longer alive. A peer that was still reachable gets `PEER_TIMEOUT_MS` first: it
   * has probably stopped gracefully, and its last answers may hold leased tasks.
   */
  #disconnectGone(aliveBefore: readonly Server[]): void {
    const now = this.#env.monotonic();
    for (const { name } of aliveBefore) {
      this.#disconnectAt.set(name, this.#links.isUnreachable(name) ? now : now + PEER_TIMEOUT_MS);
    }
    for (const { name } of this.alive) this.#disconnectAt.delete(name);
    for (const [name, at] of this.#disconnectAt) {
      if (at > now) continue;
      this.#disconnectAt.delete(name);
      this.#peers.disconnect(name);
    }
  }

  /** Whether the address refuses connections, or belongs to another server by now. */
  async #isRefusing(server: Server): Promise<boolean> {
    if (server.address === null) return false;
    const answer = await this.#peers.call(server, 'ping', [], PROBE_MS).catch((error: unknown) => error);
    return answer instanceof PeerUnreachableError && !answer.wasSent;
  }
}

const newState = (): PeerState => ({
  ...{ revision: 0, unchangedMs: 0, isRefusing: false },
  ...{ isUnreachable: false, suspectedBy: new Set(), leaseLatencyMs: 0, leaseEndedAt: 0 },
});
