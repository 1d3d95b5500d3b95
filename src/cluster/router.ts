/**
 * Takes a call to the server that holds its topic, and answers such calls of peers. If the holder has died, the call waits
 * for the next one.
 */
import { QueueError } from '../core/errors.ts';
import { shardOf } from '../core/message.ts';
import type { PeerAnswers } from '../core/wire.ts';
import type { EngineQueue } from '../engine/queue.ts';
import type { EnqueueOptions, LeasedTask, LeaseRequest, Queue, TaskInput } from '../queue/api.ts';
import { measured } from '../queue/measures.ts';
import type { Sources } from './lease.ts';
import type { Membership, Session } from './membership.ts';
import { type Peer, PeerUnreachableError } from './peers.ts';
import { fromWire, toWire } from './wire.ts';

/** A call waits this long until its topic has a holder that answers. */
const HOLDER_MS = 30_000;
/** A server that has to answer at once may take so long. */
const PATIENCE_MS = 2_000;

/** Calls that a server answers for other servers, about its own topics. */
type Calls = EngineQueue & EngineQueue['keyStore'];
type Method = {
  [M in keyof Calls]: Calls[M] extends (...args: never[]) => Promise<unknown> ? M : never;
}[keyof Calls] &
  string;
const OF_KEYS: ReadonlySet<string> = new Set(['readKeys', 'readKeysVersion', 'changeKeys'] satisfies Method[]);
const METHODS: ReadonlySet<string> = new Set([
  ...OF_KEYS,
  ...(['enqueue', 'lease', 'ready', 'settle', 'task', 'taskByMessageId', 'tasks', 'cancel'] satisfies Method[]),
  ...(['reschedule', 'topic', 'configure', 'prefix', 'learn', 'purge', 'redrive', 'topics'] satisfies Method[]),
  ...(['survey', 'letters', 'workers', 'endLeases', 'cursors', 'why', 'drained'] satisfies Method[]),
  ...(['setSchedule', 'schedule', 'schedules', 'deleteSchedule'] satisfies Method[]),
]);
/** Calls that end when their caller has gone. */
const WITH_SIGNAL: ReadonlySet<string> = new Set(['lease', 'ready', 'task', 'drained'] satisfies Method[]);
/** If it is not known whether one of these was carried out, a second call could fail, or do it twice. */
const ONCE: ReadonlySet<string> = new Set(['cancel', 'deleteSchedule'] satisfies Method[]);

type Answer<M extends Method> = Awaited<ReturnType<Calls[M]>>;
/** The answer of one server for all topics that it holds. */
interface Share<A> {
  /** How many shards those are. Together they have to be all. */
  readonly shards: number;
  readonly answer: A;
}

export class Router implements PeerAnswers {
  readonly present: string[] = [];
  readonly #self: Membership;
  readonly #status: Queue['status'];

  constructor(self: Membership, status: Queue['status']) {
    this.#self = self;
    this.#status = status;
  }

