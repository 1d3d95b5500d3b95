/**
 * The engine runs each call in three phases:
 *
 * 1. **Load** (`loading/loader.ts`). If the cache lacks rows that the command needs, the engine reads them. Other calls
 *    go on meanwhile.
 * 2. **Decide** (`state/state.ts`). The command runs as one function without `await`. It applies entirely or not at
 *    all.
 * 3. **Commit** (`writing/group-commit.ts`). The changes join the next commit. The caller gets its answer when that
 *    commit is durable.
 *
 * A read waits for a commit too, because its answer may depend on a change that is not durable yet. Right before each
 * commit, the engine serves waiting lease calls. So a task that arrives while a worker waits is stored and leased in
 * the same commit.
 */

import type { Environment, ScannerOptions } from '../api/environment.ts';
import type { Queue } from '../api/queue.ts';
import { MetricsRecorder } from '../api/queue-metrics.ts';
import type { CheckedLease } from '../api/validate.ts';
import { MAX_PAYLOAD_BYTES } from '../core/bounds.ts';
import { QueueError } from '../core/errors.ts';
import { KNOBS } from '../core/knobs.ts';
import {
  FencedError,
  isRemote,
  type Store,
  StoreDamagedError,
  StoreUnavailableError,
  TaskIdsTakenError,
} from '../storage/store.ts';
import { shardOfRow, type Table } from '../storage/tables.ts';
import { watchForJump } from './clock-jump.ts';
import { Counters } from './counters.ts';
import { DerivedState } from './derived-state.ts';
import { Activity } from './history/activity.ts';
import { Backpressure } from './loading/backpressure.ts';
import { quarantineOutdated } from './loading/damaged-topics.ts';
import { Loader } from './loading/loader.ts';
import { assertRoom, TopicsLoadingError, TopicsUnavailableError } from './loading/unavailable-topics.ts';
import { WorkingSet } from './loading/working-set.ts';
import { Feeder } from './parking/feeder.ts';
import { IndexEntries } from './parking/index-entries.ts';
import { Shards } from './parking/shards.ts';
import { TimerReader } from './parking/timer-reader.ts';
import { QueryCache } from './queries/query-cache.ts';
import { TopicScan } from './queries/topic-scan.ts';
import type { ScannedLog } from './scanner-protocol.ts';
import { LeaseGrace } from './scheduling/lease-grace.ts';
import { LeaseIndex } from './scheduling/lease-index.ts';
import { Retention } from './scheduling/retention.ts';
import { RunningPurges } from './scheduling/running-purges.ts';
import { type Listeners, Scheduler } from './scheduling/scheduler.ts';
import { SleepingServices } from './scheduling/sleeping-services.ts';
import { StepScheduler } from './scheduling/step-scheduler.ts';
import { type SystemTimer, TimerQueue } from './scheduling/timer-queue.ts';
import { CacheMiss } from './state/cache-miss.ts';
import { DecisionTooLargeError } from './state/decision-too-large.ts';
import { LimitClock } from './state/limit-clock.ts';
import { MAX_CACHE_BYTES, MemoryBudget, type MemoryLimits } from './state/memory-budget.ts';
import { PendingReports } from './state/pending-reports.ts';
import { Residents } from './state/residents.ts';
import { State } from './state/state.ts';
import { withShrinking } from './state/steps.ts';
import { partlyDone } from './store-errors.ts';
import { timedStore } from './timed-store.ts';
import { KeyedMutex } from './util/keyed-mutex.ts';
import {
  commitContentBytes,
  decisionBytes,
  MAX_WRITTEN_BYTES,
  newContentBytes,
  rewriteBytes,
  scatterBytes,
  trimBytes,
} from './writing/commit-size.ts';
import { ContentWriteAhead } from './writing/content-write-ahead.ts';
import { type CommitEnvironment, GroupCommit } from './writing/group-commit.ts';
import { Throttled, WriteThrottle } from './writing/write-throttle.ts';
import { type Pacer, WriteWindow } from './writing/write-window.ts';

/**
 * The maximum bytes of large rows that one decision may load or rewrite. That is far more than a step
 * (`KNOBS.stepBytes`) or the largest row needs. If a bug reaches this limit, one call fails, instead of the whole
 * process running out of memory.
 */
