/**
 * Takes a call to the server that holds its topic, and answers such calls of peers. If the owner has died, the call waits
 * for the next one.
 */
import { createHash, timingSafeEqual } from 'node:crypto';
import { pause, within } from '../api/environment.ts';
import { measured } from '../api/measures.ts';
import type { EnqueueOptions, LeasedTask, LeaseRequest, Queue, RedriveRequest, TaskInput } from '../api/queue.ts';
import { WAIT_MS } from '../core/bounds.ts';
import { QueueError } from '../core/errors.ts';
import { shardOf } from '../core/message.ts';
import type { PeerAnswers } from '../core/wire.ts';
import type { EngineQueue } from '../engine/queue.ts';
import { Handouts } from './handouts.ts';
import type { Sources } from './lease-fan-out.ts';
import type { Membership, Session } from './membership.ts';
import { PATIENCE_MS, type Peer, PeerUnreachableError } from './peer-client.ts';
import { fromWire, toWire } from './peer-encoding.ts';
import { retryMs } from './retry.ts';

/** A call waits this long until its topic has a owner that answers. */
const OWNER_MS = 30_000;
/** The time-out of a call to a peer. The peer itself gives up on a commit after 20 seconds. */
const ANSWER_MS = 30_000;
/** The time-out of a call that works through many tasks. A cut link or a dead peer ends it earlier. */
const BULK_MS = 3_600_000;
/** How often a server tries to tell a peer that it has abandoned a lease call. */
const ABANDON_ATTEMPTS = 8;

/** Calls that a server answers for other servers, about its own topics. */
type Calls = EngineQueue & EngineQueue['keyStore'];
type Method = {
  [M in keyof Calls]: Calls[M] extends (...args: never[]) => Promise<unknown> ? M : never;
}[keyof Calls] &
  string;
const OF_KEYS: ReadonlySet<string> = new Set(['readKeys', 'readKeysVersion', 'changeKeys'] satisfies Method[]);
const METHODS: ReadonlySet<string> = new Set([
  ...OF_KEYS,
  ...(['enqueue', 'ready', 'settle', 'task', 'taskByMessageId', 'tasks', 'cancel'] satisfies Method[]),
  ...(['reschedule', 'topic', 'configure', 'prefix', 'learn', 'purge', 'redrive', 'topics'] satisfies Method[]),
  ...(['topTopics', 'deadLetterSummary', 'workers', 'endLeases', 'cursors', 'why', 'drained'] satisfies Method[]),
  ...(['setSchedule', 'schedule', 'schedules', 'deleteSchedule'] satisfies Method[]),
]);
/** Calls that end when their caller has gone. */
const WITH_SIGNAL: ReadonlySet<string> = new Set(['ready', 'task', 'drained'] satisfies Method[]);
const BULK: ReadonlySet<string> = new Set(['purge', 'redrive'] satisfies Method[]);
/** If it is not known whether one of these was carried out, a second call could fail, or do it twice. */
const ONCE: ReadonlySet<string> = new Set(['cancel', 'deleteSchedule'] satisfies Method[]);

type Answer<M extends Method> = Awaited<ReturnType<Calls[M]>>;
/** The answer of one server for all topics that it holds. */
interface Share<A> {
  /** The shards of those topics. Each shard must be in exactly one answer. Empty: shards changed hands during the call. */
  readonly shards: readonly number[];
  readonly answer: A;
}

export class Router implements PeerAnswers {
  readonly present: string[] = [];
  readonly #self: Membership;
  readonly #status: Queue['status'];
  readonly #handouts: Handouts;

  /** @param release releases leases at their owners, in the background */
  constructor(self: Membership, status: Queue['status'], release: (leaseIds: readonly string[]) => void) {
    this.#self = self;
    this.#status = status;
    this.#handouts = new Handouts(release);
  }

