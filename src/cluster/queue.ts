/**
 * The queue on a Cassandra keyspace that several servers share. Each topic belongs to one server, its holder. This file passes
 * each call on to the holder of its topic, or to the engine in this process. If the holder has died, the call waits for the
 * next one.
 */

import { QueueError } from '../core/errors.ts';
import { parseLeaseToken } from '../core/lease-token.ts';
import { shardOf } from '../core/message.ts';
import { isPrefix } from '../core/names.ts';
import type { TlsSource } from '../core/tls.ts';
import type { PeerAnswers } from '../core/wire.ts';
import { Counters } from '../engine/counters.ts';
import type { Surroundings } from '../engine/engine.ts';
import { reasonOf } from '../engine/errors.ts';
import { EngineQueue } from '../engine/queue.ts';
import type {
  EnqueueOptions,
  EnqueueResult,
  LeasedTask,
  LeaseRequest,
  LetterSurvey,
  Queue,
  QueueStatus,
  Readiness,
  RedriveRequest,
  RedriveResult,
  ScheduleInput,
  ServerInfo,
  SettleItem,
  SettleRequest,
  SettleResult,
  SurveyRequest,
  TaskInput,
  TopicInfo,
  TopicPage,
  TopicSurvey,
  WorkerSurvey,
} from '../queue/api.ts';
import type { Environment } from '../queue/environment.ts';
import { Keyring, type KeyStore } from '../queue/keys.ts';
import type { QueueLogger } from '../queue/logger.ts';
import { Measures, measured } from '../queue/measures.ts';
import { traceLease } from '../queue/spans.ts';
import type { Keyspace } from '../storage/cassandra/keyspace.ts';
import { joinKeyspace } from '../storage/cassandra/open.ts';
import type { CassandraStore } from '../storage/cassandra/store.ts';
import { StoreUnavailableError } from '../storage/store.ts';
import { joinLetters, joinRedrives, joinSurveys, joinWorkers, sumOf } from './join.ts';
import { Leasing, type Sources } from './lease.ts';
import { Members } from './members.ts';
import { type Peer, Peers, PeerUnreachableError } from './peers.ts';
import { fromWire, toWire } from './wire.ts';

/** A call waits for so long until its topic has a holder that answers. */
const HOLDER_MS = 30_000;
const AGAIN_MS = 500;
const OPEN_AGAIN_MS = 1_000;
/** A start waits for so long until all topics have a server. Afterwards calls wait for that. */
const START_MS = 10_000;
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

type PurgeOptions = NonNullable<Parameters<Queue['purge']>[1]>;
type DrainedOptions = NonNullable<Parameters<Queue['drained']>[1]>;
type Answer<M extends Method> = Awaited<ReturnType<Calls[M]>>;
/** The answer of one server for all topics that it holds. */
interface Share<A> {
  /** How many shards those are. Together they have to be all. */
  readonly shards: number;
  readonly answer: A;
}

/** This server's part in the cluster. If other servers take its shards, it ends the session and begins a new one. */
interface Session {
  readonly keyspace: Keyspace;
  readonly store: CassandraStore;
  readonly queue: EngineQueue;
  readonly members: Members;
}

export class SharedQueue implements Queue {
  readonly keys: Keyring;
  readonly #present: string[] = [];
  readonly #env: Environment & Pick<Surroundings, 'maxPayloadBytes'>;
  readonly #log: QueueLogger;
  readonly #peers: Peers;
  readonly #leasing: Leasing;
  readonly #startedAt: number;
  /** Null: the database was not reached yet. */
  #session: Session | null = null;
  #unreached = '';
  #address: string | null = null;
  #wasReady = false;
  #closeListener = (): void => {};
  #stopped: Promise<void> | null = null;

