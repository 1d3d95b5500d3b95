/**
 * The router takes a call to the owner of its topic: to the local engine, or to a peer. If the owner fails or the topic
 * moves, the router waits for the next owner and repeats the call. `peer-handler.ts` is the receiving side.
 */

import { pause, whenOver, within } from '../api/environment.ts';
import { invoke, SHARDS } from '../api/operations/index.ts';
import type { ForwardingKey, LeasedTask, LeaseRequest } from '../api/queue.ts';
import { measured } from '../api/queue-metrics.ts';
import { allFinished } from '../core/all-finished.ts';
import { BULK_MS, WAIT_MS } from '../core/bounds.ts';
import { QueueError, UNWANTED } from '../core/errors.ts';
import { KNOBS } from '../core/knobs.ts';
import { shardOf } from '../core/message-keys.ts';
import { isDamageError } from '../engine/state/state.ts';
import { partlyDone, stopIfAborted } from '../engine/store-errors.ts';
import { probed } from './bulk-calls.ts';
import type { Sources } from './lease-fan-out.ts';
import type { Membership, Session } from './membership.ts';
import { LOST, PEER_TIMEOUT_MS, type Peer, PeerUnreachableError, SLOW_PEER_MS } from './peer-client.ts';
import {
  type AnswerOf,
  type ArgsOf,
  afterWaiting,
  isRepeatable,
  isWrite,
  KEY_STORE_METHODS,
  type Method,
  PEER_METHODS,
  swapSignal,
} from './peer-methods.ts';
import { retryMs } from './triggered-job.ts';

/** The time-out of a call to a peer. Longer than the 20 seconds after which the peer itself gives up on a commit. */
const ANSWER_MS = 30_000;
/** The maximum number of attempts to tell a peer that a lease call was abandoned. */
const ABANDON_ATTEMPTS = 8;

/** One server's answer to a call that goes to all owners. */
interface Share<A> {
  /** The shards that the answer covers. Null: shards moved during the call. */
  readonly shards: readonly number[] | null;
  readonly answer: A;
}

/** The shards to which a bulk call is limited. Null: the call is for all shards of the server. */
export type Only = readonly number[] | null;

export class Router {
  readonly #self: Membership;
  readonly #key: ForwardingKey | null;

  /** @param key the API key that forwarded calls are charged to, in the connection pools and on the peers */
  constructor(self: Membership, key: ForwardingKey | null) {
    this.#self = self;
    this.#key = key;
  }

