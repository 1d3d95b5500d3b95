/**
 * The failure detector decides which servers are alive. A heartbeat is a commit, which raises the revision of the server's
 * journal. The detector presumes a peer dead in three cases:
 *
 * - Its journal is closed.
 * - Its revision has not changed for `DEAD_MS`, by this server's monotonic clock.
 * - Its last heartbeat is older than `REFUSED_MS`, and its address refuses connections.
 *
 * A wrong verdict costs time but no task, because a failover first fences the peer (`storage/cassandra/shard-table.ts`).
 */
import type { Environment } from '../api/environment.ts';
import type { Server } from '../storage/cassandra/shard-table.ts';
import type { LinkMonitor } from './link-monitor.ts';
import { type Peers, PeerUnreachableError } from './peer-client.ts';

export const HEARTBEAT_MS = 1_000;
const DEAD_MS = 6_000;
const REFUSED_MS = 2_500;
/** The time-out of the ping that tests whether a peer refuses connections. Kept short, because the shard poll waits for it. */
const PROBE_MS = 50;

interface PeerState {
  revision: number;
  /** How long the detector has seen the same revision. */
  unchangedMs: number;
  isRefusing: boolean;
  /** An RPC has timed out since the peer's last heartbeat. */
  isSuspect: boolean;
}

export class FailureDetector {
  /** The live servers, including this one. */
  alive: readonly Server[] = [];
  readonly #self: string;
  readonly #env: Pick<Environment, 'monotonic' | 'now'>;
  readonly #peers: Peers;
  readonly #links: LinkMonitor;
  readonly #states = new Map<string, PeerState>();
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

  /** Marks a peer after an RPC timed out. Lease calls skip the peer until it sends a heartbeat and answers pings. */
  suspect(name: string): void {
    const state = this.#states.get(name);
    if (state !== undefined) state.isSuspect = true;
  }

  isSuspect(name: string): boolean {
    return this.#states.get(name)?.isSuspect ?? false;
  }

  /**
   * Updates `alive` from a fresh read of the journals' revisions.
   * @returns whether a suspect peer has recovered
   */
  async observe(servers: readonly Server[]): Promise<boolean> {
    const now = this.#env.monotonic();
    // Caps the time between two reads. Otherwise an outage of the database would make all peers seem dead.
    const elapsedMs = Math.min(now - this.#observedAt, 2 * HEARTBEAT_MS);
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
      const state = this.#states.get(name) ?? { revision: 0, unchangedMs: 0, isRefusing: false, isSuspect: false };
      this.#states.set(name, state);
      if (state.revision !== revision) {
        const isSuspect = this.#links.isUnreachable(name);
        hasRecovered ||= state.isSuspect && !isSuspect;
        Object.assign(state, { revision, unchangedMs: 0, isRefusing: false, isSuspect });
      } else state.unchangedMs += elapsedMs;
      const ageMs = this.#env.now() - revision / 1_000;
      if (ageMs > REFUSED_MS && !state.isRefusing) state.isRefusing = await this.#isRefusing(server);
      return !state.isRefusing && state.unchangedMs <= DEAD_MS;
    });
    const isAlive = await Promise.all(verdicts);
    const before = this.alive;
    this.alive = servers.filter((_, index) => isAlive[index]);
    for (const { name } of before) if (!this.alive.some((server) => server.name === name)) this.#peers.disconnect(name);
    return hasRecovered;
  }

  /** Whether the address refuses connections, or belongs to another server by now. */
  async #isRefusing(server: Server): Promise<boolean> {
    if (server.address === null) return false;
    const answer = await this.#peers.call(server, 'ping', [], PROBE_MS).catch((error: unknown) => error);
    return answer instanceof PeerUnreachableError && !answer.wasSent;
  }
}