const MAX_DECISION_BYTES = 128 * 1024 * 1024;
const FULL_OF_LEASES =
  'failed to load a topic: leases fill the memory. Add servers, or give this one a larger heap (NODE_OPTIONS=--max-old-space-size=MIB)';
const DEFAULT_SPARE_TOPICS = 10_000;

/** The calls that the engine routes through the cluster, because another server may own the topic. */
export interface ClusterCalls extends Pick<Queue, 'enqueue' | 'task' | 'topic' | 'recentEvents' | 'backlogs'> {
  /** Sends each log that may need a repair, as found by the completion scanner, to the server that owns it. */
  readonly rescue: (scannedLogs: readonly ScannedLog[]) => Promise<unknown>;
  /** Whether a live server owns a topic. A call for a topic without an owner waits for up to `KNOBS.ownerWaitMs`. */
  hasOwner(topic: string): boolean;
}

export interface EngineOptions
  extends Pick<
      Environment,
      | 'now'
      | 'random'
      | 'token'
      | 'ulid'
      | 'yieldToEventLoop'
      | 'isExtensionLate'
      | 'hasRemoteWorkers'
      | 'msSinceStall'
      | 'isTenantActive'
      | 'checkQueryTime'
    >,
    CommitEnvironment,
    Partial<MemoryLimits> {
  /** The queue of the whole cluster. Absent: this server owns all topics. */
  readonly cluster?: ClusterCalls;
  /**
   * The budget of the completion scanner. False turns the scanner off. Use false with a virtual clock: otherwise
   * advancing that clock by a week would run ten thousand scans.
   */
  readonly scanner?: ScannerOptions | false;
  /** Whether the history recorder and the run recorder run. Default: false, which suits a virtual clock. */
  readonly recordsHistory?: boolean;
  /** The maximum size of a payload or a result. The default is 1 MiB. */
  readonly maxPayloadBytes?: number | null;
  /** The maximum number of idle or parked topics that stay resident. The default is 10,000. */
  readonly spareTopics?: number;
}

export interface EngineListeners extends Listeners {
  schedulesDue(names: readonly string[]): void;
  /** Whether the services can postpone their work on a topic, so that it may be shed (`EvictionEvents.canPostpone`). */
  canPostpone(topic: string): boolean;
  /**
   * Reports that a topic is shed. The services must remove it from their queues, or those queues would keep growing.
   */
  shed(topic: string): void;
  /** These shards have due timers in the stored timer index, which the timer reader must read. */
  shardsDue(shards: readonly number[]): void;
  /** The topics below these prefixes may have outdated index entries, which the prefix walker must correct. */
  walksDue(prefixes: readonly string[]): void;
  /** These prefixes have had no settings for a while, so the prefix cleaner may free their rows. */
  emptyPrefixesDue(prefixes: readonly string[]): void;
  /** A read for lease calls has failed, and will be repeated. */
  readFailed(error: unknown): void;
}

interface ExecuteOptions {
  /**
   * Limits the bytes of large rows that the decision may load, and the bytes of large rows that it may rewrite. On a
   * remote store, it also limits the total bytes that the decision writes.
   */
  readonly maxBytes?: number | undefined;
  /** Receives the size of each run of the decision, and may delay the next run (see `WriteWindow`). */
  readonly pacer?: Pacer;
  /**
   * Whether the decision continues long work that has already begun, such as a purge. Such a decision waits for the
   * write throttle without a time limit. Otherwise it could fail with `busy`, and leave the work half done.
   */
  readonly isLongWork?: boolean;
}

