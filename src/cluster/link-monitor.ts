/**
 * A link is the connection between this server and a peer. Heartbeats go to the database, so they cannot reveal a cut
 * link. The link monitor therefore pings each live peer.
 *
 * A link counts as cut if either direction fails. The answer to a ping says whether the peer can reach the caller. So a
 * server behind a firewall learns that its peers cannot reach it.
 *
 * A slow link does not count as cut: any answer to any RPC, even a late one, shows that it works. Otherwise overloaded
 * servers would give their shards away, and moving the shards would add to the overload.
 */
import { type Environment, within } from '../api/environment.ts';
import type { QueueLogger } from '../api/logger.ts';
import { PEER_TIMEOUT_MS, type Peer, type Peers, PeerUnreachableError, SLOW_PEER_MS } from './peer-client.ts';

/**
 * How long pings must fail before a link counts as cut. This is longer than the heartbeat time-out, so a frozen peer is
 * presumed dead before its link counts as cut.
 */
const CUT_MS = 8_000;
/**
 * A link counts as cut only after this many failed pings in a row. One or two can fail just because this server was
 * paused.
 */
const CUT_PINGS = 3;
/**
 * If the link between two servers stays cut for this long, the server whose name sorts last gives its shards away. It
 * does so even if it reaches a majority of the servers.
 */
const STALEMATE_MS = 20_000;

interface Link {
  readonly peer: Peer;
  isPinging: boolean;
  /** When the peer last answered an RPC. Null: it has not answered since the last ping ended. */
  answeredAt: number | null;
  /** Whether the peer answered no RPC at all during the last ping interval. */
  isUnreachable: boolean;
  /** The peer's last answer to a ping said that it cannot reach this server. */
  isOneWay: boolean;
  /** Consecutive pings that were late, or showed a failure in either direction. */
  failures: number;
  workedAt: number;
  isCut: boolean;
}

export class LinkMonitor {
  readonly #self: string;
  readonly #env: Pick<Environment, 'monotonic' | 'timer'>;
  readonly #peers: Peers;
  readonly #log: QueueLogger;
  readonly #links = new Map<string, Link>();

  /** @param self the name of this server */
  constructor(self: string, env: Pick<Environment, 'monotonic' | 'timer'>, peers: Peers, log: QueueLogger) {
    this.#self = self;
    this.#env = env;
    this.#peers = peers;
    this.#log = log;
    peers.onAnswer = (name) => {
      const link = this.#links.get(name);
      if (link !== undefined) link.answeredAt = env.monotonic();
    };
  }

  /** Monitors these peers from now on, and drops the links to all others. */
  watch(peers: readonly Peer[]): void {
    for (const [name, { isUnreachable }] of this.#links) {
      if (peers.some((peer) => peer.name === name)) continue;
      this.#links.delete(name);
      // Aborts the pending RPCs to this peer. Normally `#ping` does that, but a dropped link gets no more pings.
      if (isUnreachable) this.#peers.disconnect(name);
    }
    for (const peer of peers.filter(({ name }) => !this.#links.has(name))) {
      const workedAt = this.#env.monotonic();
      const flags = { isPinging: false, isUnreachable: false, isOneWay: false, isCut: false };
      this.#links.set(peer.name, { peer, workedAt, answeredAt: null, failures: 0, ...flags });
    }
  }

  /** Pings each peer, unless its previous ping is still within `PEER_TIMEOUT_MS` and unanswered. Never rejects. */
  async pingAll(): Promise<void> {
    await Promise.all([...this.#links.values()].filter((link) => !link.isPinging).map((link) => this.#ping(link)));
  }

  /** Whether the peer has stopped answering. Replies to the peer's pings carry this value, to reveal a one-way cut. */
  isUnreachable(name: string): boolean {
    return this.#links.get(name)?.isUnreachable ?? false;
  }

  isCut(name: string): boolean {
    return this.#links.get(name)?.isCut ?? false;
  }

  /** The addresses of the peers whose links are cut. */
  get cut(): readonly string[] {
    return [...this.#links.values()].filter(({ isCut }) => isCut).map(({ peer }) => peer.address!);
  }

  /**
   * Whether this server reaches less than half of all servers, counting itself. In an even split, the server whose name
   * sorts first breaks the tie: the half that cannot reach that server is the minority.
   */
  get isInMinority(): boolean {
    const names = [this.#self, ...this.#links.keys()].sort();
    const margin = names.length - 2 * this.cut.length;
    return margin < 0 || (margin === 0 && this.isCut(names[0]!));
  }

  /**
   * Whether this server must give its shards away, so that the remaining owners can all reach each other. It must in
   * two cases:
   * - It is in a minority.
   * - Its link to a server whose name sorts earlier has failed for `STALEMATE_MS`. For example, A and B cannot reach
   *   each other, but both reach C. Neither is in a minority, so B gives its shards away.
   */
  get mustWithdraw(): boolean {
    const yields = ({ peer, isCut, workedAt }: Link): boolean =>
      isCut && peer.name < this.#self && this.#env.monotonic() - workedAt > STALEMATE_MS;
    return this.isInMinority || [...this.#links.values()].some(yields);
  }

  async #ping(link: Link): Promise<void> {
    const { name, address } = link.peer;
    link.isPinging = true;
    const pinging = this.#peers.call(link.peer, 'ping', [this.#self], SLOW_PEER_MS).then(
      (answer) => {
        link.isOneWay = answer === true;
        return null;
      },
      // Only PeerUnreachableError counts as a failure. Any other error came from the peer, so the link works.
      (error: unknown) => (error instanceof PeerUnreachableError ? error : null),
    );
    const failure = await within<Error | 'late' | null>(this.#env, PEER_TIMEOUT_MS, pinging, 'late');
    link.isPinging = false;
    if (this.#links.get(name) !== link) return;
    if (!link.isOneWay) link.workedAt = link.answeredAt ?? link.workedAt;
    link.isUnreachable = link.answeredAt === null;
    link.answeredAt = null;
    link.failures = failure === null && !link.isOneWay ? 0 : link.failures + 1;
    const wasCut = link.isCut;
    link.isCut = link.failures >= CUT_PINGS && this.#env.monotonic() - link.workedAt >= CUT_MS;
    if (wasCut && !link.isCut) this.#log.info({ address }, 'reached a peer again');
    if (wasCut || !link.isCut) return;
    this.#peers.disconnect(name);
    const symptom = link.isUnreachable ? 'gave no answer' : 'cannot call this server';
    const err = failure instanceof Error ? failure : new PeerUnreachableError(`${address} ${symptom}`, true);
    this.#log.warn({ err, address }, 'failed to reach a peer that is alive; will retry. Check the network');
  }
}