  private constructor(env: Environment, log: QueueLogger, tls: TlsSource) {
    // One clock for all servers: the database's.
    this.#env = { ...env, now: () => this.#session?.keyspace.clock.now() ?? env.now() };
    this.#log = log;
    this.#startedAt = env.now();
    this.#peers = new Peers(tls, log);
    const here = {
      lease: (request: LeaseRequest, interrupt?: AbortSignal) =>
        this.#unlessMoved(() => this.#joined.queue.leaseUntil(request, interrupt)),
      ready: (request: LeaseRequest) => this.#joined.queue.ready(request),
    };
    this.#leasing = new Leasing(env, here, (topics) => this.#sourcesOf(topics));
    const keyStore: KeyStore = {
      readKeys: () => this.#of(null, 'readKeys', []),
      readKeysVersion: () => this.#of(null, 'readKeysVersion', []),
      changeKeys: (change) => this.#of(null, 'changeKeys', [change]),
    };
    this.keys = new Keyring(keyStore, this.#env);
  }

  /**
   * Starts a queue on a keyspace, which it closes when it stops.
   * @param reachMs how long to wait for a database that cannot be reached. Then the queue goes on trying, and calls fail with
   * `store-unavailable` meanwhile. Absent: it has to be there
   * @throws what `open` throws
   */
  static async start(
    open: () => Promise<Keyspace>,
    env: Environment & Pick<Surroundings, 'maxPayloadBytes'>,
    log: QueueLogger,
    { tls = {}, reachMs }: { readonly tls?: TlsSource | undefined; readonly reachMs?: number | undefined },
  ): Promise<SharedQueue> {
    const queue = new SharedQueue(env, log, tls);
    const deadline = env.monotonic() + (reachMs ?? 0);
    for (let isLate = false; !isLate; ) {
      try {
        await queue.#begin(open);
        await queue.#untilComplete(START_MS);
        return queue;
      } catch (error) {
        isLate = env.monotonic() >= deadline;
        const isAway = error instanceof StoreUnavailableError;
        if (!isAway || (isLate && reachMs === undefined)) throw error;
        queue.#tellUnreached(error);
        if (!isLate) await queue.#pause(OPEN_AGAIN_MS);
      }
    }
    void queue.#reach(open);
    return queue;
  }

  /** So that a call right after the start finds all tasks. */
  async #untilComplete(ms: number): Promise<void> {
    const deadline = this.#env.monotonic() + ms;
    const { members } = this.#joined;
    while (!members.isComplete && this.#env.monotonic() < deadline) await members.look();
  }

  /** Whatever keeps the queue from its database by now may be put right. */
  async #reach(open: () => Promise<Keyspace>): Promise<void> {
    while (this.#stopped === null) {
      await this.#pause(OPEN_AGAIN_MS);
      try {
        await this.#begin(open);
        return;
      } catch (error) {
        this.#tellUnreached(error);
      }
    }
  }