export class Engine {
  /** The store, without its range reads. Use the loader for those, because it limits the bytes that they read. */
  readonly store: Omit<Store, 'readRange' | 'readDelayed' | 'readTaskHeads'>;
  readonly env: EngineOptions;
  readonly limitClock: LimitClock;
  readonly state: State;
  readonly derived: DerivedState;
  readonly scheduler: Scheduler;
  readonly loader: Loader;
  readonly commits: GroupCommit;
  readonly leaseGrace: LeaseGrace;
  readonly steps: StepScheduler;
  readonly sleepers: SleepingServices;
  readonly topicScan: TopicScan;
  readonly queryCache: QueryCache;
  readonly writeAhead: ContentWriteAhead;
  readonly memory: MemoryBudget;
  readonly purges = new RunningPurges();
  readonly leases = new LeaseIndex();
  /** The lease calls that wait here, but only for topics that other servers own. The list of workers shows them. */
  readonly waitingForPeers = new Set<CheckedLease>();
  /** The number of lease calls that wait for rows of each topic (`lease-read-ahead.ts`). */
  readonly leaseMisses = new Map<string, { count: number }>();
  readonly pendingReports = new PendingReports((leaseId) => this.env.isExtensionLate?.(leaseId) ?? false);
  readonly shards: Shards = new Shards(this);
  readonly indexEntries: IndexEntries = new IndexEntries(this);
  readonly timerReader: TimerReader;
  readonly feeder: Feeder;
  readonly counters = new Counters();
  readonly metrics = new MetricsRecorder();
  readonly activity = new Activity();
  readonly maxPayloadBytes: number;
  /** The timer for the next firing of each schedule. */
  readonly schedules: TimerQueue<string>;
  /**
   * Keeps a schedule from changing while it fires. Otherwise the schedule could get a new topic between a firing and
   * its retry. The retry would then enqueue a duplicate, because message ids are unique only within a topic.
   */
  readonly scheduleLocks = new KeyedMutex();
  /** A timer for each prefix that has no settings left. When it fires, the prefix cleaner frees the prefix's row. */
  readonly emptyPrefixes: TimerQueue<string>;
  readonly walkPrefixes: EngineListeners['walksDue'];
  readonly logFailedRead: EngineListeners['readFailed'];
  /** Logs that the rows of some topics are unavailable, and makes lease calls skip those topics for a moment. */
  readonly backOff: (error: TopicsUnavailableError) => void;
  /** The end of the last idle interval that the history recorder skipped, so that the gap is not seen as an outage. */
  idleUntil = 0;
  readonly #writeWindow = new WriteWindow(this);
  readonly #backpressure = new Backpressure(this);
  readonly #writeThrottle = new WriteThrottle(this);
  #isServePending = false;

  constructor(store: Store, env: EngineOptions, on: EngineListeners) {
    const {
      cacheBytes = MAX_CACHE_BYTES,
      spareTopics = DEFAULT_SPARE_TOPICS,
      topicBytes = Number.POSITIVE_INFINITY,
    } = env;
    this.maxPayloadBytes = env.maxPayloadBytes ?? MAX_PAYLOAD_BYTES.default;
    const timed = timedStore(store, this.metrics, env.monotonic);
    this.store = timed;
    this.env = env;
    this.limitClock = new LimitClock(env);
    this.steps = new StepScheduler(env, isRemote(store));
    this.sleepers = new SleepingServices(env);
    this.walkPrefixes = on.walksDue;
    this.logFailedRead = on.readFailed;
    this.backOff = (error) => {
      // A slow load that is still running needs no back-off. If it fails later, `onSlowLoadFailed` starts one.
      if (error instanceof TopicsLoadingError) return;
      on.readFailed(error);
      this.scheduler.backOff(error.topics);
    };
    const derived = new DerivedState(this, on);
    const residents = new Residents(
      { shards: store.shards, cacheBytes, topicBytes, spareTopics },
      {
        mayEvict: (topic, mayWrite) => this.indexEntries.mayEvict(topic, mayWrite),
        canPostpone: on.canPostpone,
        mayShed: (topic, mayWrite) => this.indexEntries.mayShed(topic, mayWrite),
        onEvicted: (topic) => derived.onEvicted(topic),
        onShed: (topic) => {
          this.timerReader.untrack(topic);
          on.shed(topic.name);
        },
      },
      this.owns,
    );
    const state = new State(residents, derived, this.owns);
    this.derived = derived;
    this.state = state;
    const retention = new Retention(state, store, () => this.memory.isTightOnLeases);
    this.scheduler = new Scheduler(state.topics, retention, env, this.limitClock, {
      ...on,
      woken: () => void this.commits.join(),
      admits: (topic) => this.feeder.admits(topic),
      admitted: (topic) => residents.update(topic),
      joined: (topic) => this.feeder.onNewcomer(topic),
      backoffsEnded: (topics) => this.feeder.retry(topics),
    });
    this.loader = new Loader({
      store: timed,
      state,
      steps: this.steps,
      isTenantActive: () => env.isTenantActive?.() ?? false,
      isTurnLong: () => env.yieldToEventLoop?.() != null,
      owns: this.owns,
      onLoaded: derived.onLoaded.bind(derived),
      onSlowLoadFailed: (error) => {
        if (!this.scheduler.waiters.isStopped) this.backOff(error);
      },
      onSlowLoadDiscarded: (topic) => {
        if (!this.scheduler.waiters.isStopped) this.feeder.retry([topic]);
      },
      timer: env.timer,
    });
    this.commits = new GroupCommit(timed, state, env, {
      beforeSend: () => this.#beforeSend(),
      durable: (wasLate, hasWritten) => this.#onDurable(wasLate, hasWritten),
      rolledBack: (error, wasLate) => this.#onRolledBack(error, wasLate),
    });
    this.leaseGrace = new LeaseGrace(env, this.commits);
    this.schedules = new TimerQueue(env, on.schedulesDue);
    this.emptyPrefixes = new TimerQueue(env, on.emptyPrefixesDue);
    this.timerReader = new TimerReader(this, on.shardsDue);
    this.feeder = new Feeder(this, on.readFailed);
    this.memory = new MemoryBudget(residents, this.schedules, this.leases);
    this.topicScan = new TopicScan(state, this.scheduler, this.steps, env);
    this.queryCache = new QueryCache(env.monotonic);
    this.writeAhead = new ContentWriteAhead(store, env.monotonic);
  }

