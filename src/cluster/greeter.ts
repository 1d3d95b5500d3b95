/**
 * A greeting tests both directions of a link before a server joins: the joining server calls a peer, and that peer calls
 * back. A server may join when it has greeted all members. Until then it is a candidate.
 *
 * An unreachable server can become the only member, for example while the others restart. It must not lock them out. So a
 * server also joins if most servers, candidates included, can reach it but not the members that it failed to greet. These
 * members then find themselves in the minority, and withdraw.
 */
import type { Server } from '../storage/cassandra/shard-table.ts';
import type { LinkMonitor } from './link-monitor.ts';
import { type Peer, type Peers, PeerUnreachableError, SLOW_PEER_MS } from './peer-client.ts';

/** The names of the members that the greeted peer cannot work with. Null: it failed to call back. */
type Reply = readonly string[] | null;

export class Greeter {
  readonly #peers: Peers;
  readonly #links: LinkMonitor;
  /** The names of the members that this server has failed to greet, in its last attempt to join. */
  #missed: readonly string[] = [];

  constructor(peers: Peers, links: LinkMonitor) {
    this.#peers = peers;
    this.#links = links;
  }

  /**
   * Resolves if this server may join.
   * @param alive the live servers, including this one
   * @throws the error of a member's greeting
   */
  async greet(self: Peer, alive: readonly Server[]): Promise<void> {
    const others = alive.filter(({ name }) => name !== self.name);
    const greetAll = (peers: readonly Peer[]) => Promise.allSettled(peers.map((peer) => this.#greetOne(self, peer)));
    const members = others.filter(({ address }) => address !== null);
    const replies = await greetAll(members);
    this.#missed = members.filter((_, index) => replies[index]!.status === 'rejected').map(({ name }) => name);
    const failure = replies.find((reply) => reply.status === 'rejected');
    if (failure === undefined) return;
    const candidates = others.flatMap((other) =>
      other.candidate === null ? [] : { ...other, address: other.candidate },
    );
    replies.push(...(await greetAll(candidates)));
    const agreeing = replies.filter(
      (reply) => reply.status === 'fulfilled' && this.#missed.every((name) => reply.value.includes(name)),
    );
    if (2 * (1 + agreeing.length) <= 1 + replies.length) throw failure.reason;
  }

  /** Answers the greeting of a joining server. */
  answer(joining: Peer, signal: AbortSignal): Promise<Reply> {
    return this.#peers.call(joining, 'ping', [], SLOW_PEER_MS, signal).then(
      () => this.#missed,
      () => null,
    );
  }

  async #greetOne(self: Peer, peer: Peer): Promise<readonly string[]> {
    if (this.#links.isCut(peer.name)) throw new PeerUnreachableError(`the link to ${peer.address} is cut`, false);
    const reply = (await this.#peers.call(peer, 'greet', [self], 2 * SLOW_PEER_MS)) as Reply;
    if (reply === null)
      throw new PeerUnreachableError(`${peer.address} cannot call this server at ${self.address}`, true);
    return reply;
  }
}
