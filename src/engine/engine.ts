/**
 * Carries out each call in three steps:
 *
 * 1. **Load.** If memory lacks rows that the command needs, the engine reads them. Other calls go on meanwhile.
 * 2. **Decide.** The command is one function without `await`. It changes rows in memory, or throws and changes nothing.
 * 3. **Commit.** The changed rows join the next commit. The caller gets the answer when that commit is durable.
 *
 * Calls of one turn of the event loop share a commit. A call that changes nothing joins one too, because its answer may
 * rest on a change that is not durable yet. Right before each commit, the engine serves lease calls that wait. So a task that
 * arrives while a worker waits is stored and leased in the same commit.
 *
 * If the store refuses a commit, the engine undoes it and all that was decided since, and tells the callers.
 */

import type { Environment } from '../api/environment.ts';
import { Measures } from '../api/measures.ts';
import type { Queue } from '../api/queue.ts';
import { MAX_PAYLOAD_BYTES } from '../core/bounds.ts';
import { QueueError } from '../core/errors.ts';
import { type Change, FencedError, type Store, type TrimmedRange } from '../storage/store.ts';
import { type CheckpointRow, type KeyOf, shardOfRow, type Table } from '../storage/tables.ts';
import { Counters } from './counters.ts';
import { measuredStore } from './measured-store.ts';
import { ScanCache } from './queries/scan-cache.ts';
import { TopicScan } from './queries/topic-scan.ts';
import type { Waiter } from './scheduling/lease-waiters.ts';
import { type Listeners, Scheduler } from './scheduling/scheduler.ts';
import { TimerQueue } from './scheduling/timer-queue.ts';
import { type CachedTable, ROW_BYTES } from './state/cached-row.ts';
import { MemoryBudget, type MemoryLimits, MOST_ROW_BYTES } from './state/memory-budget.ts';
import { openRangesOf } from './state/open-tasks.ts';
import { SortedTopics } from './state/sorted-topics.ts';
import { CacheMiss, type LoadRequest, State } from './state/state.ts';
import { type Log, Topic } from './state/topic.ts';
import { WriteAhead } from './state/write-ahead.ts';
import { type Deferred, deferred } from './util/deferred.ts';

/** A lease that lacks tasks reads up to this many, if the cache has room for as many of each active topic. */
const READ_AHEAD = 200;
/** Fewer are read if tasks of the log's average size would take more than this. */
const READ_BYTES = 8 * 1024 * 1024;
const LOGS_PER_TOPIC = 100;
/** Most decisions need no more rounds of reads than this: a topic, message ids, tasks, and their content. */
const USUAL_LOADS = 4;

/** The delay before a failed read is tried again. */
const AGAIN_MS = 500;
/** A caller hears after so long that it is not known yet whether its change is durable. The change stays on its way. */
const LATE_MS = 20_000;
/** A store that is shared and takes longer for a commit is presumed to be down. */
const STORE_LATE_MS = 2_000;
/** How long leases last at the least after the store was down, or after another server had their topic. */
const LEASE_GRACE_MS = 10_000;

interface Batch {
  changes: readonly Change[];
  /** By the monotonic clock. */
  sentAt: number;
  readonly durable: Deferred<void>;
}

export interface EngineOptions
  extends Pick<Environment, 'now' | 'monotonic' | 'random' | 'token' | 'ulid' | 'timer' | 'yieldToEventLoop'>,
    Partial<MemoryLimits> {
  /** Calls back when the event loop has turned. */
  soon(call: () => void): void;
  /** The queue over all servers. Absent: this one holds all topics. */
  readonly everywhere?: Pick<Queue, 'enqueue' | 'topic'>;
  /** The largest payload or result; 1 MiB when absent. */
  readonly maxPayloadBytes?: number | null;
  /** Topics at rest that stay in memory; 10,000 when absent. */
  readonly restingTopics?: number;
}

const RESTING_TOPICS = 10_000;

export class Engine {
  readonly store: Store;
  readonly env: EngineOptions;
  readonly state: State;
  readonly scheduler: Scheduler;
  readonly topicScan: TopicScan;
  readonly scanCache: ScanCache;
  readonly writeAhead: WriteAhead;
  readonly memory: MemoryBudget;
  /** Shards whose active topics are all in memory. */
  readonly loadedShards = new Set<number>();
  readonly counters = new Counters();
  readonly measures = new Measures();
  readonly maxPayloadBytes: number;
  /** When each schedule fires next. */
  readonly schedules: TimerQueue<string>;
  /** The commit that collects changes now; null: there is none. */
  #next: Batch | null = null;
  #trimmed: TrimmedRange[] = [];
  /** Commits that are not durable yet, the first one first. */
  readonly #sent: Batch[] = [];
  #leaseGraceUntil = 0;
  /** Topics and fronts of logs that are being read. */
  readonly #loading = new Map<string | Log, Promise<void>>();

