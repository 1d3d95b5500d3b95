/**
 * The engine queue implements the `Queue` interface on one server. It passes each call to its command, starts the
 * services, and stops both in order. ARCHITECTURE.md follows a task from here to the database.
 */

import { copyInput } from '../api/copy-input.ts';
import { Keyring, type KeyStore } from '../api/keys.ts';
import { type QueueLogger, throttledWarnings } from '../api/logger.ts';
import { type Implementations, invoke, OPERATIONS, type QueueOperation } from '../api/operations/index.ts';
import { isLongPoll } from '../api/operations/operation.ts';
import { QueueBase } from '../api/operations/queue-base.ts';
import type {
  Backup,
  EnqueueOptions,
  EnqueueResult,
  LeasedTask,
  LeaseRequest,
  Queue,
  QueueStatus,
  Readiness,
  ServerInfo,
  TaskInput,
} from '../api/queue.ts';
import type { Distribution, MetricsRecorder } from '../api/queue-metrics.ts';
import { traceEnqueue, traceEnqueueMany, traceLease, traceSettle } from '../api/traced-calls.ts';
import { checkLease } from '../api/validate.ts';
import { type ErrorCode, QueueError } from '../core/errors.ts';
import { formatLeaseToken } from '../core/lease-token.ts';
import { FencedError, NO_FILE, type Store, StoreDamagedError, StoreUnavailableError } from '../storage/store.ts';
import type { PrefixRow } from '../storage/tables.ts';
import { bindOperations } from './bindings.ts';
import { apiKeys } from './commands/api-keys.ts';
import { enqueue } from './commands/enqueue.ts';
import { enqueueMany } from './commands/enqueue-many.ts';
import { decodeGrants, releaseGrants } from './commands/grants.ts';
import { leaseOrWait, untilReady } from './commands/long-poll.ts';
import { applyPrefix, refreshPrefixes, withAllPrefixes } from './commands/prefix-settings.ts';
import { freeMessageIds } from './commands/purge.ts';
import { settle } from './commands/settle.ts';
import { Engine, type EngineOptions } from './engine.ts';
import { rethrowWithTopic } from './loading/damaged-topics.ts';
import { busiest } from './queries/topic-info.ts';
import { endLeasesOfKeys } from './queries/workers.ts';
import type { ScannedLog } from './scanner-protocol.ts';
import { EventWaits } from './scheduling/event-waits.ts';
import { createServices, type Services } from './services/create-services.ts';
import { PREFIXES_VERSION } from './state/prefix-slots.ts';
import type { Prefix } from './state/prefixes.ts';
import { placeIdOf } from './state/task-id.ts';
import type { Topic } from './state/topic.ts';
import { reasonOf, toQueueError } from './store-errors.ts';
import { copyAnswer } from './util/copy-answer.ts';

const READ_ATTEMPTS = 3;

export class EngineQueue extends QueueBase implements Queue {
  readonly keys: Keyring;
  /** The stored API keys. Only the owner of shard 0 can use them. */
  readonly keyStore: KeyStore;
  readonly #engine: Engine;
  readonly #events: EventWaits;
  readonly #operations: Implementations<QueueOperation>;
  readonly #startedAt: number;
  readonly #services: Services;
  #running = 0;
  #idle = (): void => {};
  #stopped: Promise<void> | null = null;