  /** Calls the owner of a topic. Null: the owner of schedules, keys, and settings of prefixes. */
  async of<M extends Method>(topic: string | null, method: M, args: Parameters<Calls[M]>): Promise<Answer<M>> {
    const shard = topic === null ? 0 : shardOf(String(topic), this.#self.joined.keyspace.shards);
    return this.untilHeld(method, args, () => this.once(shard, method, args));
  }

  /** Calls the owner of a shard, and does not repeat the call. Null: the shard has no owner now. */
  once<M extends Method>(shard: number, method: M, args: Parameters<Calls[M]>): Promise<Answer<M>> | null {
    const { store, members } = this.#self.joined;
    if (store.owns(shard)) return this.#here(method, args) as Promise<Answer<M>>;
    const owner = members.ownerOf(shard);
    const isOther = owner !== null && owner.name !== members.name;
    return isOther ? (this.#at(owner, method, args) as Promise<Answer<M>>) : null;
  }

  /** Calls all servers that hold topics. */
  async each<M extends Method>(method: M, args: Parameters<Calls[M]>): Promise<readonly Answer<M>[]> {
    return this.untilHeld(method, args, async ({ members }) => {
      const all = await Promise.all(members.owners.map((owner) => this.#shareOf(owner, method, args)));
      this.#mustBeAll(all);
      return all.map(({ answer }) => answer);
    });
  }

  /**
   * Calls the servers that hold topics, one after the other. If topics change hands, it calls them again, and keeps the answers.
   * @param next the arguments of the next call. Null: no more calls are needed
   */
  async inTurn<M extends Method>(
    method: M,
    next: (answers: readonly Answer<M>[]) => Parameters<Calls[M]> | null,
  ): Promise<readonly Answer<M>[]> {
    const answers: Answer<M>[] = [];
    return this.untilHeld(method, next(answers) ?? [], async ({ members }) => {
      const shares: Share<Answer<M>>[] = [];
      for (const owner of members.owners) {
        const args = next(answers);
        if (args === null) return answers;
        shares.push(await this.#shareOf(owner, method, args));
        answers.push(shares.at(-1)!.answer);
      }
      this.#mustBeAll(shares);
      return answers;
    });
  }

  #shareOf<M extends Method>(owner: Peer, method: M, args: Parameters<Calls[M]>): Promise<Share<Answer<M>>> {
    const isHere = owner.name === this.#self.joined.members.name;
    return (isHere ? this.#share(method, args) : this.#at(owner, method, args, true)) as Promise<Share<Answer<M>>>;
  }

  #mustBeAll(shares: readonly Share<unknown>[]): void {
    const shards = shares.flatMap((share) => share.shards);
    const all = this.#self.joined.keyspace.shards;
    if (shards.length !== all || new Set(shards).size !== all) throw new QueueError('not-owner');
  }

  /** Answers for all shards that this server holds. */
  async #share(method: Method, args: readonly unknown[]): Promise<Share<unknown>> {
    // Counts would be too low, and a crawl would look finished.
    if (this.#self.joined.members.isLoading) throw new QueueError('not-owner');
    const before = this.#self.held().join();
    const answer = await this.#here(method, args);
    const held = this.#self.held();
    return { shards: held.join() === before ? held : [], answer };
  }

  /** Makes a call again while topics change hands. @param attempt null: not all of its topics have a owner */
  async untilHeld<T>(
    method: Method,
    args: readonly unknown[],
    attempt: (session: Session) => Promise<T> | null,
  ): Promise<T> {
    const { env } = this.#self;
    for (let deadline: number | null = null; ; ) {
      try {
        const answer = attempt(this.#self.joined);
        if (answer !== null) return await answer;
      } catch (error) {
        this.#mustBeMoved(error, method, args);
      }
      if (this.#self.isStopped) throw new QueueError('shutting-down');
      // It counts from the first failure, because a call may have waited for a task before.
      deadline ??= env.monotonic() + OWNER_MS;
      const { members } = this.#self.joined;
      if (env.monotonic() >= deadline) throw new QueueError('not-owner', members.trouble ?? undefined);
      await within(env, PATIENCE_MS, members.look(), undefined);
    }
  }

  /** @throws the error, unless the call can be made again */
  #mustBeMoved(error: unknown, method: Method, args: readonly unknown[]): void {
    if (error instanceof PeerUnreachableError) {
      if (error.wasSent && !isRepeatable(method, args)) throw new QueueError('outcome-unknown', undefined, [], error);
      return;
    }
    const isMoved = error instanceof QueueError && (error.code === 'not-owner' || error.code === 'shutting-down');
    if (!isMoved) throw error;
  }

  /** Calls a server by its name. Null: it is not alive. */
  named<M extends Method>(name: string, method: M, args: Parameters<Calls[M]>): Promise<Answer<M>> | null {
    const { members } = this.#self.joined;
    if (name === members.name) return this.#here(method, args) as Promise<Answer<M>>;
    const peer = members.servers.find((server) => server.name === name);
    return peer === undefined ? null : (this.#at(peer, method, args) as Promise<Answer<M>>);
  }

  async #here(method: Method, args: readonly unknown[]): Promise<unknown> {
    const { queue } = this.#self.joined;
    const target = OF_KEYS.has(method) ? queue.keyStore : queue;
    return (target as unknown as Record<string, (...args: readonly unknown[]) => Promise<unknown>>)[method]!(...args);
  }

  /** @param isShare asks for all that the server holds */
  #at(peer: Peer, method: Method, args: readonly unknown[], isShare = false): Promise<unknown> {
    const timeoutMs = BULK.has(method) ? BULK_MS : ANSWER_MS + (WITH_SIGNAL.has(method) ? WAIT_MS : 0);
    const send = (args: readonly unknown[], signal?: AbortSignal) =>
      this.#call(peer, isShare ? 'share' : method, isShare ? [method, ...args] : args, timeoutMs, signal, method);
    if (!WITH_SIGNAL.has(method)) return send(args);
    const { signal, ...options } = args.at(-1) as { readonly signal?: AbortSignal };
    if (!signal?.aborted) return send([...args.slice(0, -1), options], signal);
    // As at the owner itself, an aborted wait answers with the present state.
    return send([...args.slice(0, -1), { ...options, [method === 'drained' ? 'timeoutMs' : 'waitMs']: 0 }]);
  }

  /** @param label names the call in the metrics */
  async #call(
    peer: Peer,
    method: string,
    args: readonly unknown[],
    timeoutMs: number,
    signal?: AbortSignal,
    label = method,
  ): Promise<unknown> {
    const { members, queue } = this.#self.joined;
    if (members.links.isCut(peer.name)) throw new PeerUnreachableError(`${peer.address} is cut off`, false);
    return measured(
      queue.measures().peerCall(label),
      this.#self.env.monotonic,
      () => this.#self.peers.call(peer, method, args, timeoutMs, signal),
      (error) => error instanceof PeerUnreachableError,
    );
  }

  /** @returns null if the server gives no answer */
  askSoon<A>(server: Peer, method: string, args: readonly unknown[]): Promise<A | null> {
    return (this.#self.peers.call(server, method, args, PATIENCE_MS) as Promise<A>).catch(() => null);
  }

  // ── leases ─────────────────────────────────────────────────────────────────────────────────────────────────────────

  /** Finds the servers that hold these topics; without topics: all owners. */
  sourcesOf(topics: readonly string[] | undefined): Sources {
    const { members, store } = this.#self.joined;
    const isAny = topics === undefined || topics.some((name) => String(name).endsWith('*'));
    const all = isAny ? members.owners : topics.map((name) => members.ownerOf(shardOf(String(name), store.shards)));
    const owners = new Set(all.filter((owner) => owner !== null));
    const others = [...owners].filter(({ name }) => name !== members.name && !members.isSilent(name));
    return {
      // A server that holds nothing lets the call wait as well, and checks it.
      isHere: owners.size > others.length || others.length === 0,
      others: others.map((owner) => ({
        name: owner.name,
        lease: (request) => this.unlessMoved(() => this.#leaseAt(owner, request)),
        readyNow: (request) => this.#atOnce(owner, 'ready', [request]).catch(() => []),
        ready: (request) => this.#at(owner, 'ready', [request]) as Promise<number[]>,
      })),
    };
  }

  /** Asks another server for tasks that are ready now. A server that does not answer soon must not hold up workers. */
  async #atOnce<M extends 'lease' | 'ready'>(owner: Peer, method: M, args: readonly unknown[]): Promise<Answer<M>> {
    try {
      return (await this.#call(owner, method, args, PATIENCE_MS)) as Answer<M>;
    } catch (error) {
      if (error instanceof PeerUnreachableError) this.#self.joined.members.silent(owner.name);
      throw error;
    }
  }

  async #leaseAt(owner: Peer, request: LeaseRequest): Promise<readonly LeasedTask[]> {
    const callId = this.#self.env.token();
    try {
      return await this.#atOnce(owner, 'lease', [callId, request]);
    } catch (error) {
      if (error instanceof PeerUnreachableError && error.wasSent) void this.#abandon(owner, callId);
      throw error;
    }
  }

  /** Tells a peer that its answer to a lease call has not arrived (`handouts.ts`). */
  async #abandon(owner: Peer, callId: string): Promise<void> {
    const { env, warn } = this.#self;
    for (let attempt = 1; (await this.askSoon(owner, 'abandon', [callId])) === null; attempt++) {
      if (this.#self.isStopped || !this.#self.joined.members.servers.some(({ name }) => name === owner.name)) return;
      if (attempt === ABANDON_ATTEMPTS) {
        warn({ address: owner.address }, 'failed to abandon a lease call; its tasks return when their leases end');
        return;
      }
      await pause(env, retryMs(env, attempt));
    }
  }

  /** Leases nothing from a server that stops, or has died. Another one has its topics soon. */
  async unlessMoved(lease: () => Promise<readonly LeasedTask[]>): Promise<readonly LeasedTask[]> {
    try {
      return await lease();
    } catch (error) {
      this.#mustBeMoved(error, 'lease', []);
      if (!this.#self.isStopped) await within(this.#self.env, PATIENCE_MS, this.#self.joined.members.look(), undefined);
      return [];
    }
  }

  // ── answers to peers ───────────────────────────────────────────────────────────────────────────────────────────────

  knows = (secret: string): boolean => {
    const own = this.#self.session?.members.secret;
    return own !== undefined && timingSafeEqual(sha256(secret), sha256(own));
  };

  async answer(method: string, body: Uint8Array, signal: AbortSignal): ReturnType<PeerAnswers['answer']> {
    const { members } = this.#self.joined;
    const args = fromWire(body) as readonly unknown[];
    const value = await this.#answer(method, args, signal);
    const unsent = (): void => {
      if (method === 'lease') this.#handouts.abandon(args[0] as string);
    };
    if (method === 'look') void members.look();
    return { body: toWire(value), unsent };
  }

  async #answer(method: string, args: readonly unknown[], signal: AbortSignal): Promise<unknown> {
    if (method === 'ping' || method === 'look') return null;
    if (method === 'lease') {
      const [callId, request] = args as readonly [string, LeaseRequest];
      return this.#handouts.add(callId, await this.#self.joined.queue.lease({ ...request, signal }));
    }
    if (method === 'abandon') {
      this.#handouts.abandon(args[0] as string);
      return true;
    }
    if (method === 'status') return this.#status();
    if (method === 'isPresent') return this.present.includes(args[0] as string);
    if (method === 'greet') {
      await this.#self.peers.call(args[0] as Peer, 'ping', [], PATIENCE_MS, signal).catch((error: unknown) => {
        throw new QueueError('invalid-input', `this server cannot reach it: ${(error as Error).message}`);
      });
      return null;
    }
    const isShare = method === 'share';
    const [called, ...rest] = (isShare ? args : [method, ...args]) as readonly [Method, ...unknown[]];
    if (!METHODS.has(called)) throw new QueueError('not-found');
    const given = WITH_SIGNAL.has(called) ? [...rest.slice(0, -1), { ...(rest.at(-1) as object), signal }] : rest;
    return isShare ? this.#share(called, given) : this.#here(called, given);
  }
}

const sha256 = (text: string): Buffer => createHash('sha256').update(text).digest();

/** Whether a call may be made again though it may have been carried out. */
function isRepeatable(method: Method, [, input, options]: readonly unknown[]): boolean {
  if (method === 'redrive')
    return (input as RedriveRequest).limit === undefined && (input as RedriveRequest).ids === undefined;
  if (method !== 'enqueue') return !ONCE.has(method);
  const tasks = [input].flat() as readonly (TaskInput | null)[];
  // A worker may have completed the first task meanwhile. Then the repetition would make a second one.
  if (tasks.some((task) => task?.onDuplicate === 'again')) return false;
  if ((options as EnqueueOptions | undefined)?.idempotencyKey !== undefined) return true;
  return tasks.every((task) => task?.messageId !== undefined);
}
