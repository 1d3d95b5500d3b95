/**
 * The queue on a Cassandra keyspace that several servers share. Each topic belongs to one server, its owner. This file says
 * which owners answer each call. `router.ts` reaches them, and `join.ts` puts their answers together.
 */

import type { Environment } from '../api/environment.ts';
import { Keyring } from '../api/keys.ts';
import type { QueueLogger } from '../api/logger.ts';
import { Measures } from '../api/measures.ts';
import type {
  EnqueueOptions,
  EnqueueResult,
  LeasedTask,
  LeaseRequest,
  Queue,
  QueueStatus,
  RedriveRequest,
  RedriveResult,
  ServerInfo,
  SettleItem,
  SettleRequest,
  SettleResult,
  TaskInput,
  TopicInfo,
  TopicPage,
} from '../api/queue.ts';
import { traceLease } from '../api/spans.ts';
import { WAIT_MS } from '../core/bounds.ts';
import { QueueError } from '../core/errors.ts';
import { parseLeaseToken } from '../core/lease-token.ts';
import { shardOf } from '../core/message.ts';
import { isPrefix } from '../core/names.ts';
import { optionalInteger } from '../core/numbers.ts';
import type { TlsSource } from '../core/tls.ts';
import type { PeerAnswers } from '../core/wire.ts';
import { checkShape } from '../engine/commands/settle.ts';
import { Counters } from '../engine/counters.ts';
import type { EngineOptions } from '../engine/engine.ts';
import { joinLetters } from '../engine/queries/dead-letters.ts';
import type { Keyspace } from '../storage/cassandra/keyspace.ts';
import { Leasing } from './lease-fan-out.ts';
import { Membership } from './membership.ts';
import { joinRedrives, joinSurveys, joinWorkers, sumOf } from './merge-answers.ts';
import { Router } from './router.ts';
import { sharedKeys } from './shared-keys.ts';

type PurgeOptions = NonNullable<Parameters<Queue['purge']>[1]>;
type DrainedOptions = NonNullable<Parameters<Queue['drained']>[1]>;

export class ClusterQueue implements Queue {
  readonly keys: Keyring;
  /** Answers calls of other servers. */
  readonly peers: PeerAnswers;
  readonly #self: Membership;
  readonly #router: Router;
  readonly #leasing: Leasing;
  readonly #startedAt: number;
  #closeListener = (): void => {};
  #stopped: Promise<void> | null = null;