  private constructor(store: Store, env: EngineOptions, log: QueueLogger) {
    super((name, args) =>
      this.#run(async () => copyAnswer(await this.#invoke(name, args.map(copyInput)))).catch(rethrowWithTopic),
    );
    this.#events = new EventWaits(env, (topic) => this.#engine.steps.turn(topic));
    const warn = throttledWarnings(log, env.monotonic);
    this.#engine = new Engine(store, env, {
      settled: (uid) => this.#events.notify(uid),
      leaseEnded: (task) => {
        if (!this.#events.isIdle) this.#events.notify(formatLeaseToken(task.leaseId!, task));
      },
      // Logs the task's id in the form `UID.PLACE` (its uid, and where it was enqueued). The usual form contains the
      // message id, which may be confidential.
      failed: (task, isLost) =>
        warn(
          { topic: task.topic, id: placeIdOf(task), worker: task.worker, attempt: task.attempt },
          isLost ? 'a lease expired or was ended early' : 'failed attempt, reported by a worker',
        ),
      changed: (topic) => {
        if (this.#events.isIdle || topic.unsettled > 0) return;
        this.#events.notify(`drained/${topic.name}`);
        for (let prefix: Prefix | null = topic.prefix; prefix?.isDrained; prefix = prefix.parent) {
          this.#events.notify(`drained/${prefix.key.prefix}`);
        }
      },
      damaged: (topic) => void this.#reportDamage(topic, log),
      tasksDue: (topics) => this.#services.leaseReaper.add(topics),
      delayedDue: (topics) => this.#services.delayedPromoter.add(topics),
      waitingDue: (topics) => this.#services.taskExpirer.add(topics),
      trimsDue: (topics) => this.#services.logTrimmer.add(topics),
      purgesDue: (topics) => this.#services.purgeFinisher.add(topics),
      canPostpone: (topic) => this.#services.canPostpone(topic),
      shed: (topic) => this.#services.withdraw(topic),
      shardsDue: (shards) => this.#services.timerReader.add(shards.map(String)),
      walksDue: (prefixes) => this.#services.prefixWalker.add(prefixes),
      emptyPrefixesDue: (prefixes) => this.#services.prefixCleaner.add(prefixes),
      readFailed: (err) => warn({ err }, 'failed to read topics that have ready tasks; will retry'),
      schedulesDue: (names) => this.#services.scheduleRunner.add(names),
    });
    this.#services = createServices({
      engine: this.#engine,
      log,
      warn,
      run: (step) => this.#run(step),
      sleep: (ms) => this.#sleep(ms),
    });
    this.#operations = bindOperations(this.#engine, this.#events, this.#services, log);
    this.#startedAt = env.now();
    this.keyStore = apiKeys(this.#engine);
    this.keys = new Keyring(this.keyStore, env);
  }

  /** Starts the queue on a store. The queue closes the store when it stops. */
  static async start(store: Store, env: EngineOptions, log: QueueLogger): Promise<EngineQueue> {
    const queue = new EngineQueue(store, env, log);
    await refreshPrefixes(queue.#engine, log);
    const all = Array.from({ length: store.shards }, (_, shard) => shard);
    await queue.loadShards(all.filter((shard) => store.owns?.(shard) ?? true));
    for (const service of queue.#services.all) service.start();
    return queue;
  }

  /** Begins to serve shards that this server has taken over. */
  async loadShards(shards: readonly number[]): Promise<void> {
    if (this.#engine.store.owns !== undefined) this.#engine.leaseGrace.afterTakeOver(shards);
    await this.#engine.shards.enter(shards, (shard) => this.#services.timerReader.add([String(shard)]));
    this.#engine.queryCache.clear();
    this.#services.prefixWalker.add(this.#engine.state.prefixes.revised);
    if (shards.includes(0)) this.#services.scheduleLoader.add(['0']);
  }

  /**
   * Shows the other servers that this one is alive, by making an empty commit if `idleMs` has passed without a commit.
   */
  heartbeat(idleMs: number): Promise<void> {
    return this.#engine.commits.heartbeat(idleMs);
  }

  /**
   * Reads the settings row of a prefix, and the row that counts all changes of prefixes (`PREFIXES_VERSION`). Only the
   * owner of shard 0 can answer.
   */
  prefix(name: string): Promise<readonly (PrefixRow | null)[]> {
    const { state } = this.#engine;
    const read = () => [state.prefixes.rowOf(name), state.get('prefix', PREFIXES_VERSION)];
    return this.#run(() => withAllPrefixes(this.#engine, read));
  }

  /** Applies a prefix's new settings, which the owner of shard 0 has stored. */
  applyPrefix(row: PrefixRow): Promise<void> {
    return this.#run(async () => {
      await applyPrefix(this.#engine, row);
      // Waits for a commit, to confirm that this server still owns its shards. A new owner may lack the settings.
      await this.#engine.execute(() => null);
    });
  }

  /** Frees the message ids below a prefix, after all owners have purged it. Only the owner of shard 0 can do that. */
  async freeMessageIds(prefix: string, purgeKey: string | null): Promise<void> {
    await this.#run(() => freeMessageIds(this.#engine, prefix, purgeKey));
  }

  /**
   * Rereads the settings of prefixes if they have changed in the store. Call it before this server takes a shard.
   * @throws if the settings or the counts of the root prefix `*` are unreadable. No shard can be loaded without them
   */
  async prepareForShards(log: QueueLogger): Promise<void> {
    const { store, state } = this.#engine;
    const readCounts = () => store.read('prefixCount', state.prefixes.in('*'));
    await this.#run(() => Promise.all([refreshPrefixes(this.#engine, log), readCounts()]));
  }

  /**
   * Stops serving the topics of some shards, after sending their last changes to the store.
   * @param release makes the store give up those shards
   * @throws StoreUnavailableError if a rollback is pending. The hand-over would evict rows that the rollback needs
   */
  releaseShards<T>(release: () => T): T {
    this.#engine.commits.flush();
    if (this.#engine.state.hasChanges) throw new StoreUnavailableError('the store has just refused a commit');
    const left = release();
    this.#engine.handOver();
    this.#events.interrupt();
    return left;
  }

  /**
   * Waits until this server has ready tasks for a peer's lease request.
   * @returns the number of ready tasks by tier, or an empty list after a time-out
   */
  ready(request: LeaseRequest): Promise<readonly number[]> {
    return this.#run(async () => untilReady(this.#engine, checkLease(request), request.signal));
  }

  /** Examines and repairs the logs that a peer's completion scanner has reported. */
  rescue(scannedLogs: readonly ScannedLog[]): Promise<void> {
    return this.#run(() => this.#services.rescuer.rescue(scannedLogs));
  }

  enqueue(topic: string, tasks: readonly TaskInput[], options?: EnqueueOptions): Promise<readonly EnqueueResult[]>;
  enqueue(topic: string, task: TaskInput, options?: EnqueueOptions): Promise<EnqueueResult>;
  enqueue(
    topic: string,
    input: TaskInput | readonly TaskInput[],
    options: EnqueueOptions = {},
  ): Promise<EnqueueResult | readonly EnqueueResult[]> {
    return traceEnqueue(topic, input, (input) =>
      this.#run<EnqueueResult | readonly EnqueueResult[]>(() => {
        if (Array.isArray(input)) return enqueue(this.#engine, topic, input as readonly TaskInput[], options);
        return enqueue(this.#engine, topic, [input as TaskInput], options).then(accepted);
      }, this.#engine.metrics.enqueue).catch(rethrowWithTopic),
    );
  }

  enqueueMany: Queue['enqueueMany'] = (input, options = {}) =>
    traceEnqueueMany(input, (tasks) =>
      this.#run(() => enqueueMany(this.#engine, tasks, copyInput(options)), this.#engine.metrics.enqueue),
    );

  lease(request: LeaseRequest = {}): Promise<readonly LeasedTask[]> {
    return traceLease(() =>
      this.#run(async () => {
        const [checked, signal] = [checkLease(request), request.signal];
        const tasks = await leaseOrWait(this.#engine, checked, signal);
        if (tasks.length > 0 && signal?.aborted) {
          await releaseGrants(this.#engine, tasks);
          return [];
        }
        if (tasks.length === 0 && this.#stopped !== null && !signal?.aborted) throw new QueueError('shutting-down');
        return decodeGrants(this.#engine, tasks);
      }).catch(rethrowWithTopic),
    );
  }

  /**
   * Like `lease`, but an abort of `interrupt` only ends the wait for tasks. The caller still gets any tasks that were
   * already leased, whereas `lease` would release them.
   */
  leaseUntil(request: LeaseRequest, interrupt: AbortSignal | undefined): Promise<readonly LeasedTask[]> {
    return this.#run(async () => {
      const tasks = await leaseOrWait(this.#engine, checkLease(request), interrupt);
      // Throws instead of returning no tasks if the engine is stopped or fenced. Such an engine never waits for tasks,
      // so the caller would otherwise retry in a busy loop.
      if (tasks.length === 0 && this.#engine.scheduler.waiters.isStopped) throw new QueueError('shutting-down');
      return decodeGrants(this.#engine, tasks);
    }).catch(rethrowWithTopic);
  }

  /**
   * Shows a lease call as waiting in the list of workers (`queries/workers.ts`). The cluster uses this for calls that
   * wait only for other servers.
   * @returns a function that removes the call from the list
   */
  listAsWaiting(request: LeaseRequest): () => void {
    const checked = checkLease(request);
    this.#engine.waitingForPeers.add(checked);
    return () => this.#engine.waitingForPeers.delete(checked);
  }

  settle: Queue['settle'] = (request) =>
    traceSettle(request, () => this.#run(() => settle(this.#engine, request), this.#engine.metrics.settle));

  endLeasesOfKeys: Queue['endLeasesOfKeys'] = (ids) => this.#run(() => endLeasesOfKeys(this.#engine, ids));

  backup(): Promise<Backup> {
    return this.#run(async () => {
      const { file } = this.#engine.store;
      if (file === null) throw new QueueError('unsupported', NO_FILE);
      const snapshot = file.snapshot();
      if (snapshot === null) throw new QueueError('busy', 'a backup is under way; one is made at a time');
      return snapshot;
    });
  }

  status(): QueueStatus {
    const { store, state, scheduler, counters, topicScan, timerReader, env } = this.#engine;
    const since = topicScan.readySince();
    const { topics, ready, delayed, leased, dead } = state.prefixes.sums;
    return {
      startedAt: this.#startedAt,
      store: store.description,
      space: store.file?.space() ?? null,
      activeTopics: topics,
      residentTopics: state.topics.size,
      topicMemory: state.residents.bytes / Math.max(1, state.residents.limits.topicBytes),
      timerLagMs: timerReader.lagMs,
      shards: { owned: store.shards, total: store.shards },
      servers: 1,
      ...{ ready, delayed, leased, dead },
      oldestReadyMs: since === null ? null : Math.max(0, env.now() - since),
      waiting: scheduler.waiters.size,
      ...counters,
    };
  }

  async servers(): Promise<readonly ServerInfo[]> {
    const shards = Array.from({ length: this.#engine.store.shards }, (_, shard) => shard);
    return [{ name: 'this server', address: null, shards, status: this.status() }];
  }

  metrics(): MetricsRecorder {
    return this.#engine.metrics;
  }

  /** Counts this server's leases, at most `mostPerKey` for each API key (see `LeaseIndex.count`). */
  leasedCount(mostPerKey = Number.POSITIVE_INFINITY): number {
    return this.#engine.leases.count(mostPerKey);
  }

  busiest: Queue['busiest'] = () => this.#run(() => busiest(this.#engine));

  async readiness(): Promise<Readiness> {
    if (this.#stopped !== null) return { ready: false, reasons: ['the server is shutting down'] };
    const { store, commits } = this.#engine;
    const check = async (): Promise<null> => {
      await store.ping();
      commits.assertNotStalled();
      return null;
    };
    const reason = await check().catch(reasonOf);
    await this.#engine.env.yieldToEventLoop?.();
    return { ready: reason === null, reasons: reason === null ? [] : [`the store does not answer: ${reason}`] };
  }

  /** Does nothing, because a single server has no peers that need its address. */
  async reachableAt(_address: string): Promise<void> {}

  stop(): Promise<void> {
    this.#stopped ??= this.#stop();
    return this.#stopped;
  }

  /**
   * Stops the queue once `delivered` resolves. No lease runs out for a short while, because workers cannot reach a
   * stopping server to extend their leases.
   * @param delivered resolves when the HTTP server has sent or released all tasks that it has leased
   */
  stopAfter(delivered: Promise<void>): Promise<void> {
    this.startLeaseGrace();
    return delivered.then(() => this.stop());
  }

  /**
   * Whether the services are still making due tasks ready: delayed tasks, retries, and firings of schedules. Returns
   * false while the store refuses commits: the services cannot catch up then, so a caller should not wait for them.
   */
  get isCatchingUp(): boolean {
    const { scheduler, schedules, shards, commits } = this.#engine;
    const { timerReader, leaseReaper, delayedPromoter, scheduleLoader, scheduleRunner } = this.#services;
    if (commits.isFailing) return false;
    return (
      [...shards.served].some((shard) => !shards.isEntered(shard)) ||
      [timerReader, leaseReaper, delayedPromoter, scheduleLoader, scheduleRunner].some(({ isIdle }) => !isIdle) ||
      [...Object.values(scheduler.timers), schedules].some(({ isDue }) => isDue)
    );
  }

  /** Stores how far the timer index was read, so that the next start can skip that part. */
  storeTimerPositions(): Promise<void> {
    return this.#run(() => this.#engine.timerReader.storePositions());
  }

  /** Keeps all leases from ending for a while, because the reports of workers cannot reach this server. */
  startLeaseGrace(): void {
    this.#engine.leaseGrace.afterOutage();
  }

  /** Whether a call or a service step is running. `stop` waits for them. */
  get isBusy(): boolean {
    return this.#running > 0;
  }

  async #stop(): Promise<void> {
    await Promise.resolve();
    this.#events.stop();
    for (const service of this.#services.all) service.stop();
    this.#engine.sleepers.wakeAll();
    this.#engine.stop();
    if (this.#running > 0) await new Promise<void>((resolve) => (this.#idle = resolve));
    await this.#engine.store.close();
  }

  /**
   * Runs an operation. On a local store, retries a read-only operation after a `StoreUnavailableError`. The error may
   * belong to another call: a read waits for a shared commit, which fails if another call's write finds the disk full.
   */
  async #invoke(name: QueueOperation, args: readonly unknown[]): Promise<unknown> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await invoke(this.#operations, name, args);
      } catch (error) {
        const operation = OPERATIONS[name];
        const isLocalRead = !operation.writes && !isLongPoll(operation, args) && !this.#engine.commits.isRemote;
        if (!isLocalRead || !(error instanceof StoreUnavailableError) || attempt === READ_ATTEMPTS) throw error;
      }
    }
  }

  /**
   * Runs a call, and converts its errors for callers. A stopping queue refuses new calls, and waits for running ones.
   */
  async #run<T>(call: () => T | Promise<T>, seconds?: Distribution): Promise<T> {
    if (this.#stopped !== null) throw new QueueError('shutting-down');
    this.#running++;
    const startedAt = seconds === undefined ? 0 : this.#engine.env.monotonic();
    try {
      return await call();
    } catch (error) {
      // If this server is fenced, throws the `FencedError` instead of the damage. Rows that the new owner has changed
      // can look damaged to the old owner.
      const fence = error instanceof StoreDamagedError ? await this.#fenceError() : null;
      throw toQueueError(fence ?? error);
    } finally {
      // SQLite answers synchronously. Without this yield, a loop of calls would starve timers and signals.
      const turn = this.#engine.env.yieldToEventLoop?.();
      if (turn) await turn;
      seconds?.observe((this.#engine.env.monotonic() - startedAt) / 1000);
      this.#running--;
      if (this.#running === 0) this.#idle();
    }
  }

  /**
   * Makes a commit to find out whether this server is fenced. A fenced server can see false damage, because the new
   * owner changes the rows that it is reading.
   * @returns null if the server is not fenced, or if the store does not answer
   */
  async #fenceError(): Promise<FencedError | null> {
    const { commits } = this.#engine;
    const error = commits.isRemote ? await commits.join().catch((error: unknown) => error) : null;
    return error instanceof FencedError ? error : null;
  }

  /**
   * Logs that a topic is quarantined. On a remote store, first waits for a successful commit to confirm that this
   * server is not fenced. A fenced server logs nothing, because its stale state can look like damage.
   */
  async #reportDamage({ name, damage }: Topic, log: QueueLogger): Promise<void> {
    const { commits } = this.#engine;
    while (commits.isRemote) {
      const error = await commits.join().catch((error: unknown) => error);
      if (error === undefined) break;
      if (error instanceof FencedError || this.#stopped !== null) return;
    }
    log.error({ topic: name, damage }, 'quarantined a damaged topic; stop the servers, and run `ebbmark audit`');
  }

  async #sleep(ms: number): Promise<void> {
    if (this.#stopped === null) await this.#engine.sleepers.sleep(ms);
    if (this.#stopped !== null) throw new QueueError('shutting-down');
  }
}

/** Returns the only result of an enqueue of one task. @throws QueueError if the task was refused */
function accepted([result]: readonly EnqueueResult[]): EnqueueResult {
  if (result!.id === null) throw new QueueError(result!.code as ErrorCode, result!.detail);
  return result!;
}
