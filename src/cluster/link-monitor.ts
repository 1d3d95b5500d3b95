/**
 * A link is the connection between this server and a peer. A peer can send heartbeats to the database while its link is cut.
 * So the link monitor pings each live peer, one ping at a time.
 *
 * A link counts as cut if either direction fails. The answer to a ping says whether the peer's own pings to the caller fail.
 * So a server behind a firewall learns that its peers cannot reach it.
 */
import type { Environment } from '../api/environment.ts';
import type { QueueLogger } from '../api/logger.ts';
import { PEER_TIMEOUT_MS, type Peer, type Peers, PeerUnreachableError } from './peer-client.ts';

/**
 * How long pings must fail before a link counts as cut. It exceeds the heartbeat time-out, so a frozen peer is presumed
 * dead first.
 */
const CUT_MS = 8_000;
/** The minimum number of failed pings for a cut. A pause of this server alone can make one or two fail. */
const CUT_PINGS = 3;
/** A cut that lasts this long is a stalemate: any server in a minority would already have withdrawn. */
const STALEMATE_MS = 20_000;

interface Link {
  readonly peer: Peer;
  isPinging: boolean;
  /** The peer did not answer the last ping. */
  isUnreachable: boolean;
  /** Consecutive pings that showed a failure in either direction. */
  failures: number;
  workedAt: number;
  isCut: boolean;
}

export class LinkMonitor {
  readonly #self: string;
  readonly #env: Pick<Environment, 'monotonic'>;
  readonly #peers: Peers;
  readonly #log: QueueLogger;
  readonly #links = new Map<string, Link>();

  /** @param self the name of this server */
  constructor(self: string, env: Pick<Environment, 'monotonic'>, peers: Peers, log: QueueLogger) {
    this.#self = self;
    this.#env = env;
    this.#peers = peers;
    this.#log = log;
  }

  /** Monitors these peers from now on, and drops the links to all others. */
  watch(peers: readonly Peer[]): void {
    for (const name of this.#links.keys()) {
      if (!peers.some((peer) => peer.name === name)) this.#links.delete(name);
    }
    for (const peer of peers.filter(({ name }) => !this.#links.has(name))) {
      const workedAt = this.#env.monotonic();
      this.#links.set(peer.name, { peer, isPinging: false, isUnreachable: false, failures: 0, workedAt, isCut: false });
    }
  }

  /** Pings each peer that has no ping in flight. It never rejects. */
  async pingAll(): Promise<void> {
    await Promise.all([...this.#links.values()].filter((link) => !link.isPinging).map((link) => this.#ping(link)));
  }

  /** Whether the last ping to the peer got no answer. When the peer pings this server, the reply carries this value. */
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
   * Whether this server reaches less than half of all servers. In a tie, the half with the lowest server name is the majority.
   */
  get isInMinority(): boolean {
    const names = [this.#self, ...this.#links.keys()].sort();
    const margin = names.length - 2 * this.cut.length;
    return margin < 0 || (margin === 0 && this.isCut(names[0]!));
  }

  /**
   * Whether this server must give its shards away, so that the others can reach all owners. A partial cut can leave each
   * server in a majority. The server with the higher name then yields.
   */
  get mustWithdraw(): boolean {
    const yields = ({ peer, isCut, workedAt }: Link): boolean =>
      isCut && peer.name < this.#self && this.#env.monotonic() - workedAt > STALEMATE_MS;
    return this.isInMinority || [...this.#links.values()].some(yields);
  }

  async #ping(link: Link): Promise<void> {
    const { name, address } = link.peer;
    link.isPinging = true;
    const answer = await this.#peers
      .call(link.peer, 'ping', [this.#self], PEER_TIMEOUT_MS)
      .catch((error: unknown) => error);
    link.isPinging = false;
    if (this.#links.get(name) !== link) return;
    const now = this.#env.monotonic();
    // Any error except PeerUnreachableError is an answer from the peer, so the peer is reachable.
    link.isUnreachable = answer instanceof PeerUnreachableError;
    if (!link.isUnreachable && answer !== true) {
      if (link.isCut) this.#log.info({ address }, 'reached a peer again');
      Object.assign(link, { failures: 0, workedAt: now, isCut: false });
      return;
    }
    link.failures++;
    if (link.isCut || link.failures < CUT_PINGS || now - link.workedAt < CUT_MS) return;
    link.isCut = true;
    this.#peers.disconnect(name);
    const err = link.isUnreachable ? answer : new PeerUnreachableError(`${address} cannot call this server`, true);
    this.#log.warn({ err, address }, 'failed to reach a peer that is alive; will retry. Check the network');
  }
}