  private constructor(env: Environment, log: QueueLogger, tls: TlsSource) {
    this.#self = new Membership(env, log, tls, this, () => this.#leasing.changed());
    this.peers = this.#router = new Router(this.#self, () => this.status(), this.#release);
    this.#startedAt = env.now();
    const here = {
      lease: (request: LeaseRequest, interrupt?: AbortSignal) =>
        this.#router.unlessMoved(() => this.#self.joined.queue.leaseUntil(request, interrupt)),
      ready: (request: LeaseRequest) => this.#self.joined.queue.ready(request),
      release: this.#release,
    };
    this.#leasing = new Leasing(this.#self.env, here, (topics) => this.#router.sourcesOf(topics));
    this.keys = new Keyring(sharedKeys(this.#self, this.#router), this.#self.env);
  }

  /** Starts a queue on a keyspace, which it closes when it stops. @throws the errors of `open` */
  static async start(
    open: () => Promise<Keyspace>,
    env: Environment & Pick<EngineOptions, 'maxPayloadBytes'>,
    log: QueueLogger,
    { tls = {}, reachMs }: { readonly tls?: TlsSource | undefined; readonly reachMs?: number | undefined },
  ): Promise<ClusterQueue> {
    const queue = new ClusterQueue(env, log, tls);
    await queue.#self.start(open, reachMs);
    return queue;
  }

  // ── tasks ───────────────────────────────────────────────────────────────────────────────────────────────────────

  enqueue(topic: string, tasks: readonly TaskInput[], options?: EnqueueOptions): Promise<readonly EnqueueResult[]>;
  enqueue(topic: string, task: TaskInput, options?: EnqueueOptions): Promise<EnqueueResult>;
  enqueue(topic: string, input: never, options: EnqueueOptions = {}): Promise<never> {
    return this.#router.of(topic, 'enqueue', [topic, input, options]) as Promise<never>;
  }

  async lease(request: LeaseRequest = {}): Promise<readonly LeasedTask[]> {
    const tasks = await traceLease(() => this.#leasing.lease(request, () => this.#self.isStopped));
    if (tasks.length > 0 && request.signal?.aborted) {
      await this.settle({ release: tasks.map(({ leaseId }) => ({ leaseId })) });
      return [];
    }
    if (tasks.length === 0 && this.#self.isStopped && !request.signal?.aborted) throw new QueueError('shutting-down');
    return tasks;
  }

  /** Releases leases that no worker has received. `settle` waits for their owners, also through a take-over. */
  readonly #release = (leaseIds: readonly string[]): void => {
    if (leaseIds.length === 0) return;
    this.settle({ release: leaseIds.map((leaseId) => ({ leaseId })) }).catch((error: unknown) =>
      this.#self.warn({ err: error }, 'failed to release undelivered tasks; they return when their leases end'),
    );
  };

  async settle(request: SettleRequest): Promise<SettleResult> {
    checkShape(request);
    return this.#router.untilHeld('settle', [request], ({ members }) => {
      const parts = this.#partsOf(request);
      if (parts.size > 1) return this.#settleEach(request, parts);
      const [owner = members.name] = parts.keys();
      return this.#router.named(owner, 'settle', [request]);
    });
  }

  /** The items by their owners. Those without a sound lease id are refused here. */
  #partsOf(request: SettleRequest): ReadonlyMap<string, SettleRequest> {
    const { members, store } = this.#self.joined;
    const ownerOf = (leaseId: unknown): string => {
      const token = typeof leaseId === 'string' ? parseLeaseToken(leaseId) : null;
      return token === null
        ? members.name
        : (members.ownerOf(shardOf(token.place.topic, store.shards))?.name ?? 'nobody');
    };
    const parts = new Map<string, Record<string, unknown[]>>();
    for (const [kind, items] of Object.entries(request)) {
      for (const item of items ?? []) {
        const owner = ownerOf(item.leaseId);
        const part = parts.get(owner) ?? {};
        parts.set(owner, part);
        part[kind] ??= [];
        part[kind].push(item);
      }
    }
    return parts as ReadonlyMap<string, SettleRequest>;
  }

