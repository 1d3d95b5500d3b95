/**
 * The greeter decides whether this server may join the cluster. It sends *greetings*: it calls a peer, and that peer
 * calls back. This tests the connection in both directions.
 *
 * A *member* is a live server that has announced its address. A *candidate* is a server that tries to join. A candidate
 * may join when it has greeted all members.
 *
 * One unreachable member must not block all joins, for example when the other servers restart. So a candidate that
 * fails to greet some members holds a vote. A peer's reply counts as a yes if that peer has failed to greet the same
 * members. To join, the candidate needs a yes from:
 * - every member that it has greeted, and
 * - a majority of all members and candidates, counting itself.
 *
 * After the join, the unreachable members are in the minority, and give their shards away.
 */
import type { Environment } from '../api/environment.ts';
import { backoffMs } from '../core/backoff.ts';
import type { Server } from '../storage/cassandra/shard-table.ts';
import type { LinkMonitor } from './link-monitor.ts';
import { type Peer, type Peers, PeerUnreachableError, SLOW_PEER_MS } from './peer-client.ts';

/** A peer's reply to a greeting: the members that the peer failed to greet. Null: it could not ping the sender. */
type Reply = readonly string[] | null;

/**
 * How long this server tells joining servers that it has failed to greet a member. The time covers about two attempts
 * to join. A cut link to the member is reported for as long as it lasts.
 */
const MISSED_MS = 30_000;
/**
 * The grace period after a join by majority vote. During this period, the server keeps its shards despite cut links.
 * This gives the servers that voted yes time to join too, and the unreachable servers time to notice that they are cut
 * off.
 */
const SETTLING_MS = 25_000;
/**
 * The back-off between two joins by majority vote. It applies only if this server can reach none of the joined servers.
 * Without it, a partial network failure could make the server join and leave in a tight loop.
 */
const MAJORITY_BACKOFF = { backoffMs: 60_000, maxBackoffMs: 900_000 };
const NO_JOINS = { count: 0, at: Number.NEGATIVE_INFINITY, notBefore: Number.NEGATIVE_INFINITY };

export class Greeter {
  readonly #env: Pick<Environment, 'monotonic' | 'random'>;
  readonly #peers: Peers;
  readonly #links: LinkMonitor;
  /** The names of the members that this server has failed to greet, in its last attempt to join. */
  #missed: readonly string[] = [];
  #missedAt = 0;
  /**
   * Tracks this server's joins by majority vote, which happen when some members are unreachable. `count` is their
   * number, `at` the time of the latest, and `notBefore` the end of the back-off after it. A join that reaches all
   * members resets all three.
   */
  #majorityJoins = NO_JOINS;

  constructor(env: Pick<Environment, 'monotonic' | 'random'>, peers: Peers, links: LinkMonitor) {
    this.#env = env;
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
    const members = others.filter(({ address }) => address !== null);
    const replies = await this.#greetAll(self, members);
    this.#missed = members.filter((_, index) => replies[index]!.status === 'rejected').map(({ name }) => name);
    this.#missedAt = this.#env.monotonic();
    const failure = replies.find((reply) => reply.status === 'rejected');
    if (failure === undefined) {
      this.#majorityJoins = NO_JOINS;
      return;
    }
    const agrees = (reply: PromiseSettledResult<readonly string[]>): boolean =>
      reply.status === 'fulfilled' && this.#missed.every((name) => reply.value.includes(name));
    const greeted = replies.filter(({ status }) => status === 'fulfilled');
    const mayTry = greeted.length > 0 ? greeted.every(agrees) : this.#env.monotonic() >= this.#majorityJoins.notBefore;
    if (!mayTry) throw failure.reason;
    const candidates = others
      .map((other) => ({ ...other, address: other.candidate }))
      .filter(({ address }) => address !== null);
    replies.push(...(await this.#greetAll(self, candidates)));
    if (2 * (1 + replies.filter(agrees).length) <= 1 + replies.length) throw failure.reason;
    const [count, at] = [this.#majorityJoins.count + 1, this.#env.monotonic()];
    this.#majorityJoins = { count, at, notBefore: at + backoffMs(count, MAJORITY_BACKOFF, this.#env.random()) };
  }

  /**
   * Whether this server joined by majority vote less than `SETTLING_MS` ago. During that time, it keeps its shards even
   * if its links are cut.
   */
  get isSettling(): boolean {
    return this.#env.monotonic() < this.#majorityJoins.at + SETTLING_MS;
  }

  /** Answers the greeting of a joining server. */
  answer(joining: Peer, signal: AbortSignal): Promise<Reply> {
    return this.#peers.call(joining, 'ping', [], SLOW_PEER_MS, signal).then(
      () =>
        this.#missed.filter((name) => this.#links.isCut(name) || this.#env.monotonic() - this.#missedAt < MISSED_MS),
      () => null,
    );
  }

  #greetAll(self: Peer, peers: readonly Peer[]) {
    return Promise.allSettled(peers.map((peer) => this.#greetOne(self, peer)));
  }

  async #greetOne(self: Peer, peer: Peer): Promise<readonly string[]> {
    if (this.#links.isCut(peer.name)) throw new PeerUnreachableError(`the link to ${peer.address} is cut`, false);
    const reply = (await this.#peers.call(peer, 'greet', [self], 2 * SLOW_PEER_MS)) as Reply;
    if (reply === null)
      throw new PeerUnreachableError(`${peer.address} cannot call this server at ${self.address}`, true);
    return reply;
  }
}