  /**
   * Runs a decision, and returns its answer when everything that the answer depends on is durable.
   * @param decide the decision. It may run several times, so it must have no side effects except through `state`. The
   * engine rolls it back and reruns it after a cache miss, or after writing large content ahead of the commit
   * @param needsCommit says whether an answer must wait for a commit. It may return false if no client will see the
   * answer. On a local store, every answer waits regardless
   * @throws DecisionTooLargeError, QueueError `busy`, the errors of `decide`, and those of `Store.read` and
   * `Store.commit`
   */
  async execute<A>(
    decide: () => A,
    needsCommit: (answer: A) => boolean = () => true,
    { maxBytes = MAX_DECISION_BYTES, pacer, isLongWork = false }: ExecuteOptions = {},
  ): Promise<A> {
    const { state, commits, loader } = this;
    let workingSet: WorkingSet | undefined;
    let releaseContent: (() => void) | null = null;
    let checkClock: (() => void) | undefined;
    let endTurn: (() => void) | null = null;
    let hasWaitedForRoom = false;
    try {
      for (let loads = 1; ; loads++) {
        commits.assertNotStalled();
        let writtenBytes = 0;
        const answer = state.attempt(() => {
          const decided = decide();
          assertRoom(this.store, state.changedRows);
          this.writeAhead.guard(decide, state.changedRows);
          if (commits.isRemote) writtenBytes = decisionBytes(state);
          if (writtenBytes > this.#writeLimit(maxBytes))
            throw new DecisionTooLargeError(`a decision would write ${writtenBytes} bytes`);
          if (endTurn === null) this.#writeThrottle.guard();
          return decided;
        }, maxBytes);
        endTurn?.();
        endTurn = null;
        pacer?.onRun(answer instanceof CacheMiss ? 0 : Math.max(writtenBytes, commitContentBytes(state)));
        if (!(answer instanceof CacheMiss)) {
          workingSet?.unpin();
          releaseContent = this.writeAhead.end(decide);
          // Counts large payloads and results too. The commit must carry them if writing them ahead has failed.
          if (commits.isRemote) writtenBytes += newContentBytes(state.changedRows);
          else writtenBytes += trimBytes(state, this.store.trimRows) + scatterBytes(state);
          if (this.steps.areShort) writtenBytes += rewriteBytes(state, this.steps.bytes);
          if (needsCommit(answer) || !commits.isRemote) await commits.join(writtenBytes);
          // The answer need not wait, but a commit may still be needed: to store the changes, or because memory is over
          // budget and eviction runs only after commits.
          else if (state.hasChanges || (loads > 1 && state.residents.isOverBudget)) void commits.join(writtenBytes);
          return answer;
        }
        this.#checkRoomForTopics(answer);
        if (commits.isRemote) checkClock ??= watchForJump(this.env);
        if (answer instanceof Throttled) endTurn = await this.#writeThrottle.admit(answer.write, isLongWork);
        else if (!hasWaitedForRoom && this.#backpressure.holdsBack(answer)) {
          hasWaitedForRoom = true;
          workingSet?.end();
          workingSet = undefined;
          await this.#backpressure.untilRoomFor(answer);
        } else {
          workingSet ??= new WorkingSet(loader, state.residents.cache, maxBytes);
          await workingSet.load(answer);
          // After unusually many loads, lets other calls run. SQLite answers synchronously, so without this yield a
          // long chain of loads would block the event loop.
          if (loads > KNOBS.usualLoads) await loader.yieldIfTurnIsLong(answer.topic);
          if (pacer !== undefined) await pacer.beforeRerun(workingSet.reservedBytes);
        }
        checkClock?.();
      }
    } catch (error) {
      endTurn?.();
      if (revealsState(error, commits.isRemote)) await commits.join();
      // Starts a commit, because eviction runs only after commits. Otherwise the rows that failing calls load would
      // fill the heap.
      else if (workingSet !== undefined) void commits.join();
      throw error;
    } finally {
      workingSet?.end();
      releaseContent ??= this.writeAhead.end(decide);
      releaseContent?.();
    }
  }

  /**
   * The most bytes that a decision may write to a remote store. While a tenant is active, the limit is low, because a
   * large commit delays all later ones (Q10).
   * @param maxBytes the caller's own limit. Without one, the caller cannot split its decision, so it keeps the high
   * limit
   */
  #writeLimit(maxBytes: number): number {
    const mustStaySmall = maxBytes < MAX_DECISION_BYTES && this.env.isTenantActive?.();
    return Math.min(maxBytes, mustStaySmall ? KNOBS.recordBytes : MAX_WRITTEN_BYTES);
  }