  async #settleEach(request: SettleRequest, parts: ReadonlyMap<string, SettleRequest>): Promise<SettleResult> {
    const outcomes = await Promise.allSettled([...parts.values()].map((part) => this.settle(part)));
    const answers = outcomes.map((outcome) => {
      if (outcome.status === 'fulfilled') return outcome.value;
      const detail = 'A server has not confirmed its part of the settlements. It is safe to repeat the call.';
      throw new QueueError('outcome-unknown', detail, [], outcome.reason);
    });
    const inOrder = (kind: keyof SettleResult): readonly SettleItem[] => {
      const found = new Map<string, SettleItem[]>();
      for (const item of answers.flatMap((answer) => answer[kind])) {
        found.set(item.leaseId, [...(found.get(item.leaseId) ?? []), item]);
      }
      return (request[kind] ?? []).map(({ leaseId }) => found.get(String(leaseId))!.shift()!);
    };
    return {
      ...{ ack: inOrder('ack'), nack: inOrder('nack'), extend: inOrder('extend') },
      ...{ progress: inOrder('progress'), release: inOrder('release') },
    };
  }

  task: Queue['task'] = (topic, id, options = {}) => this.#router.of(topic, 'task', [topic, id, options]);
  taskByMessageId: Queue['taskByMessageId'] = (topic, messageId) =>
    this.#router.of(topic, 'taskByMessageId', [topic, messageId]);
  tasks: Queue['tasks'] = (topic, request = {}) => this.#router.of(topic, 'tasks', [topic, request]);
  cancel: Queue['cancel'] = (topic, id, reason) =>
    this.#router.of(topic, 'cancel', reason === undefined ? [topic, id] : [topic, id, reason]);
  reschedule: Queue['reschedule'] = (topic, id, change) => this.#router.of(topic, 'reschedule', [topic, id, change]);

  // ── topics ──────────────────────────────────────────────────────────────────────────────────────────────────────

  async topic(topic: string): Promise<TopicInfo> {
    if (!isPrefix(topic)) return this.#router.of(topic, 'topic', [topic]);
    const [settings, infos] = await Promise.all([
      this.#router.of(null, 'topic', [topic]),
      this.#router.each('topic', [topic]),
    ]);
    return {
      ...settings,
      counts: sumOf(infos.map(({ counts }) => counts)),
      done: infos.reduce((sum, { done = 0 }) => sum + done, 0),
    };
  }

  async configure(topic: string, patch: Parameters<Queue['configure']>[1]): Promise<TopicInfo> {
    if (!isPrefix(topic)) return this.#router.of(topic, 'configure', [topic, patch]);
    await this.#router.of(null, 'configure', [topic, patch]);
    await this.#tell(topic);
    return this.topic(topic);
  }

  /** Tells all servers what was set for a prefix just now. They would see it in the tables some seconds later. */
  async #tell(prefix: string): Promise<void> {
    const row = await this.#router.of(null, 'prefix', [prefix]);
    if (row !== null) await this.#router.each('learn', [row]);
  }

  pause: Queue['pause'] = (topic) => this.configure(topic, { paused: true });
  resume: Queue['resume'] = (topic) => this.configure(topic, { paused: false });

  async purge(topic: string, options: PurgeOptions = {}): Promise<void> {
    if (!isPrefix(topic)) return this.#router.of(topic, 'purge', [topic, options]);
    await this.#router.each('purge', [topic, {}]);
    if (!options.forget) return;
    await this.#router.of(null, 'purge', [topic, options]);
    await this.#tell(topic);
  }

  async redrive(topic: string, request: RedriveRequest = {}): Promise<RedriveResult> {
    if (!isPrefix(topic)) return this.#router.of(topic, 'redrive', [topic, request]);
    const { limit } = request;
    // One server after the other: together they must not go beyond the limit.
    const results = await this.#router.inTurn('redrive', (results): [string, RedriveRequest] | null => {
      if (limit === undefined || results.length === 0) return [topic, request];
      const left = limit - joinRedrives(results).redriven;
      return left > 0 ? [topic, { ...request, limit: left }] : null;
    });
    return joinRedrives(results);
  }

  async topics(request: Parameters<Queue['topics']>[0] = {}): Promise<TopicPage> {
    const pages = await this.#router.each('topics', [request]);
    const found = pages.flatMap(({ topics }) => topics);
    const { limit = 100 } = request;
    const topics = found.sort((a, b) => (a.topic < b.topic ? -1 : 1)).slice(0, limit);
    const isMore = found.length > limit || pages.some(({ after }) => after !== undefined);
    return isMore && topics.length > 0 ? { topics, after: topics.at(-1)!.topic } : { topics };
  }

  topTopics: Queue['topTopics'] = async (request = {}, only) =>
    joinSurveys(await this.#router.each('topTopics', only === undefined ? [request] : [request, only]), request);
  deadLetterSummary: Queue['deadLetterSummary'] = async (prefix = '', only) =>
    joinLetters(await this.#router.each('deadLetterSummary', only === undefined ? [prefix] : [prefix, only]));
  workers: Queue['workers'] = async () => joinWorkers(await this.#router.each('workers', []));

  async endLeases(worker: string, only?: readonly string[]): Promise<void> {
    const isPresent = await this.#router.untilHeld('endLeases', [worker], async ({ members }) => {
      const others = members.servers.filter(({ name }) => name !== members.name);
      const answers = await Promise.all(
        others.map((server) => this.#router.askSoon<boolean>(server, 'isPresent', [worker])),
      );
      // The worker may be connected to a server that gives no answer.
      if (answers.includes(null)) throw new QueueError('not-owner');
      return answers.includes(true);
    });
    if (!isPresent) await this.#router.each('endLeases', only === undefined ? [worker] : [worker, only]);
  }

  endLeasesOfKeys: Queue['endLeasesOfKeys'] = async (ids) => this.#self.session?.queue.endLeasesOfKeys(ids);

  cursors: Queue['cursors'] = (topic) => this.#router.of(topic, 'cursors', [topic]);
  why: Queue['why'] = (topic, id) => this.#router.of(topic, 'why', id === undefined ? [topic] : [topic, id]);

  async drained(topic: string, { timeoutMs, signal }: DrainedOptions = {}): Promise<boolean> {
    const { env } = this.#self;
    const ms = optionalInteger(timeoutMs, '/timeoutMs', 0, Number.MAX_SAFE_INTEGER);
    const deadline = env.monotonic() + (ms ?? Number.POSITIVE_INFINITY);
    const isOver = (): boolean => env.monotonic() >= deadline || signal?.aborted || this.#self.isStopped;
    for (;;) {
      // A call to a peer has a time-out, so a long wait consists of several calls.
      const leftMs = Math.min(WAIT_MS, Math.max(0, Math.ceil(deadline - env.monotonic())));
      const wait = { timeoutMs: leftMs, ...(signal === undefined ? {} : { signal }) };
      const isDrained = isPrefix(topic)
        ? (await this.#router.each('drained', [topic, wait])).every(Boolean) && (await this.#staysDrained(topic))
        : await this.#router.of(topic, 'drained', [topic, wait]);
      if (isDrained || isOver()) return isDrained;
    }
  }

  /** A task can end at one server and have a successor at another, while the counts come in. Then `done` rises. */
  async #staysDrained(prefix: string): Promise<boolean> {
    const [first, second] = [await this.topic(prefix), await this.topic(prefix)];
    const isEmpty = ({ counts }: TopicInfo): boolean => counts.ready + counts.delayed + counts.leased === 0;
    return isEmpty(first) && isEmpty(second) && first.done === second.done;
  }

  // ── schedules ───────────────────────────────────────────────────────────────────────────────────────────────────

  setSchedule: Queue['setSchedule'] = (name, schedule) => this.#router.of(null, 'setSchedule', [name, schedule]);
  schedule: Queue['schedule'] = (name) => this.#router.of(null, 'schedule', [name]);
  schedules: Queue['schedules'] = (request = {}) => this.#router.of(null, 'schedules', [request]);
  deleteSchedule: Queue['deleteSchedule'] = (name) => this.#router.of(null, 'deleteSchedule', [name]);

  // ── this server ─────────────────────────────────────────────────────────────────────────────────────────────────

  backup: Queue['backup'] = () => this.#self.joined.queue.backup();

  status(): QueueStatus {
    if (this.#self.session === null) {
      return {
        ...{ startedAt: this.#startedAt, store: 'not reached yet', space: null, activeTopics: 0, topicMemory: 0 },
        ...{ shards: { owned: 0, total: 0 }, servers: 1, ready: 0, delayed: 0, leased: 0, dead: 0 },
        ...{ oldestReadyMs: null, waiting: 0, ...new Counters() },
      };
    }
    const { queue, members, store } = this.#self.joined;
    return {
      ...queue.status(),
      shards: { owned: this.#self.held().length, total: store.shards },
      servers: members.servers.length,
      waiting: this.#leasing.waiting,
    };
  }

  async servers(): Promise<readonly ServerInfo[]> {
    if (this.#self.session === null) return [{ name: 'this server', address: null, shards: [], status: this.status() }];
    const { members, store } = this.#self.joined;
    const owners = Array.from({ length: store.shards }, (_, shard) => members.ownerOf(shard)?.name);
    return Promise.all(
      members.servers.map(async (server) => ({
        ...{ name: server.name, address: server.address },
        shards: owners.flatMap((name, shard) => (name === server.name ? [shard] : [])),
        status:
          server.name === members.name ? this.status() : await this.#router.askSoon<QueueStatus>(server, 'status', []),
      })),
    );
  }

  measures() {
    return this.#self.session?.queue.measures() ?? new Measures();
  }

  get leasesHeld(): number {
    return this.#self.session?.queue.leasesHeld ?? 0;
  }

  busiest: Queue['busiest'] = () => this.#self.joined.queue.busiest();

  /** Listens for other servers, for a program that has no HTTP server of its own. */
  async listen(host: string, port: number): Promise<void> {
    const { listenForPeers } = await import('./peer-listener.ts');
    const { url, close } = await listenForPeers(this.peers, host, port);
    this.#closeListener = close;
    await this.reachableAt(url);
  }

  reachableAt = (address: string) => this.#self.reachableAt(address);
  readiness = () => this.#self.readiness();

  stop(): Promise<void> {
    this.#closeListener();
    this.#stopped ??= this.#self.stop();
    return this.#stopped;
  }
}