  /** Calls the owner of a topic. @param topic null: the owner of shard 0, which stores schedules, keys and prefixes */
  async of<M extends Method>(topic: string | null, method: M, args: ArgsOf<M>): Promise<AnswerOf<M>> {
    const shard = topic === null ? 0 : shardOf(String(topic), this.#self.joined.keyspace.shards);
    const { monotonic } = this.#self.env;
    let startedAt: number | null = null;
    return this.untilOwned(method, args, () => {
      const left = startedAt === null ? args : afterWaiting(method, args, monotonic() - startedAt);
      startedAt ??= monotonic();
      return this.once(shard, method, left);
    });
  }

  /** Calls the owner of a shard without retries. @returns null if the shard has no owner now */
  once<M extends Method>(shard: number, method: M, args: ArgsOf<M>): Promise<AnswerOf<M>> | null {
    const { store, members } = this.#self.joined;
    if (store.owns(shard)) return this.here(method, args) as Promise<AnswerOf<M>>;
    const owner = members.ownerOf(shard);
    const isOther = owner !== null && owner.name !== members.name;
    return isOther ? (this.#callPeer(owner, method, args) as Promise<AnswerOf<M>>) : null;
  }

  /** Calls all owners in parallel. If shards move meanwhile, calls all owners again. */
  async each<M extends Method>(method: M, args: ArgsOf<M>): Promise<readonly AnswerOf<M>[]> {
    const { env } = this.#self;
    const startedAt = env.monotonic();
    return this.untilOwned(method, args, async ({ members, keyspace }) => {
      const ending = new AbortController();
      const [left, signal] = swapSignal(method, afterWaiting(method, args, env.monotonic() - startedAt), ending.signal);
      const removeListener = whenOver(env, null, signal, () => ending.abort());
      const calls = members.owners.map((owner) => this.#shareOf(owner, method, left as ArgsOf<M>, null));
      // If the call to one owner fails, aborts the calls to the other owners, and waits for them to end. Otherwise:
      // - A long poll would outlive the client's request, so the limits on requests would no longer count it (Q10).
      // - A write that is still running could apply after the retry of that write.
      const all = await Promise.all(calls).finally(() => {
        removeListener();
        ending.abort();
        return Promise.allSettled(calls);
      });
      const covered = all.flatMap(({ shards }) => shards ?? []);
      if (covered.length !== keyspace.shards || new Set(covered).size !== keyspace.shards)
        throw new QueueError('not-owner');
      return all.map(({ answer }) => answer);
    });
  }

  /**
   * Runs a bulk call, such as a redrive or a purge, at each owner for that owner's shards. If an owner fails, the
   * router retries only that owner's shards, so healthy owners do not repeat their work.
   * @param next returns the arguments for the next owner, or null to stop. It receives:
   *   - `answers`: the answers of the owners so far
   *   - `isPartial`: true if an owner has failed on a quarantined topic. `answers` then lacks that owner's changes
   * @param order use `parallel` only for a repeatable call whose arguments do not depend on earlier answers
   * @throws QueueError `topic-damaged` if an owner fails on a quarantined topic. The other owners run the call first
   * @throws QueueError `outcome-unknown` if the call fails after an owner has made changes
   */
  async eachShard<M extends Method>(
    method: M,
    next: (answers: readonly AnswerOf<M>[], isPartial: boolean) => ArgsOf<M> | null,
    order: 'serial' | 'parallel' = 'serial',
  ): Promise<readonly AnswerOf<M>[]> {
    const answers: AnswerOf<M>[] = [];
    const left = new Set(Array(this.#self.joined.keyspace.shards).keys());
    let damage: unknown = null;
    const ask = async ([owner, shards]: readonly [Peer | null, readonly number[]]): Promise<void> => {
      const args = next(answers, damage !== null);
      if (args === null) return left.clear();
      if (owner === null) return;
      let done: Only = shards;
      try {
        const share = await this.#shareOf(owner, method, args, shards);
        answers.push(share.answer);
        done = share.shards;
      } catch (error) {
        if (!isDamageError(error)) throw error;
        damage ??= error;
      }
      if (done === null && !isRepeatable(method, args)) throw new QueueError('outcome-unknown');
      for (const shard of done ?? []) left.delete(shard);
    };
    await this.untilOwned(method, next(answers, false) ?? [], async ({ members }) => {
      const parts = [...Map.groupBy(left, (shard) => members.ownerOf(shard))];
      if (order === 'parallel') await allFinished(parts.map(ask));
      else for (const part of parts) await ask(part);
      if (left.size > 0) throw new QueueError('not-owner');
    }).catch((error: unknown) => {
      throw answers.length === 0 && damage === null ? error : partlyDone(error);
    });
    if (damage !== null) throw damage;
    return answers;
  }

  #shareOf<M extends Method>(owner: Peer, method: M, args: ArgsOf<M>, only: Only) {
    const isHere = owner.name === this.#self.joined.members.name;
    const share = isHere ? this.share(method, args, only) : this.#callPeer(owner, method, args, only);
    return share as Promise<Share<AnswerOf<M>>>;
  }

  /** Calls the engine of this server, and reports which shards the answer covers. */
  async share(method: Method, args: readonly unknown[], only: Only): Promise<Share<unknown>> {
    const { members, store } = this.#self.joined;
    // Refuses while topics are loading. The counts would be too low, so a busy prefix could look drained.
    if (members.isLoading || only?.some((shard) => !store.owns(shard))) throw new QueueError('not-owner');
    const covered = (): readonly number[] => only ?? this.#self.ownedShards();
    const versions = (): string =>
      covered()
        .map((shard) => `${shard}:${store.shardTable.tenureOf(shard)}`)
        .join();
    const [before, at] = [versions(), PEER_METHODS[method].signalAt!];
    const answer = await this.here(
      method,
      only === null ? args : args.with(at, { ...(args[at] as object), [SHARDS]: only }),
    );
    return { shards: store === this.#self.joined.store && versions() === before ? covered() : null, answer };
  }

  /**
   * Retries a call while shards move.
   * @param attempt tries the call once, or returns null if one of its topics has no owner. Its argument
   *   `mayHaveWritten` is true if an earlier attempt sent a write and got no answer
   * @throws QueueError `outcome-unknown` if a retry fails or is refused after a write got no answer
   * @throws `UNWANTED` instead of retrying, if a long poll or bulk call was aborted with that reason
   */
  async untilOwned<T>(
    method: Method,
    args: readonly unknown[],
    attempt: (session: Session, mayHaveWritten: boolean) => Promise<T> | null,
  ): Promise<T> {
    const { env } = this.#self;
    let mayHaveWritten = false;
    // If an earlier attempt sent a write and got no answer, that write may have applied. A retry's QueueError would
    // wrongly suggest that nothing changed, so `fail` turns it into `outcome-unknown`. For example, a retry can get
    // `settings-conflict` just because the first attempt succeeded.
    const fail = (error: unknown) =>
      Promise.reject(mayHaveWritten && error instanceof QueueError ? partlyDone(error) : error);
    const isLong = PEER_METHODS[method].bulk || PEER_METHODS[method].waits !== undefined;
    for (let outage: { readonly since: number; readonly ownerChanges: number } | null = null; ;) {
      const [startedAt, { ownerChanges }] = [env.monotonic(), this.#self];
      try {
        const answer = attempt(this.#self.joined, mayHaveWritten);
        if (answer !== null) return await answer;
      } catch (error) {
        if (!isRetryable(error)) return fail(error);
        if (error instanceof PeerUnreachableError && error.wasSent) {
          if (!isRepeatable(method, args)) throw partlyDone(error);
          mayHaveWritten = isWrite(method);
          if (mayHaveWritten)
            this.#self.warn({ cause: error.message }, `a forwarded ${method} got no answer; will retry`);
        }
      }
      if (isLong && swapSignal(method, args)[1]?.reason === UNWANTED) throw UNWANTED;
      const mayRetry = !this.#self.isStopped || (method === 'settle' && this.#self.isDraining);
      if (!mayRetry) return fail(new QueueError('shutting-down'));
      // Gives up when the topic has had no working owner for `ownerWaitMs`. A long poll or bulk call can outlast
      // several outages. So the time starts again if the owners have changed and this attempt ran for a while.
      const wasServed = isLong && env.monotonic() - startedAt > PEER_TIMEOUT_MS;
      if (outage === null || (wasServed && ownerChanges > outage.ownerChanges))
        outage = { since: env.monotonic(), ownerChanges };
      const { members } = this.#self.joined;
      if (env.monotonic() >= outage.since + KNOBS.ownerWaitMs)
        return fail(new QueueError('not-owner', members.unreadyReason ?? undefined));
      await within(env, PEER_TIMEOUT_MS, members.refresh(), undefined);
    }
  }

  /** Calls a server by its name. @returns null if the server is not alive */
  named<M extends Method>(name: string, method: M, args: ArgsOf<M>): Promise<AnswerOf<M>> | null {
    const { members } = this.#self.joined;
    if (name === members.name) return this.here(method, args) as Promise<AnswerOf<M>>;
    const peer = members.servers.find((server) => server.name === name);
    return peer === undefined ? null : (this.#callPeer(peer, method, args) as Promise<AnswerOf<M>>);
  }

  /** Calls the engine of this server. */
  async here(method: Method, args: readonly unknown[]): Promise<unknown> {
    const { queue } = this.#self.joined;
    return invoke((method in KEY_STORE_METHODS ? queue.keyStore : queue) as never, method, args);
  }

  /**
   * Calls a method on a peer.
   * @param only if given, the peer runs the method through `Router.share` for these shards
   */
  async #callPeer(peer: Peer, method: Method, given: readonly unknown[], only?: Only): Promise<unknown> {
    const [args, signal] = swapSignal(method, given);
    const { bulk, waits, signalAt = 0 } = PEER_METHODS[method];
    const options = args[signalAt] as Readonly<Record<string, unknown>>;
    const waitMs = waits === undefined ? 0 : Number(options[waits]) || 0;
    const timeoutMs = bulk ? BULK_MS : ANSWER_MS + Math.max(0, Math.min(waitMs, WAIT_MS));
    const send = (args: readonly unknown[], signal?: AbortSignal) =>
      this.#send(
        peer,
        only === undefined ? method : 'share',
        only === undefined ? args : [method, only, ...args],
        timeoutMs,
        signal,
        method,
      );
    if (bulk) {
      stopIfAborted(signal);
      const { env } = this.#self;
      const callId = env.token();
      const isRunning = () => this.tryCall<boolean>(peer, 'isRunning', [callId], SLOW_PEER_MS);
      return probed(env, (ending) => send([callId, ...args], ending), isRunning, signal);
    }
    if (waits === undefined || !signal?.aborted) return send(args, signal);
    // The long poll's signal is already aborted. So this asks the peer with a wait of 0, and returns the current state,
    // as the local engine would.
    return send(args.with(signalAt, { ...options, [waits]: 0 }));
  }

  /** Sends one RPC and records its duration under `label`. Fails at once if the link is cut. */
  async #send(
    peer: Peer,
    method: string,
    args: readonly unknown[],
    timeoutMs: number,
    signal?: AbortSignal,
    label = method,
  ): Promise<unknown> {
    const { members, queue } = this.#self.joined;
    if (members.links.isCut(peer.name)) throw new PeerUnreachableError(`${peer.address} is cut off`, false);
    const term = members.termOf(peer.name);
    return measured(
      queue.metrics().peerCall(label),
      this.#self.env.monotonic,
      () => this.#self.peers.call({ ...peer, term }, method, args, timeoutMs, signal, this.#key),
      // Counts an unanswered call as an error, unless the caller cancelled it on purpose. Healthy servers cancel long
      // polls all the time, so counting cancellations would raise a false alert.
      (error) => error instanceof PeerUnreachableError && (!signal?.aborted || signal.reason === LOST),
    );
  }

  /** Calls a peer with a short time-out by default. @returns null if the call fails */
  tryCall<A>(server: Peer, method: string, args: readonly unknown[], timeoutMs = PEER_TIMEOUT_MS): Promise<A | null> {
    return (this.#self.peers.call(server, method, args, timeoutMs) as Promise<A>).catch(() => null);
  }

  /**
   * Finds the servers that a lease call must ask: the owners of its topics. Skips peers that have recently failed to
   * answer. If `topics` is undefined or contains a prefix, all owners qualify.
   */
  sourcesOf(topics: readonly string[] | undefined): Sources {
    const { members, store } = this.#self.joined;
    const isAny = topics === undefined || topics.some((name) => String(name).endsWith('*'));
    const all = isAny ? members.owners : topics.map((name) => members.ownerOf(shardOf(String(name), store.shards)));
    const owners = new Set(all.filter((owner) => owner !== null));
    const others = [...owners].filter(
      ({ name }) => name !== members.name && !members.detector.isSuspect(name, this.#key),
    );
    return {
      // If there is no peer to ask, the local engine takes the call, so that the call is still validated and can wait.
      isHere: owners.size > others.length || others.length === 0,
      others: others.map((owner) => ({
        name: owner.name,
        lease: (request) => this.unlessMoved(() => this.#leaseAt(owner, request)),
        readyNow: (request) => this.#callOrSuspect<number>(owner, 'ready', [request]).catch(() => []),
        ready: (request) => this.#callPeer(owner, 'ready', [request]) as Promise<number[]>,
      })),
    };
  }

  /**
   * Calls a peer with a short time-out. If the peer does not answer, marks it as suspect. This API key's lease calls
   * then skip the peer until it recovers, so that workers do not keep waiting for it.
   */
  async #callOrSuspect<A>(owner: Peer, method: 'lease' | 'ready', args: readonly unknown[]): Promise<readonly A[]> {
    const { env, joined } = this.#self;
    const { detector } = joined.members;
    const [startedAt, timeoutMs] = [env.monotonic(), detector.leaseTimeoutMs(owner.name)];
    try {
      const answer = (await this.#send(owner, method, args, timeoutMs)) as readonly A[];
      // Records the latency, from which `leaseTimeoutMs` is computed, only if tasks were leased. An empty answer needs
      // no commit, so it is fast even if the peer's store is slow.
      if (method === 'lease' && answer.length > 0) detector.noteLease(owner.name, env.monotonic() - startedAt);
      return answer;
    } catch (error) {
      if (error instanceof PeerUnreachableError) detector.suspect(owner.name, this.#key, env.monotonic() - startedAt);
      throw error;
    }
  }

  async #leaseAt(owner: Peer, request: LeaseRequest): Promise<readonly LeasedTask[]> {
    const callId = this.#self.env.token();
    try {
      return await this.#callOrSuspect(owner, 'lease', [callId, request]);
    } catch (error) {
      if (error instanceof PeerUnreachableError && error.wasSent) void this.#abandon(owner, callId);
      throw error;
    }
  }

  /** Tells a peer that its answer to a lease call was lost, so that the peer releases the tasks (`handouts.ts`). */
  async #abandon(owner: Peer, callId: string): Promise<void> {
    const { env, warn } = this.#self;
    for (let attempt = 1; (await this.tryCall(owner, 'abandon', [callId])) === null; attempt++) {
      if (this.#self.isStopped || !this.#self.joined.members.servers.some(({ name }) => name === owner.name)) return;
      if (attempt === ABANDON_ATTEMPTS) {
        warn({ address: owner.address }, 'failed to abandon a lease call; its tasks return when their leases end');
        return;
      }
      await pause(env, retryMs(env, attempt));
    }
  }

  /** Runs a lease call. Returns no tasks if the server is stopping, unreachable or no longer the owner. */
  async unlessMoved(lease: () => Promise<readonly LeasedTask[]>): Promise<readonly LeasedTask[]> {
    try {
      return await lease();
    } catch (error) {
      if (!isRetryable(error)) throw error;
      if (!this.#self.isStopped)
        await within(this.#self.env, PEER_TIMEOUT_MS, this.#self.joined.members.refresh(), undefined);
      return [];
    }
  }
}

/** Whether a call failed because its owner is unreachable, is stopping, or is no longer the owner. */
const isRetryable = (error: unknown): boolean =>
  error instanceof PeerUnreachableError ||
  (error instanceof QueueError && (error.code === 'not-owner' || error.code === 'shutting-down'));