  /**
   * Like `execute`, for a list of items. If the items need more large rows than one step allows, this method splits the
   * list into steps. Each step has its own decision and commit.
   * @param decide returns one result for each item of a step. `earlier` has the results of all items before the step
   * @param shouldRetry decides whether to retry a failed step. It must limit the number of retries
   * @param maxItems the most items in one step
   * @throws the errors of `execute` for the first step. If a later step fails, QueueError `outcome-unknown`, because
   * the earlier steps are durable
   */
  async executeInSteps<I, R>(
    items: readonly I[],
    decide: (step: readonly I[], earlier: readonly R[]) => readonly R[],
    shouldRetry?: (error: unknown) => boolean,
    maxItems = items.length,
  ): Promise<R[]> {
    const results: R[] = [];
    let [size, topic] = [maxItems, ''];
    const decideStep = (step: readonly I[]): readonly R[] => {
      try {
        return decide(step, results);
      } finally {
        topic ||= this.state.firstTopic;
      }
    };
    do {
      const offset = results.length;
      // A local commit blocks the event loop. So the later steps of all calls take turns, like other long work.
      if (offset > 0 && !this.commits.isRemote) await this.steps.turn(topic);
      const step = items.slice(offset, offset + size);
      const options = { maxBytes: step.length > 1 ? this.steps.bytes : undefined, isLongWork: offset > 0 };
      try {
        results.push(...(await this.execute(() => decideStep(step), undefined, options)));
        // Doubles the step size after a success, up to `maxItems`. Otherwise a few large items could shrink the step
        // size to 1, and each small item after them would need its own commit.
        size = Math.min(maxItems, 2 * size);
      } catch (error) {
        if (error instanceof DecisionTooLargeError && step.length > 1) {
          size = Math.ceil(step.length / 4);
          // Waits for a turn before the retry, because the aborted decision took as long as a step.
          await this.steps.turn(topic);
        } else if (!shouldRetry?.(error)) throw offset === 0 ? error : partlyDone(error);
      }
    } while (results.length < items.length);
    return results;
  }