  constructor(
    store: Store,
    env: EngineOptions,
    on: Omit<Listeners, 'woken'> & { schedulesDue(names: readonly string[]): void },
  ) {
    this.maxPayloadBytes = env.maxPayloadBytes ?? MAX_PAYLOAD_BYTES.default;
    this.store = measuredStore(store, this.measures, env.monotonic);
    this.env = env;
    const topics = new SortedTopics();
    this.scheduler = new Scheduler(topics, env, store, this, { ...on, woken: () => void this.#joinCommit() });
    this.schedules = new TimerQueue(env, on.schedulesDue);
    this.state = new State(
      topics,
      this.scheduler,
      store.shards,
      env.cacheBytes ?? MOST_ROW_BYTES,
      env.restingTopics ?? RESTING_TOPICS,
    );
    this.memory = new MemoryBudget(env.topicBytes ?? Number.POSITIVE_INFINITY, this.state, this.schedules);
    this.topicScan = new TopicScan(this.state, this.scheduler, env);
    this.scanCache = new ScanCache(env.monotonic);
    this.writeAhead = new WriteAhead(store);
  }

  /**
   * Decides, and answers when all that the answer rests on is durable.
   * @param decide may be called several times: until memory has its rows, and the store its large content. Only its changes of
   * rows are undone in between
   * @param isAnswer false: the caller is told nothing yet, so there is nothing to wait for
   * @throws what `decide` throws; StoreUnavailableError where nothing was stored
   */
  async execute<A>(decide: () => A, isAnswer: (decided: A) => boolean = () => true): Promise<A> {
    let release: (() => void) | null = null;
    try {
      for (let loads = 1; ; loads++) {
        const answer = this.state.attempt(() => this.#decide(decide));
        if (!(answer instanceof CacheMiss)) {
          release?.();
          if (isAnswer(answer) || !this.#isRemote) await this.#joinCommit();
          else if (this.state.hasChanged) void this.#joinCommit();
          return answer;
        }
        release ??= this.#whileWaiting(decide);
        await this.load(answer.requests);
        // SQLite answers at once, so a long chain of reads would block the event loop.
        if (loads > USUAL_LOADS) await this.env.yieldToEventLoop?.();
      }
    } catch (error) {
      // The settlement that this answer rests on may not be durable yet.
      if (error instanceof QueueError && error.code === 'task-settled') await this.#joinCommit();
      // Eviction follows commits. Without one, calls that only fail would fill memory with what they have loaded.
      else if (release !== null) void this.#joinCommit();
      throw error;
    } finally {
      release?.();
    }
  }

  /** Like `execute`, for one step of long work. It waits while the event loop is overdue, so calls go first (Q10). */
  async step<A>(decide: () => A): Promise<A> {
    for (let turn = this.env.yieldToEventLoop?.(); turn; turn = this.env.yieldToEventLoop?.()) await turn;
    return this.execute(decide);
  }

  /** Whether it is certain, without a read, that a topic has no tasks, not even settled ones. */
  hasNoTasks(topic: string): boolean {
    return !this.state.topics.has(topic) && this.loadedShards.has(shardOfRow('topic', { topic }, this.store.shards));
  }

  /** A call keeps the rows that are loaded for it, and its place in line. @returns ends both */
  #whileWaiting(call: object): () => void {
    const release = this.state.pin();
    return () => {
      release();
      this.writeAhead.end(call);
    };
  }

  /** @throws CacheMiss if the store has to write large content first */
  #decide<A>(decide: () => A): A {
    const answer = decide();
    const written = this.writeAhead.check(decide, this.state.decided);
    if (written !== null) throw new CacheMiss([{ written }]);
    return answer;
  }

  /** Lets a lease call that waits decide again, right before a commit. @returns whether its wait is over */
  serve<T>(waiter: Waiter, decide: () => readonly T[], answer: Deferred<readonly T[]>): boolean {
    try {
      const got = this.state.attempt(decide);
      if (got instanceof CacheMiss) {
        const release = this.state.pin();
        const again = (): void => {
          this.scheduler.waiters.wake(waiter);
          // Behind the commit that serves it.
          this.env.soon(release);
        };
        this.load(got.requests).then(again, () => this.env.timer(AGAIN_MS, again));
        return false;
      }
      if (got.length === 0) return false;
      this.#joinCommit().then(() => answer.resolve(got), answer.reject);
      return true;
    } catch (error) {
      answer.reject(error);
      return true;
    }
  }

  /** Sends all changes to the store at once, so that a read sees them. */
  flush(): void {
    // An undone decision leaves logs to write. They must not be written after their shard was given away.
    if (this.state.hasChanged) void this.#joinCommit();
    this.#commit();
  }

  /** Deletes tasks with the next commit. */
  trim(ranges: readonly TrimmedRange[]): void {
    this.#trimmed.push(...ranges);
  }

  /** Whether this server decides about a row. */
  readonly owns = (table: Table, key: object): boolean => {
    const { shards, owns: holds } = this.store;
    return holds === undefined || holds(shardOfRow(table, key, shards));
  };

  /** Forgets the topics that this server does not hold any more. All that was decided about them has to be sent before. */
  leave(): void {
    for (const shard of this.loadedShards) if (this.store.owns?.(shard) === false) this.loadedShards.delete(shard);
    for (const topic of this.state.leave((topic) => !this.owns('topic', { topic }))) this.scheduler.end(topic);
  }

  /**
   * No lease ends before. Workers cannot extend their leases while the store does not answer, or while another server takes
   * the topic over.
   */
  get leaseGraceUntil(): number {
    return this.isLate ? this.env.now() + LEASE_GRACE_MS : this.#leaseGraceUntil;
  }

  /** Gives all workers time to extend their leases. */
  extendLeaseGrace(): void {
    this.#leaseGraceUntil = this.env.now() + LEASE_GRACE_MS;
  }

  /** The store has not answered for some time. */
  get isLate(): boolean {
    return this.#isRemote && this.env.monotonic() - (this.#sent[0]?.sentAt ?? Number.POSITIVE_INFINITY) > STORE_LATE_MS;
  }

  /** Ends all waits, and does nothing more without a call. */
  stop(): void {
    this.schedules.stop();
    this.scheduler.stop();
  }

  /** A store that several servers can share is not in this process, and takes its time. */
  get #isRemote(): boolean {
    return this.store.shards > 1;
  }

  // ── committing ──────────────────────────────────────────────────────────────────────────────────────────────────

  #joinCommit(): Promise<void> {
    if (this.#next === null) {
      this.#next = { changes: [], sentAt: 0, durable: deferred() };
      this.#next.durable.promise.catch(() => {});
      this.env.soon(() => this.#commit());
    }
    return this.#next.durable.promise;
  }

  #commit(): void {
    if (this.#next === null) return;
    this.scheduler.waiters.serve();
    const batch = this.#next;
    this.#next = null;
    batch.changes = this.state.take();
    batch.sentAt = this.env.monotonic();
    this.#sent.push(batch);
    const late = (): void => batch.durable.reject(new QueueError('outcome-unknown'));
    const cancel = this.#isRemote ? this.env.timer(LATE_MS, late) : () => {};
    this.store.commit(batch.changes, this.#trimmed.splice(0)).then(
      () => {
        cancel();
        const wasLate = this.isLate;
        if (this.#sent.shift() !== batch) throw new Error('the store has answered commits out of their order');
        if (wasLate) this.#isBack();
        batch.durable.resolve();
        this.state.evict(this.#sent.length, this.memory.isTight);
      },
      (error: unknown) => {
        cancel();
        this.#refused(batch, error);
      },
    );
  }

  /** Nothing of this commit was stored, nor of those that followed it. */
  #refused(batch: Batch, error: unknown): void {
    const from = this.#sent.indexOf(batch);
    if (from < 0) return; // It was taken back with an earlier one.
    if (error instanceof FencedError) this.stop();
    const refused = this.#sent.splice(from);
    this.#trimmed.length = 0;
    this.state.rollBack(refused.map(({ changes }) => changes).reverse(), this.owns);
    if (this.#isRemote) this.extendLeaseGrace();
    // Calls that joined the next commit may rest on changes that were undone.
    if (this.#next !== null) refused.push(this.#next);
    this.#next = null;
    for (const { durable } of refused) durable.reject(error);
    if (this.scheduler.waiters.hasWoken) void this.#joinCommit();
  }

  /** The store answers again: no lease was given meanwhile, and none has ended. */
  #isBack(): void {
    this.extendLeaseGrace();
    this.scheduler.waiters.wakeAll();
  }

  // ── loading ─────────────────────────────────────────────────────────────────────────────────────────────────────

  async load(requests: readonly LoadRequest[]): Promise<void> {
    await Promise.all(merged(requests).map((want) => this.#load(want)));
  }

  async #load(want: LoadRequest): Promise<unknown> {
    if ('written' in want) return want.written;
    if ('topic' in want) return this.#once(want.topic, () => this.#loadTopics([want.topic]));
    if ('log' in want) return this.#once(want.log, () => this.#loadTasks(want));
    const { table, keys } = want as { readonly table: CachedTable; readonly keys: readonly never[] };
    this.#check(table, keys[0]!);
    return this.state.load(
      () => this.store.read(table, keys),
      (rows) => {
        for (const [index, key] of keys.entries()) this.state.adopt(table, key, rows[index]!);
      },
    );
  }

  /** Calls that miss the same wait for one read. If they miss more than that, they say so when they decide again. */
  #once(what: string | Log, load: () => Promise<void>): Promise<void> {
    const known = this.#loading.get(what);
    if (known !== undefined) return known;
    const loading = load().finally(() => this.#loading.delete(what));
    this.#loading.set(what, loading);
    return loading;
  }

  /** Another server may have newer rows than the store. */
  #check(table: Table, key: object): void {
    if (!this.owns(table, key)) throw new QueueError('not-owner');
  }

  async #loadTasks({ log, from, limit }: Extract<LoadRequest, { readonly from: number }>): Promise<void> {
    this.#check('topic', { topic: log.topic.name });
    const { topic, tier } = { topic: log.topic.name, tier: log.tier };
    const taskBytes = (log.bytes + 1) / (log.ready + 1);
    const ahead = Math.min(READ_AHEAD, Math.floor(this.state.readAheadBytes / (ROW_BYTES + taskBytes)));
    const count = Math.min(Math.max(limit, ahead), Math.ceil(READ_BYTES / taskBytes), log.nextId - from);
    return this.state.load(
      () => this.store.readRange('task', { topic, tier, id: from }, count),
      (rows) => {
        const found = new Map(rows.map((row) => [row.id, row]));
        for (let id = from; id < from + count; id++) {
          this.state.adopt('task', { topic, tier, id }, found.get(id) ?? null);
        }
      },
    );
  }

  /** Loads many topics together. As with a single one, no topic is read twice at a time, or the older rows could win. */
  async loadAll(names: readonly string[]): Promise<void> {
    const loading = this.#loadTopics(names.filter((name) => !this.#loading.has(name)));
    await Promise.all([loading, ...names.map((name) => this.#once(name, () => loading))]);
  }

  /** Reads the rows of topics, and their tasks that were handed out and are not settled. */
  async #loadTopics(names: readonly string[]): Promise<void> {
    const { state } = this;
    const keys = names.map((topic) => ({ topic, tier: 0 }));
    for (const key of keys) this.#check('topic', key);
    return state.load(
      () => this.#readTopics(keys),
      ({ rows, logs, open }) => {
        for (const [index, name] of names.entries()) {
          if (state.topics.has(name)) continue;
          // Memory may still have the row from the last time, and may go on with that one alone.
          const held = state.peek('topic', { topic: name });
          const topic = new Topic(
            name,
            state.prefixes.enter(name),
            held === undefined ? rows[index]! : held,
            logs[index]!,
          );
          state.topics.set(name, topic);
          this.scheduler.begin(
            topic,
            logs[index]!.flatMap((log) => open.get(log) ?? []),
          );
          state.updateTopicSize(topic);
        }
      },
    );
  }

  async #readTopics(keys: readonly KeyOf<'checkpoint'>[]) {
    const [rows, logs] = await Promise.all([
      this.store.read('topic', keys),
      Promise.all(keys.map((key) => this.store.readRange('checkpoint', key, LOGS_PER_TOPIC))),
    ]);
    const begun = logs.flat().filter(({ completionCursor, scanCursor }) => completionCursor < scanCursor);
    const open = new Map(await Promise.all(begun.map(async (log) => [log, await this.#readOpen(log)] as const)));
    for (;;) {
      const missing = keys.flatMap(({ topic }) => this.state.prefixes.missing(topic));
      if (missing.length === 0) return { rows, logs, open };
      await Promise.all(missing.map((key) => this.#once(`${key.shard}/${key.prefix}`, () => this.#loadFolder(key))));
    }
  }

  async #loadFolder(key: KeyOf<'prefixCount'>): Promise<void> {
    this.#check('prefixCount', key);
    await this.state.load(
      () => this.store.read('prefixCount', [key]),
      ([row]) => this.state.prefixes.adopt(key, row!),
    );
  }

  async #readOpen(log: CheckpointRow) {
    const { topic, tier } = log;
    const open = [];
    for (const { from, to } of openRangesOf(log)) {
      for (let id = from; id < to; id += READ_AHEAD) {
        const end = Math.min(id + READ_AHEAD, to);
        const rows = await this.store.readRange('task', { topic, tier, id }, end - id);
        open.push(...rows.filter((row) => row.id < end && (row.status === 'leased' || row.status === 'ready')));
      }
    }
    return open;
  }
}

/** Joins the keys of each table, so that the store can read them together. */
function merged(requests: readonly LoadRequest[]): readonly LoadRequest[] {
  const rows = requests.filter((want) => 'table' in want);
  const keysIn = (table: CachedTable) =>
    rows.flatMap((want): readonly object[] => (want.table === table ? want.keys : []));
  const tables = [...new Set(rows.map(({ table }) => table))].map(
    (table) => ({ table, keys: keysIn(table) }) as LoadRequest,
  );
  return [...tables, ...requests.filter((want) => !('table' in want))];
}