  #tellUnreached(error: unknown): void {
    this.#unreached = `the server has not reached its store yet: ${reasonOf(error)}`;
    this.#log.warn({ err: error }, 'failed to open the store; will retry');
  }

  #pause(ms: number): Promise<void> {
    return new Promise((resolve) => this.#env.timer(ms, resolve));
  }

  /** @throws QueueError `store-unavailable` */
  get #joined(): Session {
    if (this.#session === null) throw new QueueError('store-unavailable', this.#unreached);
    return this.#session;
  }

  async #begin(open: () => Promise<Keyspace>): Promise<void> {
    const keyspace = await open();
    await this.#join(keyspace).catch(async (error: unknown) => {
      await keyspace.close();
      throw error;
    });
  }

  async #join(keyspace: Keyspace): Promise<void> {
    const store = await joinKeyspace(keyspace);
    const surroundings = { ...this.#env, soon: setImmediate, everywhere: this as Pick<Queue, 'enqueue' | 'topic'> };
    const queue = await EngineQueue.start(store, surroundings, this.#log);
    const members = new Members({
      ...{ store, env: this.#env, peers: this.#peers, log: this.#log },
      enter: (shards) => queue.enter(shards),
      leave: (letGo) => queue.leave(letGo),
      activeLogs: (shard) => queue.activeLogs(shard),
      changed: () => this.#leasing.changed(),
      deposed: () => void this.#renew(members),
    });
    try {
      await members.start();
    } catch (error) {
      members.stop();
      queue.stop().catch(() => {});
      throw error;
    }
    this.#session = { keyspace, store, queue, members };
    if (this.#address !== null) await members.reachableAt(this.#address);
    if (this.#stopped !== null) await this.#leave();
  }

  /** Another server has taken the shards of this one, which forgets all and takes part again. */
  async #renew(members: Members): Promise<void> {
    const { keyspace, queue, members: present } = this.#joined;
    if (members !== present || this.#stopped !== null) return;
    members.stop();
    this.#log.warn({}, 'other servers presumed this one dead and took its topics; joining again');
    queue.stop().catch(() => {});
    while (this.#stopped === null) {
      try {
        await this.#join(keyspace);
        return;
      } catch (error) {
        this.#log.warn({ err: error }, 'failed to join the other servers; will retry');
        await this.#pause(AGAIN_MS);
      }
    }
  }

  // ── calls between servers ───────────────────────────────────────────────────────────────────────────────────────

  /** Other servers reach this one here from now on. */
  async reachableAt(address: string): Promise<void> {
    this.#address = address;
    await this.#session?.members.reachableAt(address);
  }

  /** Listens for other servers, for a program that has no HTTP server of its own. */
  async listen(host: string, port: number): Promise<void> {
    const { listenForPeers } = await import('./listen.ts');
    const { url, close } = await listenForPeers(this.peers, host, port);
    this.#closeListener = close;
    await this.reachableAt(url);
  }

  /** Answers calls of other servers. */
  readonly peers: PeerAnswers = {
    present: this.#present,
    knows: (secret) => secret === this.#session?.members.secret,
    answer: (...call) => this.#answerPeer(...call),
  };

  async #answerPeer(method: string, body: Uint8Array, signal: AbortSignal): ReturnType<PeerAnswers['answer']> {
    const { queue, members } = this.#joined;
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
    if (method === 'status') return this.status();
    if (method === 'isPresent') return this.#present.includes(args[0] as string);
    if (method === 'greet') {
      await this.#peers.call(args[0] as Peer, 'ping', [], signal).catch((error: unknown) => {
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

  async #here(method: Method, args: readonly unknown[]): Promise<unknown> {
    const { queue } = this.#joined;
    const target = OF_KEYS.has(method) ? queue.keyStore : queue;
    return (target as unknown as Record<string, (...args: readonly unknown[]) => Promise<unknown>>)[method]!(...args);
  }

  /** @param isShare asks for all that the server holds */
  #at(peer: Peer, method: Method, args: readonly unknown[], isShare = false): Promise<unknown> {
    const { signal, ...rest } = WITH_SIGNAL.has(method) ? (args.at(-1) as { readonly signal?: AbortSignal }) : {};
    const sent = signal === undefined ? args : [...args.slice(0, -1), rest];
    return measured(
      this.#joined.queue.measures().peerCall(method),
      this.#env.monotonic,
      () => this.#peers.call(peer, isShare ? 'share' : method, isShare ? [method, ...sent] : sent, signal),
      (error) => error instanceof PeerUnreachableError,
    );
  }

  /** Calls the holder of a topic. Null: the holder of schedules, keys, and settings of prefixes. */
  async #of<M extends Method>(topic: string | null, method: M, args: Parameters<Calls[M]>): Promise<Answer<M>> {
    const shard = topic === null ? 0 : shardOf(String(topic), this.#joined.keyspace.shards);
    return this.#untilHeld(method, args, ({ store, members }) => {
      if (store.holds(shard)) return this.#here(method, args) as Promise<Answer<M>>;
      const holder = members.holderOf(shard);
      const isOther = holder !== null && holder.name !== members.name;
      return isOther ? (this.#at(holder, method, args) as Promise<Answer<M>>) : null;
    });
  }

  /** Calls all servers that hold topics. */
  async #each<M extends Method>(method: M, args: Parameters<Calls[M]>): Promise<readonly Answer<M>[]> {
    const shares = await this.#untilHeld(method, args, async ({ members }) => {
      const shares = members.holders.map(
        (holder) =>
          (holder.name === members.name ? this.#share(method, args) : this.#at(holder, method, args, true)) as Promise<
            Share<Answer<M>>
          >,
      );
      const all = await Promise.all(shares);
      const count = all.reduce((sum, { shards }) => sum + shards, 0);
      if (count !== this.#joined.keyspace.shards) throw new QueueError('not-holder');
      return all;
    });
    return shares.map(({ answer }) => answer);
  }

  /** Answers for all shards that this server holds. */
  async #share(method: Method, args: readonly unknown[]): Promise<Share<unknown>> {
    // Counts would be too low, and a crawl would look finished.
    if (this.#joined.members.isLoading) throw new QueueError('not-holder');
    const before = this.#held().join();
    const answer = await this.#here(method, args);
    const held = this.#held();
    if (held.join() !== before) throw new QueueError('not-holder');
    return { shards: held.length, answer };
  }

  /** Makes a call again while topics change hands. @param attempt null: not all of its topics have a holder */
  async #untilHeld<T>(
    method: Method,
    args: readonly unknown[],
    attempt: (session: Session) => Promise<T> | null,
  ): Promise<T> {
    const deadline = this.#env.monotonic() + HOLDER_MS;
    for (;;) {
      try {
        const answer = attempt(this.#joined);
        if (answer !== null) return await answer;
      } catch (error) {
        this.#mustBeMoved(error, method, args);
      }
      if (this.#stopped !== null) throw new QueueError('shutting-down');
      if (this.#env.monotonic() >= deadline) throw new QueueError('not-holder');
      await this.#joined.members.look();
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

  // ── tasks ───────────────────────────────────────────────────────────────────────────────────────────────────────

  enqueue(topic: string, tasks: readonly TaskInput[], options?: EnqueueOptions): Promise<readonly EnqueueResult[]>;
  enqueue(topic: string, task: TaskInput, options?: EnqueueOptions): Promise<EnqueueResult>;
  enqueue(topic: string, input: never, options: EnqueueOptions = {}): Promise<never> {
    return this.#of(topic, 'enqueue', [topic, input, options]) as Promise<never>;
  }

  async lease(request: LeaseRequest = {}): Promise<readonly LeasedTask[]> {
    const tasks = await traceLease(() => this.#leasing.lease(request, () => this.#stopped !== null));
    if (tasks.length > 0 && request.signal?.aborted) {
      await this.settle({ release: tasks.map(({ leaseId }) => ({ leaseId })) });
      return [];
    }
    if (tasks.length === 0 && this.#stopped !== null && !request.signal?.aborted) throw new QueueError('shutting-down');
    return tasks;
  }

  /** Finds the servers that hold these topics; without topics: all holders. */
  #sourcesOf(topics: readonly string[] | undefined): Sources {
    const { members, store } = this.#joined;
    const isAny = topics === undefined || topics.some((name) => String(name).endsWith('*'));
    const all = isAny ? members.holders : topics.map((name) => members.holderOf(shardOf(String(name), store.shards)));
    const holders = new Set(all.filter((holder) => holder !== null));
    const others = [...holders].filter(({ name }) => name !== members.name && !members.isSilent(name));
    return {
      // A server that holds nothing lets the call wait as well, and checks it.
      isHere: holders.size > others.length || others.length === 0,
      others: others.map((holder) => ({
        name: holder.name,
        lease: (request) => this.#unlessMoved(() => this.#atOnce(holder, 'lease', request)),
        readyNow: (request) => this.#atOnce(holder, 'ready', request).catch(() => []),
        ready: (request) => this.#at(holder, 'ready', [request]) as Promise<number[]>,
      })),
    };
  }

  /** Asks another server for tasks that are ready now. A server that does not answer soon must not hold up workers. */
  async #atOnce<M extends 'lease' | 'ready'>(holder: Peer, method: M, request: LeaseRequest): Promise<Answer<M>> {
    const patience = new AbortController();
    const cancel = this.#env.timer(PATIENCE_MS, () => {
      this.#joined.members.silent(holder.name);
      patience.abort();
    });
    try {
      return (await this.#at(holder, method, [{ ...request, signal: patience.signal }])) as Answer<M>;
    } finally {
      cancel();
    }
  }

  /** Leases nothing from a server that stops, or has died. Another one has its topics soon. */
  async #unlessMoved(lease: () => Promise<readonly LeasedTask[]>): Promise<readonly LeasedTask[]> {
    try {
      return await lease();
    } catch (error) {
      this.#mustBeMoved(error, 'lease', []);
      if (this.#stopped === null) await this.#joined.members.look();
      return [];
    }
  }

  settle(request: SettleRequest): Promise<SettleResult> {
    return this.#untilHeld('settle', [request], ({ members }) => {
      const parts = this.#partsOf(request);
      if (parts.size > 1) return this.#settleEach(request, parts);
      const [holder = members.name] = parts.keys();
      if (holder === members.name) return this.#here('settle', [request]) as Promise<SettleResult>;
      const peer = members.servers.find(({ name }) => name === holder);
      return peer === undefined ? null : (this.#at(peer, 'settle', [request]) as Promise<SettleResult>);
    });
  }

  /** The items by their holders. Those without a sound lease id are refused here. */
  #partsOf(request: SettleRequest): ReadonlyMap<string, SettleRequest> {
    const { members, store } = this.#joined;
    const holderOf = (leaseId: unknown): string => {
      const token = typeof leaseId === 'string' ? parseLeaseToken(leaseId) : null;
      return token === null
        ? members.name
        : (members.holderOf(shardOf(token.place.topic, store.shards))?.name ?? 'nobody');
    };
    const parts = new Map<string, Record<string, unknown[]>>();
    for (const [kind, items] of Object.entries(request ?? {})) {
      if (!Array.isArray(items)) return new Map();
      for (const item of items) {
        const holder = holderOf(item?.leaseId);
        const part = parts.get(holder) ?? {};
        parts.set(holder, part);
        part[kind] ??= [];
        part[kind].push(item);
      }
    }
    return parts as ReadonlyMap<string, SettleRequest>;
  }

  async #settleEach(request: SettleRequest, parts: ReadonlyMap<string, SettleRequest>): Promise<SettleResult> {
    const answers = await Promise.all([...parts.values()].map((part) => this.settle(part)));
    const inOrder = (kind: keyof SettleResult): readonly SettleItem[] => {
      const found = new Map<string, SettleItem[]>();
      for (const item of answers.flatMap((answer) => answer[kind])) {
        found.set(item.leaseId, [...(found.get(item.leaseId) ?? []), item]);
      }
      return (request[kind] ?? []).map(({ leaseId }) => found.get(leaseId)!.shift()!);
    };
    return {
      ...{ ack: inOrder('ack'), nack: inOrder('nack'), extend: inOrder('extend') },
      ...{ progress: inOrder('progress'), release: inOrder('release') },
    };
  }

  task(topic: string, id: string, options: Parameters<Queue['task']>[2] = {}) {
    return this.#of(topic, 'task', [topic, id, options]);
  }

  taskByMessageId(topic: string, messageId: string) {
    return this.#of(topic, 'taskByMessageId', [topic, messageId]);
  }

  tasks(topic: string, request: Parameters<Queue['tasks']>[1] = {}) {
    return this.#of(topic, 'tasks', [topic, request]);
  }

  cancel(topic: string, id: string, reason?: string) {
    return this.#of(topic, 'cancel', reason === undefined ? [topic, id] : [topic, id, reason]);
  }

  reschedule(topic: string, id: string, change: Parameters<Queue['reschedule']>[2]) {
    return this.#of(topic, 'reschedule', [topic, id, change]);
  }

  // ── topics ──────────────────────────────────────────────────────────────────────────────────────────────────────

  async topic(topic: string): Promise<TopicInfo> {
    if (!isPrefix(topic)) return this.#of(topic, 'topic', [topic]);
    const [settings, infos] = await Promise.all([this.#of(null, 'topic', [topic]), this.#each('topic', [topic])]);
    return {
      ...settings,
      counts: sumOf(infos.map(({ counts }) => counts)),
      done: infos.reduce((sum, { done = 0 }) => sum + done, 0),
    };
  }

  async configure(topic: string, patch: Parameters<Queue['configure']>[1]): Promise<TopicInfo> {
    if (!isPrefix(topic)) return this.#of(topic, 'configure', [topic, patch]);
    await this.#of(null, 'configure', [topic, patch]);
    await this.#tell(topic);
    return this.topic(topic);
  }

  /** Tells all servers what was set for a prefix just now. They would see it in the tables some seconds later. */
  async #tell(prefix: string): Promise<void> {
    const row = await this.#of(null, 'prefix', [prefix]);
    if (row !== null) await this.#each('learn', [row]);
  }

  pause(topic: string) {
    return this.configure(topic, { paused: true });
  }

  resume(topic: string) {
    return this.configure(topic, { paused: false });
  }

  async purge(topic: string, options: PurgeOptions = {}): Promise<void> {
    if (!isPrefix(topic)) return this.#of(topic, 'purge', [topic, options]);
    await this.#each('purge', [topic, {}]);
    if (!options.forget) return;
    await this.#of(null, 'purge', [topic, options]);
    await this.#tell(topic);
  }

  async redrive(topic: string, request: RedriveRequest = {}): Promise<RedriveResult> {
    if (!isPrefix(topic)) return this.#of(topic, 'redrive', [topic, request]);
    if (request.limit === undefined) return joinRedrives(await this.#each('redrive', [topic, request]));
    // One server after the other: together they must not go beyond the limit.
    const results: RedriveResult[] = [];
    for (const { name } of this.#joined.members.holders) {
      const { redriven } = joinRedrives(results);
      if (redriven >= request.limit) break;
      const args = [topic, { ...request, limit: request.limit - redriven }] as const;
      const result = await this.#untilHeld('redrive', args, ({ members }) => {
        if (name === members.name) return this.#here('redrive', args);
        const peer = members.servers.find((server) => server.name === name);
        return peer === undefined ? null : this.#at(peer, 'redrive', args);
      });
      results.push(result as RedriveResult);
    }
    return joinRedrives(results);
  }

  async topics(request: Parameters<Queue['topics']>[0] = {}): Promise<TopicPage> {
    const pages = await this.#each('topics', [request]);
    const found = pages.flatMap(({ topics }) => topics);
    const { limit = 100 } = request;
    const topics = found.sort((a, b) => (a.topic < b.topic ? -1 : 1)).slice(0, limit);
    const isMore = found.length > limit || pages.some(({ after }) => after !== undefined);
    return isMore && topics.length > 0 ? { topics, after: topics.at(-1)!.topic } : { topics };
  }

  async survey(request: SurveyRequest = {}, only?: readonly string[]): Promise<TopicSurvey> {
    return joinSurveys(await this.#each('survey', only === undefined ? [request] : [request, only]), request);
  }

  async letters(prefix = '', only?: readonly string[]): Promise<LetterSurvey> {
    return joinLetters(await this.#each('letters', only === undefined ? [prefix] : [prefix, only]));
  }

  async workers(): Promise<WorkerSurvey> {
    return joinWorkers(await this.#each('workers', []));
  }

  async endLeases(worker: string, only?: readonly string[]): Promise<void> {
    const isPresent = await this.#untilHeld('endLeases', [worker], async ({ members }) => {
      const others = members.servers.filter(({ name }) => name !== members.name);
      const answers = await Promise.all(others.map((server) => this.#askSoon<boolean>(server, 'isPresent', [worker])));
      // The worker may be connected to a server that gives no answer.
      if (answers.includes(null)) throw new QueueError('not-holder');
      return answers.includes(true);
    });
    if (!isPresent) await this.#each('endLeases', only === undefined ? [worker] : [worker, only]);
  }

  cursors(topic: string) {
    return this.#of(topic, 'cursors', [topic]);
  }

  why(topic: string, id?: string) {
    return this.#of(topic, 'why', id === undefined ? [topic] : [topic, id]);
  }

  drained(topic: string, options: Parameters<Queue['drained']>[1] = {}) {
    return isPrefix(topic) ? this.#drainedBelow(topic, options) : this.#of(topic, 'drained', [topic, options]);
  }

  async #drainedBelow(prefix: string, options: DrainedOptions): Promise<boolean> {
    const { timeoutMs, signal } = options;
    const deadline = this.#env.monotonic() + (timeoutMs ?? Number.POSITIVE_INFINITY);
    for (let lastDone: number | null = null; ; ) {
      const { counts, done } = await this.topic(prefix);
      const isEmpty = counts.ready + counts.delayed + counts.leased === 0;
      // A task can end at one server and have a successor at another, while the counts come in. Then `done` rises.
      if (isEmpty && done === lastDone) return true;
      lastDone = isEmpty ? done! : null;
      if (isEmpty) continue;
      const leftMs = Math.max(0, Math.ceil(deadline - this.#env.monotonic()));
      if (leftMs === 0 || signal?.aborted || this.#stopped !== null) return false;
      await this.#each('drained', [prefix, timeoutMs === undefined ? options : { ...options, timeoutMs: leftMs }]);
    }
  }

  // ── schedules ───────────────────────────────────────────────────────────────────────────────────────────────────

  setSchedule(name: string, schedule: ScheduleInput) {
    return this.#of(null, 'setSchedule', [name, schedule]);
  }

  schedule(name: string) {
    return this.#of(null, 'schedule', [name]);
  }

  schedules(request: Parameters<Queue['schedules']>[0] = {}) {
    return this.#of(null, 'schedules', [request]);
  }

  deleteSchedule(name: string) {
    return this.#of(null, 'deleteSchedule', [name]);
  }

  // ── this server ─────────────────────────────────────────────────────────────────────────────────────────────────

  backup() {
    return this.#joined.queue.backup();
  }

  status(): QueueStatus {
    if (this.#session === null) {
      return {
        ...{ startedAt: this.#startedAt, store: 'not reached yet', space: null, activeTopics: 0 },
        ...{ shards: { held: 0, of: 0 }, servers: 1, ready: 0, delayed: 0, leased: 0, dead: 0 },
        ...{ oldestReadyMs: null, waiting: 0, ...new Counters() },
      };
    }
    const { queue, members, store } = this.#joined;
    return {
      ...queue.status(),
      shards: { held: this.#held().length, of: store.shards },
      servers: members.servers.length,
      waiting: this.#leasing.waiting,
    };
  }

  async servers(): Promise<readonly ServerInfo[]> {
    if (this.#session === null) return [{ name: 'this server', address: null, shards: [], status: this.status() }];
    const { members, store } = this.#joined;
    const holders = Array.from({ length: store.shards }, (_, shard) => members.holderOf(shard)?.name);
    return Promise.all(
      members.servers.map(async (server) => ({
        ...{ name: server.name, address: server.address },
        shards: holders.flatMap((name, shard) => (name === server.name ? [shard] : [])),
        status: server.name === members.name ? this.status() : await this.#askSoon<QueueStatus>(server, 'status', []),
      })),
    );
  }

  /** @returns null if the server gives no answer */
  async #askSoon<A>(server: Peer, method: string, args: readonly unknown[]): Promise<A | null> {
    const patience = new AbortController();
    const cancel = this.#env.timer(PATIENCE_MS, () => patience.abort());
    try {
      return (await this.#peers.call(server, method, args, patience.signal)) as A;
    } catch {
      return null;
    } finally {
      cancel();
    }
  }

  #held(): readonly number[] {
    const { store } = this.#joined;
    return Array.from({ length: store.shards }, (_, shard) => shard).filter((shard) => store.holds(shard));
  }

  measures() {
    return this.#session?.queue.measures() ?? new Measures();
  }

  get leasesHeld(): number {
    return this.#session?.queue.leasesHeld ?? 0;
  }

  busiest() {
    return this.#joined.queue.busiest();
  }

  async readiness(): Promise<Readiness> {
    if (this.#stopped !== null) return { ready: false, reasons: ['the server is shutting down'] };
    if (this.#session === null) return { ready: false, reasons: [this.#unreached] };
    const readiness = await this.#session.queue.readiness();
    if (!readiness.ready) return readiness;
    this.#wasReady ||= this.#session.members.isComplete;
    // Later on, calls wait for a topic that has no holder.
    return this.#wasReady ? readiness : { ready: false, reasons: ['some topics have no server yet'] };
  }

  stop(): Promise<void> {
    this.#stopped ??= this.#stop();
    return this.#stopped;
  }

  async #stop(): Promise<void> {
    await Promise.resolve();
    this.#closeListener();
    this.#leasing.changed();
    if (this.#session !== null) await this.#leave();
    await this.#peers.close();
  }

  async #leave(): Promise<void> {
    const { keyspace, queue, members, store } = this.#joined;
    members.stop();
    await queue.stop();
    await store.shardTable.announce(null, '').catch(() => {});
    members.tellOthers();
    await keyspace.close();
  }
}

/** Whether a call may be made again though it may have been carried out. */
function isRepeatable(method: Method, [, input, options]: readonly unknown[]): boolean {
  if (method !== 'enqueue') return !ONCE.has(method);
  if ((options as EnqueueOptions | undefined)?.idempotencyKey !== undefined) return true;
  return [input].flat().every((task) => (task as TaskInput | null)?.messageId !== undefined);
}