  /**
   * Like `execute`, for one step of long work on a topic. The step first waits for a turn in the step scheduler (Q10).
   * On a remote store, it also waits for room in the write window, and for a new turn after each cache miss.
   */
  async step<A>(topic: string, decide: () => A, maxBytes?: number): Promise<A> {
    await this.steps.turn(topic);
    if (!this.commits.isRemote) return this.execute(decide, undefined, { maxBytes });
    return this.#writeWindow.run(topic, (pacer) =>
      this.execute(decide, undefined, { maxBytes, pacer, isLongWork: true }),
    );
  }

  /**
   * Like `step`, but fails if the queue is stopping. Use it for work that the next owner or the caller can resume.
   * @throws QueueError `shutting-down`
   */
  async resumableStep<A>(topic: string, decide: () => A, maxBytes?: number): Promise<A> {
    if (this.scheduler.waiters.isStopped) throw new QueueError('shutting-down');
    return this.step(topic, decide, maxBytes);
  }

  /**
   * Like `resumableStep`, for a decision that ends at most `count` tasks. If the decision turns out too large, retries
   * with fewer tasks.
   */
  shrinkingStep<A>(topic: string, count: number, decide: (count: number) => A): Promise<A> {
    return withShrinking(Math.min(count, this.steps.rows), (fewer, maxBytes) =>
      this.resumableStep(topic, () => decide(fewer), maxBytes),
    );
  }

  /** Runs `decide` on all items, one batch per step. If a decision is too large, all further batches get smaller. */
  async inShrinkingSteps<I>(
    topic: string,
    items: readonly I[],
    decide: (some: readonly I[]) => unknown,
  ): Promise<void> {
    for (let [from, size] = [0, items.length]; from < items.length; from += size) {
      size = await this.shrinkingStep(topic, size, (count) => {
        decide(items.slice(from, from + count));
        return count;
      });
    }
  }

  /** Whether the engine knows without a read that a topic has no tasks, not even settled ones. */
  hasNoTasks(topic: string): boolean {
    return !this.state.topics.has(topic) && this.shards.loaded.has(shardOfRow('topic', { topic }, this.store.shards));
  }

  /** Whether every shard of the store is fully loaded here: all active topics are resident, and none is parked. */
  get hasLoadedAll(): boolean {
    return this.shards.loaded.size === this.store.shards;
  }

  /** Whether this server owns the shard of a row. */
  readonly owns = (table: Table, key: object): boolean => {
    const { shards, owns } = this.store;
    return owns === undefined || owns(shardOfRow(table, key, shards));
  };

  /**
   * Hides the topics of all shards that this server no longer owns, and evicts them in steps. Flush the commits first.
   */
  handOver(): void {
    const isLost = (shard: number): boolean => this.store.owns?.(shard) === false;
    this.shards.leave(isLost);
    this.queryCache.clear();
    const eviction = this.state.residents.handOver(isLost, KNOBS.evictionsPerTurn);
    const evictSome = (isFirstStep = false): void => {
      if (!eviction.next().done) this.env.soon(evictSome);
      // Wakes all waiting lease calls after a long eviction. While it ran, the leaving topics may have hidden other
      // ready topics from those calls.
      else if (!isFirstStep) this.scheduler.waiters.wakeAll();
    };
    evictSome(true);
  }

  /** The system timers of the timer queues and the sleeping services, by name. */
  get systemTimers(): Readonly<Record<string, SystemTimer>> {
    const { scheduler, schedules, emptyPrefixes, timerReader, feeder, sleepers } = this;
    return {
      ...scheduler.systemTimers,
      schedules,
      emptyPrefixes,
      sleepers,
      timerReader: timerReader.systemTimer,
      feeder: feeder.retryTimer,
    };
  }

  /** Ends all waiting lease calls, and cancels all timers. */
  stop(): void {
    this.schedules.stop();
    this.emptyPrefixes.stop();
    this.timerReader.stop();
    this.feeder.stop();
    this.scheduler.stop();
  }

  /**
   * Refuses to load more topics if the memory is full and eviction cannot make room (Q10). There are two cases:
   * - Topics with leases fill the memory, and they cannot be evicted.
   * - Commits are failing, and the eviction of a topic with a due timer needs a commit.
   * @throws StoreUnavailableError
   */
  #checkRoomForTopics({ topicRequests: loads }: CacheMiss): void {
    const [load] = loads;
    if (load === undefined) return;
    if (this.memory.isOverfullOfLeases(load.maySkip)) {
      const error = new StoreUnavailableError(FULL_OF_LEASES);
      // Names the refused topics in the error, so that a settle call can go on with its other, resident topics.
      const topics = loads.map(({ topic }) => topic);
      throw load.maySkip ? error : new TopicsUnavailableError(topics, error);
    }
    if (!this.commits.isFailing || !this.memory.isOverfull(load.maySkip)) return;
    // Starts a commit to retry the eviction, because eviction runs only after commits.
    if (this.commits.inFlight === 0) void this.commits.join();
    throw new StoreUnavailableError(
      'failed to load a topic: the memory stays full until the store accepts writes again',
    );
  }

  #beforeSend(): void {
    const { waiters } = this.scheduler;
    const until = this.env.monotonic() + this.steps.sliceMs;
    waiters.serve(() => this.commits.isFull || this.env.monotonic() > until);
    this.indexEntries.update();
    if (waiters.hasWoken) this.#serveSoon();
  }

  /**
   * Schedules another commit, to serve the woken lease calls that did not fit into this one. At most one such commit is
   * pending (Q10).
   */
  #serveSoon(): void {
    if (this.#isServePending) return;
    this.#isServePending = true;
    this.env.soon(() => {
      this.#isServePending = false;
      this.commits.sendNow();
    });
  }

  #onDurable(wasLate: boolean, hasWritten: boolean): void {
    if (hasWritten) this.leaseGrace.onDurable();
    if (wasLate) {
      this.leaseGrace.afterOutage();
      // The engine gave no tasks to lease calls while the store was down, so they must try again.
      this.scheduler.waiters.wakeAll();
    }
    const { residents } = this.state;
    // While commits fail, many topics cannot be evicted. So the eviction gives up early, instead of checking them all.
    const maxKept = this.commits.isFailing ? KNOBS.stepRows : Number.POSITIVE_INFINITY;
    residents.evict(this.commits.oldestInFlight, true, maxKept);
    // If running calls keep memory over budget with their cache pins, evicts again when the oldest pin ends. Eviction
    // runs only after commits, so this starts one.
    const pin = residents.isOverBudget ? residents.cache.oldestPin : undefined;
    if (pin !== undefined) pin.onEnd = () => void this.commits.join();
  }

  #onRolledBack(error: unknown, wasLate: boolean): void {
    if (error instanceof TaskIdsTakenError) quarantineOutdated(this.state, error);
    if (error instanceof FencedError) this.stop();
    // Evicts after a refused commit too. Otherwise the topics that failing calls load would fill the heap (Q10).
    else if (this.commits.inFlight === 0) this.state.residents.evict(null, false, KNOBS.stepRows);
    if (this.commits.isRemote) this.leaseGrace.afterOutage();
    if (wasLate) this.scheduler.waiters.wakeAll();
    // Schedules a new commit for the woken calls, because the rollback has cancelled the one that would have served
    // them.
    if (this.scheduler.waiters.hasWoken) void this.commits.join();
  }
}

/**
 * Whether an error tells the caller something about stored rows. Like an answer, such an error must wait for a commit.
 * There are two cases:
 * - `task-settled` may report a settlement that is not durable yet.
 * - On a remote store, the error may come from stale rows, because another server may have taken the topic over. A
 *   successful commit proves that this server is still the owner.
 */
function revealsState(error: unknown, isRemote: boolean): boolean {
  if (!(error instanceof QueueError)) return isRemote && error instanceof StoreDamagedError;
  return isRemote ? !STATELESS_ERRORS.has(error.code) : error.code === 'task-settled';
}

const STATELESS_ERRORS: ReadonlySet<string> = new Set([
  'not-owner',
  'outcome-unknown',
  'invalid-input',
  'shutting-down',
]);