  /** Calls the holder of a topic. Null: the holder of schedules, keys, and settings of prefixes. */
  async of<M extends Method>(topic: string | null, method: M, args: Parameters<Calls[M]>): Promise<Answer<M>> {
    const shard = topic === null ? 0 : shardOf(String(topic), this.#self.joined.keyspace.shards);
    return this.untilHeld(method, args, ({ store, members }) => {
      if (store.holds(shard)) return this.#here(method, args) as Promise<Answer<M>>;
      const holder = members.holderOf(shard);
      const isOther = holder !== null && holder.name !== members.name;
      return isOther ? (this.#at(holder, method, args) as Promise<Answer<M>>) : null;
    });
  }

  /** Calls all servers that hold topics. */
  async each<M extends Method>(method: M, args: Parameters<Calls[M]>): Promise<readonly Answer<M>[]> {
    return this.untilHeld(method, args, async ({ members, keyspace }) => {
      const ask = (holder: Peer) =>
        holder.name === members.name ? this.#share(method, args) : this.#at(holder, method, args, true);
      const all = (await Promise.all(members.holders.map(ask))) as readonly Share<Answer<M>>[];
      if (all.reduce((sum, { shards }) => sum + shards, 0) !== keyspace.shards) throw new QueueError('not-holder');
      return all.map(({ answer }) => answer);
    });
  }

  /** Answers for all shards that this server holds. */
  async #share(method: Method, args: readonly unknown[]): Promise<Share<unknown>> {
    // Counts would be too low, and a crawl would look finished.
    if (this.#self.joined.members.isLoading) throw new QueueError('not-holder');
    const before = this.#self.held().join();
    const answer = await this.#here(method, args);
    const held = this.#self.held();
    if (held.join() !== before) throw new QueueError('not-holder');
    return { shards: held.length, answer };
  }

  /** Makes a call again while topics change hands. @param attempt null: not all of its topics have a holder */
  async untilHeld<T>(
    method: Method,
    args: readonly unknown[],
    attempt: (session: Session) => Promise<T> | null,
  ): Promise<T> {
    const deadline = this.#self.env.monotonic() + HOLDER_MS;
    for (;;) {
      try {
        const answer = attempt(this.#self.joined);
        if (answer !== null) return await answer;
      } catch (error) {
        this.#mustBeMoved(error, method, args);
      }
      if (this.#self.isStopped) throw new QueueError('shutting-down');
      if (this.#self.env.monotonic() >= deadline) throw new QueueError('not-holder');
      await this.#self.joined.members.look();
    }
  }

  /** @throws the error, unless the call can be made again */
  #mustBeMoved(error: unknown, method: Method, args: readonly unknown[]): void {
    if (error instanceof PeerUnreachableError) {
      if (error.wasSent && !isRepeatable(method, args)) throw new QueueError('outcome-unknown', undefined, [], error);
      return;
    }
    const isMoved = error instanceof QueueError && (error.code === 'not-holder' || error.code === 'shutting-down');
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
    const { signal, ...rest } = WITH_SIGNAL.has(method) ? (args.at(-1) as { readonly signal?: AbortSignal }) : {};
    const sent = signal === undefined ? args : [...args.slice(0, -1), rest];
    return measured(
      this.#self.joined.queue.measures().peerCall(method),
      this.#self.env.monotonic,
      () => this.#self.peers.call(peer, isShare ? 'share' : method, isShare ? [method, ...sent] : sent, signal),
      (error) => error instanceof PeerUnreachableError,
    );
  }

  /** @returns null if the server gives no answer */
  askSoon<A>(server: Peer, method: string, args: readonly unknown[]): Promise<A | null> {
    const answer = this.#self.peers.call(server, method, args, AbortSignal.timeout(PATIENCE_MS)) as Promise<A>;
    return answer.catch(() => null);
  }

  // ── leases ─────────────────────────────────────────────────────────────────────────────────────────────────────────

  /** Finds the servers that hold these topics; without topics: all holders. */
  sourcesOf(topics: readonly string[] | undefined): Sources {
    const { members, store } = this.#self.joined;
    const isAny = topics === undefined || topics.some((name) => String(name).endsWith('*'));
    const all = isAny ? members.holders : topics.map((name) => members.holderOf(shardOf(String(name), store.shards)));
    const holders = new Set(all.filter((holder) => holder !== null));
    const others = [...holders].filter(({ name }) => name !== members.name && !members.isSilent(name));
    return {
      // A server that holds nothing lets the call wait as well, and checks it.
      isHere: holders.size > others.length || others.length === 0,
      others: others.map((holder) => ({
        name: holder.name,
        lease: (request) => this.unlessMoved(() => this.#atOnce(holder, 'lease', request)),
        readyNow: (request) => this.#atOnce(holder, 'ready', request).catch(() => []),
        ready: (request) => this.#at(holder, 'ready', [request]) as Promise<number[]>,
      })),
    };
  }

  /** Asks another server for tasks that are ready now. A server that does not answer soon must not hold up workers. */
  async #atOnce<M extends 'lease' | 'ready'>(holder: Peer, method: M, request: LeaseRequest): Promise<Answer<M>> {
    const patience = new AbortController();
    const cancel = this.#self.env.timer(PATIENCE_MS, () => {
      this.#self.joined.members.silent(holder.name);
      patience.abort();
    });
    try {
      return (await this.#at(holder, method, [{ ...request, signal: patience.signal }])) as Answer<M>;
    } finally {
      cancel();
    }
  }

  /** Leases nothing from a server that stops, or has died. Another one has its topics soon. */
  async unlessMoved(lease: () => Promise<readonly LeasedTask[]>): Promise<readonly LeasedTask[]> {
    try {
      return await lease();
    } catch (error) {
      this.#mustBeMoved(error, 'lease', []);
      if (!this.#self.isStopped) await this.#self.joined.members.look();
      return [];
    }
  }

  // ── answers to peers ───────────────────────────────────────────────────────────────────────────────────────────────

  knows = (secret: string): boolean => secret === this.#self.session?.members.secret;

  async answer(method: string, body: Uint8Array, signal: AbortSignal): ReturnType<PeerAnswers['answer']> {
    const { queue, members } = this.#self.joined;
    const args = fromWire(body) as readonly unknown[];
    const value = await this.#answer(method, args, signal);
    const unsent = (): void => {
      if (method !== 'lease') return;
      const release = (value as readonly LeasedTask[]).map(({ leaseId }) => ({ leaseId }));
      queue.settle({ release }).catch(() => {});
    };
    if (method === 'look') void members.look();
    return { body: toWire(value), unsent };
  }

  async #answer(method: string, args: readonly unknown[], signal: AbortSignal): Promise<unknown> {
    if (method === 'ping' || method === 'look') return null;
    if (method === 'status') return this.#status();
    if (method === 'isPresent') return this.present.includes(args[0] as string);
    if (method === 'greet') {
      await this.#self.peers.call(args[0] as Peer, 'ping', [], signal).catch((error: unknown) => {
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

/** Whether a call may be made again though it may have been carried out. */
function isRepeatable(method: Method, [, input, options]: readonly unknown[]): boolean {
  if (method !== 'enqueue') return !ONCE.has(method);
  if ((options as EnqueueOptions | undefined)?.idempotencyKey !== undefined) return true;
  return [input].flat().every((task) => (task as TaskInput | null)?.messageId !== undefined);
}
