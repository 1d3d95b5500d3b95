/**
 * The fetcher leases tasks for one subscriber, and hands them to takers. A *taker* is a caller that waits for a task: a
 * free slot of `run`, or a pending `next()` of an iterator.
 *
 * One lease call is in flight at a time. It asks for one task for each taker, plus the prefetch. Prefetched tasks wait
 * in a buffer, where their leases are extended too.
 */
import { setMaxListeners } from 'node:events';
import { ROOT_CONTEXT } from '@opentelemetry/api';
import type { LeasedTask, LeaseRequest } from '../api/queue.ts';
import { LEASE_TASKS, LEASE_TOPICS } from '../core/bounds.ts';
import { QueueError } from '../core/errors.ts';
import { aheadWithin } from '../core/quota.ts';
import { callIn } from '../telemetry/spans.ts';
import { AdaptiveLimit } from './adaptive-limit.ts';
import { AutomaticPrefetch } from './automatic-prefetch.ts';
import { watchForBlock } from './block-watch.ts';
import type { ClientContext } from './client-context.ts';
import { ConfiguredPrefetch } from './configured-prefetch.ts';
import type { Delivery } from './delivery.ts';
import { ConnectionError, isRefusal } from './errors.ts';
import { topicsAwaitedByDrains } from './handler-scope.ts';
import { HttpQueue } from './http-queue.ts';
import { StartGate } from './start-gate.ts';
import type { SubscriberSettings } from './subscriber-options.ts';
import { admitSuspect, runsSuspect } from './suspects.ts';

/** The fetcher pauses if a poll returns empty within this time. So a tiny `waitMs` cannot cause a busy loop. */
const MIN_POLL_MS = 100;
/** The tolerance when checking whether a poll has returned early. A timer can fire this much ahead of its time. */
const TIMER_ERROR_MS = 2;
/** The fetcher releases the whole buffer when a task has waited this long in it, unless `prefetch` is set. */
const STALE_MS = 500;
/**
 * How long the fetcher keeps prefetching after its last lease call for a waiting consumer. Prefetch-only calls skip
 * topics with limits, so endless prefetching would starve those topics (Q8). After this time the buffer runs empty, and
 * the next lease call includes them.
 */
const REFILL_MS = 250;

/**
 * The fraction of its time-out that a task may spend waiting for a full batch. The wait counts against the time-out,
 * which starts with the lease.
 */
const BATCH_WAIT_SHARE = 0.1;
/**
 * The extra time, beyond `waitMs`, that a batch waits for a lease call in flight. Without it, that call's tasks could
 * miss the batch and be released. They would still have counted against their topic's limit.
 */
const LAST_POLL_MS = 500;
/** If downloading an answer uses more than this share of a task's lease or time-out, lease calls get smaller. */
const DOWNLOAD_SHARE = 0.5;
/**
 * The fetcher releases a new task if the event loop was blocked for more than this fraction of the lease time just
 * before the task was read.
 */
const UNREAD_SHARE = 0.75;

export interface Taker {
  /** The deadline of this wait for a task, by `performance.now()`. Infinity unless the caller is filling a batch. */
  leavesAt: number;
  readonly resolve: (delivery: Delivery | null) => void;
  readonly reject: (error: unknown) => void;
}

/** The parts of a subscriber that its fetcher uses. */
export interface FetcherHost {
  /** Aborted when the subscriber closes. */
  readonly closing: AbortSignal;
  /** Whether the subscriber needs tasks: a `run` or an iterator is active, and no drain is pending. */
  wantsTasks(): boolean;
  /** Called around each lease call, so that a drain waits for the response. */
  beginWork(): void;
  endWork(): void;
  deliver(task: LeasedTask, askedAt: number): Delivery;
  onLeaseError(error: unknown): void;
}

type Demand = Pick<LeaseRequest, 'max' | 'ahead' | 'waitMs' | 'topics'>;

export class Fetcher {
  readonly automaticPrefetch = new AutomaticPrefetch();
  readonly gate = new StartGate();
  readonly #context: ClientContext;
  readonly #settings: SubscriberSettings;
  readonly #host: FetcherHost;
  /** Prefetched tasks, with the time of their arrival. */
  readonly #buffer = new Map<Delivery, number>();
  /** Tasks that were handed to a handler or an iterator, and are not settled yet. */
  readonly #taken = new Set<Delivery>();
  readonly #takers = new Set<Taker>();
  readonly #stopped = new AbortController();
  readonly #limit = new AdaptiveLimit(LEASE_TASKS);
  #isAborted = false;
  #isLeasing = false;
  /**
   * The latest lease call that waits for tasks to fill a batch. `takeMany` waits for it up to `LAST_POLL_MS` longer
   * than its own `waitMs`.
   */
  #batchPoll = Promise.resolve();
  /** Whether the last lease call returned as many tasks as it asked for, which suggests that more are ready. */
  #hasMore = false;
  /** When the last lease call returned, not counting prefetch-only calls. `REFILL_MS` counts from this time. */
  #servedTakersAt = 0;
  /** Sizes the buffer by the user's `prefetch` option. Null: the option is unset, so `automaticPrefetch` decides. */
  readonly #configuredPrefetch: ConfiguredPrefetch | null;
  #staleTimer: NodeJS.Timeout | null = null;
  #soon: NodeJS.Immediate | null = null;

  constructor(context: ClientContext, settings: SubscriberSettings, host: FetcherHost) {
    this.#context = context;
    this.#settings = settings;
    this.#host = host;
    this.#configuredPrefetch = settings.prefetch === null ? null : new ConfiguredPrefetch(settings.prefetch);
    setMaxListeners(0, this.#stopped.signal);
  }

  get takenCount(): number {
    return this.#taken.size;
  }

  /** Takes the oldest prefetched task. @returns null if the buffer is empty */
  takeBuffered(): Delivery | null {
    // `#staleTimer` makes the same check, but CPU-bound handlers can keep it from firing.
    this.#releaseIfStale();
    const [delivery] = this.#buffer.keys();
    if (delivery === undefined) return null;
    this.#buffer.delete(delivery);
    this.#taken.add(delivery);
    this.#leaseSoon();
    return delivery;
  }

  /**
   * Waits for a task from the next lease call.
   * @param pending this wait is in the set until it ends, so that the caller can `cancel` it
   * @returns null once the fetcher has stopped
   */
  takeNext(pending: Set<Taker> | null): Promise<Delivery | null> {
    return new Promise<Delivery | null>((resolve, reject) => {
      const taker: Taker = {
        leavesAt: Number.POSITIVE_INFINITY,
        resolve: (delivery) => {
          pending?.delete(taker);
          resolve(delivery);
        },
        reject: (error) => {
          pending?.delete(taker);
          reject(error);
        },
      };
      pending?.add(taker);
      this.#takers.add(taker);
      this.#leaseSoon();
      this.#cancelTakersIfStopped();
    });
  }

  /**
   * Takes up to `size` tasks. It waits for the first one without a limit, and then `waitMs` for the others. A lease
   * call in flight can extend that wait (`LAST_POLL_MS`), and a task's time-out can shorten it (`BATCH_WAIT_SHARE`).
   * @returns no tasks once the fetcher has stopped
   */
  async takeMany(size: number, waitMs: number): Promise<readonly Delivery[]> {
    const first = this.takeBuffered() ?? this.takeNext(null);
    if (size === 1) {
      const delivery = await first;
      return delivery === null ? [] : [delivery];
    }
    const takers = new Set<Taker>();
    // Ignores lease errors while it waits for the rest of the batch, so that the batch keeps the tasks that it already
    // has. If the error persists, the wait for `first` throws it, in this call or the next.
    const others = Array.from(
      { length: size - 1 },
      () => this.takeBuffered() ?? this.takeNext(takers).catch(() => null),
    );
    const delivery = await first;
    const leave = () => this.cancel(takers);
    const endWaitIn = (ms: number, end = leave) => {
      const at = performance.now() + ms;
      for (const taker of takers) taker.leavesAt = Math.min(taker.leavesAt, at);
      return setTimeout(end, ms);
    };
    const timers = [endWaitIn(waitMs, () => void this.#batchPoll.then(leave)), endWaitIn(waitMs + LAST_POLL_MS)];
    const limitWait = (task: Delivery | null): Delivery | null => {
      const ms = (task?.maxRunMs ?? Number.POSITIVE_INFINITY) * BATCH_WAIT_SHARE;
      if (ms < waitMs + LAST_POLL_MS) timers.push(endWaitIn(ms));
      return task;
    };
    const tasks = await Promise.all([delivery, ...others].map(async (task) => limitWait(await task)));
    for (const timer of timers) clearTimeout(timer);
    return tasks.filter((task) => task !== null);
  }

  /**
   * Leases tasks during a drain, from the topics in which running handlers await a `result()`. The drain has stopped
   * normal leasing, so those handlers might otherwise never finish. Never rejects.
   */
  async takeAwaited(max: number): Promise<readonly Delivery[]> {
    const topics = [...topicsAwaitedByDrains()].filter((topic) => this.#subscribesTo(topic)).slice(0, LEASE_TOPICS);
    if (topics.length === 0 || this.#isAborted) return [];
    this.#host.beginWork();
    const [askedAt, endWatch] = [performance.now(), watchForBlock()];
    try {
      const leased = await this.#send({ topics, max, waitMs: 0 }, this.#host.closing);
      const tasks = this.#deliver(leased, askedAt, endWatch());
      for (const delivery of tasks) {
        if (this.#isAborted) void delivery.giveBack();
        else this.#taken.add(delivery);
      }
      return tasks;
    } catch (error) {
      this.#host.onLeaseError(error);
      return [];
    } finally {
      endWatch();
      this.#host.endWork();
    }
  }

  /** Ends these waits for a task. Each resolves with null. */
  cancel(takers: ReadonlySet<Taker>): void {
    for (const taker of takers) {
      this.#takers.delete(taker);
      taker.resolve(null);
    }
  }

  /** Stops tracking a task that was settled or has lost its lease. */
  remove(delivery: Delivery): void {
    this.#buffer.delete(delivery);
    if (this.#taken.delete(delivery)) this.#configuredPrefetch?.finished(delivery.ranMs);
  }

  releaseBuffer(): void {
    for (const delivery of this.#buffer.keys()) {
      this.#buffer.delete(delivery);
      void delivery.giveBack();
    }
  }

  /** Releases all tasks that user code has not got yet: the buffer, and the tasks of slots that wait to start. */
  releaseUnstarted(): void {
    this.releaseBuffer();
    for (const delivery of this.#taken) delivery.giveBackUnstarted();
  }

  /** Ends the long poll, and leases no more. If the poll still returns tasks, waiting consumers get them. */
  stop(): void {
    this.#stopped.abort();
    this.#cancelTakersIfStopped();
  }

  /** Ends all waits for a task, and hands out no further task. @returns the unsettled tasks */
  abort(): readonly Delivery[] {
    this.#isAborted = true;
    this.cancel(this.#takers);
    return [...this.#buffer.keys(), ...this.#taken];
  }

  #subscribesTo(topic: string): boolean {
    const matches = (name: string) => (name.endsWith('*') ? topic.startsWith(name.slice(0, -1)) : topic === name);
    return this.#settings.request.topics?.some(matches) ?? true;
  }

  /**
   * Turns leased tasks into deliveries. It releases two kinds of task instead:
   * - Tasks that a blocked event loop has delayed for too long. Another worker may have them by now.
   * - Tasks that `admitSuspect` snoozes as a possible cause of crashes.
   * @param unreadMs how long the answer may have waited in its socket while the event loop was blocked
   */
  #deliver(tasks: readonly LeasedTask[], askedAt: number, unreadMs: number): readonly Delivery[] {
    const { leaseMs } = this.#settings.request;
    const mayStart = (delivery: Delivery): boolean => {
      this.gate.hasTimeOuts ||= delivery.maxRunMs !== null;
      const isStale = unreadMs > Math.min(delivery.maxWaitMs, leaseMs * UNREAD_SHARE);
      if (isStale) delivery.giveBackUnread(unreadMs);
      return !isStale && (delivery.lapses === 0 || admitSuspect(delivery, leaseMs));
    };
    return tasks.map((task) => this.#host.deliver(task, askedAt)).filter(mayStart);
  }

  #cancelTakersIfStopped(): void {
    if (this.#isAborted || (this.#stopped.signal.aborted && !this.#isLeasing)) this.cancel(this.#takers);
  }

  /** Schedules a lease call for the end of this event loop iteration, so that one call serves all waiting consumers. */
  #leaseSoon(): void {
    this.#soon ??= setImmediate(() => {
      this.#soon = null;
      if (this.#stopped.signal.aborted || !this.#host.wantsTasks() || this.#isLeasing) return;
      const demand = this.#demand();
      if (demand === null) return;
      const call = this.#lease(demand);
      // Remembers a call that waits for tasks to fill a batch, so that `takeMany` can wait for its answer. A
      // `TestQueue` (it has `whenReady`) is exempt, because its polls time out only when the test advances the clock.
      if (demand.waitMs && this.#context.backend.whenReady === undefined) this.#batchPoll = call;
    });
  }

  /** Computes how many tasks the next lease call asks for. Returns null if no call is needed. */
  #demand(): Demand | null {
    const takers = this.#takers.size;
    const target =
      this.#configuredPrefetch?.size(this.#taken.size) ?? Math.min(this.automaticPrefetch.ahead, LEASE_TASKS);
    const room = Math.max(0, target - this.#buffer.size);
    const max = Math.min(takers + room, LEASE_TASKS);
    // Limits the poll to the time in which some consumer still waits. A task leased after that would count against its
    // topic's limit while no handler is ready for it.
    const leftMs = this.#longestWaitMs();
    const wait = leftMs < this.#settings.request.waitMs && { waitMs: leftMs };
    if (leftMs > 0) return { max, ...(max > takers && { ahead: max - takers }), ...wait };
    if (performance.now() - this.#servedTakersAt > REFILL_MS) return null;
    // No consumer waits, so this call only prefetches. It uses `waitMs: 0`, because only one lease call runs at a time.
    // A long poll would hold up the call for the next consumer, and only that call includes topics with limits.
    return this.#hasMore && room > target / 2 ? { max: room, ahead: room, waitMs: 0 } : null;
  }

  /** The time until the last consumer stops waiting for a task. It is zero or negative if none waits. */
  #longestWaitMs(): number {
    let last = 0;
    for (const { leavesAt } of this.#takers) last = Math.max(last, leavesAt);
    return Math.ceil(last - performance.now());
  }

  /** Makes one lease call, and dispatches its tasks. Never rejects. */
  async #lease(demand: Demand): Promise<void> {
    this.#host.beginWork();
    this.#isLeasing = true;
    const { connection } = this.#context;
    const backoffSignal = this.#stopped.signal;
    const [askedAt, endWatch] = [performance.now(), watchForBlock()];
    try {
      // The root context keeps the call out of the trace of the task that has just ended.
      const tasks = await connection.call(() => callIn(ROOT_CONTEXT, () => this.#sendLimited(demand, backoffSignal)), {
        forMs: Number.POSITIVE_INFINITY,
        signal: this.#host.closing,
        backoffSignal,
      });
      if (demand.ahead !== demand.max) this.#servedTakersAt = performance.now();
      for (const delivery of this.#deliver(tasks, askedAt, endWatch())) this.#dispatch(delivery);
      this.#armStaleTimer();
      const pollMs = demand.waitMs ?? Math.max(this.#settings.request.waitMs, 2 * MIN_POLL_MS);
      const isEarly = performance.now() - askedAt + TIMER_ERROR_MS < pollMs / 2;
      if (tasks.length === 0 && isEarly) await connection.pauseBriefly(backoffSignal);
    } catch (error) {
      if (!backoffSignal.aborted) await this.#onError(error);
    } finally {
      endWatch();
      this.#isLeasing = false;
      this.#host.endWork();
      this.#cancelTakersIfStopped();
      this.#leaseSoon();
    }
  }

  /**
   * Sends a lease call for at most `#limit` tasks, and lowers that limit after a lost or slow answer. On a slow link, a
   * large call would fail again and again, and cost its tasks an attempt each time.
   */
  async #sendLimited(demand: Demand, signal: AbortSignal): Promise<readonly LeasedTask[]> {
    const { max: wanted = 1, ahead } = demand;
    const max = Math.min(wanted, this.#limit.value);
    const limited = { ...demand, max, ...(ahead !== undefined && { ahead: aheadWithin(max, wanted, ahead) }) };
    const sentAt = performance.now();
    try {
      let downloadMs = 0;
      const tasks = await this.#send(limited, signal, (ms) => (downloadMs = ms));
      const tookMs = performance.now() - sentAt;
      const { leaseMs } = this.#settings.request;
      const hasUsed = (share: number) =>
        tasks.some(({ maxRunMs = leaseMs }) => downloadMs > share * Math.min(leaseMs, maxRunMs));
      if (hasUsed(DOWNLOAD_SHARE)) this.#limit.failed(tasks.length);
      else if (tookMs < this.#context.requestTimeoutMs / 2 && !hasUsed(DOWNLOAD_SHARE / 2))
        this.#limit.succeeded(tasks.length, tookMs);
      this.#hasMore = tasks.length === max;
      return tasks;
    } catch (error) {
      if (error instanceof ConnectionError && error.mayHaveArrived) this.#limit.failed(max);
      throw error;
    }
  }

  async #send(
    demand: Demand,
    signal: AbortSignal,
    onDownloaded?: (ms: number) => void,
  ): Promise<readonly LeasedTask[]> {
    const { backend } = this.#context;
    const request = { ...this.#settings.request, ...demand, ...(runsSuspect() && { runsSuspect: true }), signal };
    let tasks = await (backend instanceof HttpQueue ? backend.lease(request, onDownloaded) : backend.lease(request));
    // On a `TestQueue`, waits until a task is ready. After an empty answer, `#lease` would pause in real time, and the
    // test's virtual clock would run far ahead meanwhile.
    while (tasks.length === 0 && request.waitMs > 0 && (await backend.whenReady?.(request)))
      tasks = await backend.lease(request);
    if (!this.#host.closing.aborted || tasks.length === 0) return tasks;
    // Releases the tasks, because the subscriber closed during the call. If that fails, their leases simply expire.
    await backend.settle({ release: tasks.map(({ leaseId }) => ({ leaseId })) }).catch(() => {});
    return [];
  }

  /** Rejects all waits for a task after a permanent error. After any other error, pauses before the next call. */
  async #onError(error: unknown): Promise<void> {
    this.#host.onLeaseError(error);
    if (isRefusal(error) || !(error instanceof QueueError) || error.code === 'shutting-down') {
      for (const taker of this.#takers) taker.reject(error);
      this.#takers.clear();
    } else await this.#context.connection.pauseBriefly(this.#stopped.signal).catch(() => {});
  }

  #dispatch(delivery: Delivery): void {
    const [taker] = this.#takers;
    if (taker !== undefined) {
      this.#takers.delete(taker);
      this.#taken.add(delivery);
      taker.resolve(delivery);
    } else if (this.#host.wantsTasks() && this.#mayBuffer(delivery)) this.#buffer.set(delivery, performance.now());
    else void delivery.giveBack();
  }

  /**
   * Whether a task may wait in the prefetch buffer. A task with a time-out or on its last attempt may not. The queue
   * never sends such a task as a prefetch. But the consumer that asked for it may have stopped waiting meanwhile.
   */
  #mayBuffer({ maxRunMs, isLastAttempt }: Delivery): boolean {
    const hasRoom = this.#buffer.size < (this.#settings.prefetch ?? Number.POSITIVE_INFINITY);
    return hasRoom && maxRunMs === null && !isLastAttempt;
  }

  /** The time at which the oldest prefetched task must be released. Infinity: the buffer is empty. */
  get #staleAt(): number {
    const [arrivedAt] = this.#buffer.values();
    return (arrivedAt ?? Number.POSITIVE_INFINITY) + (this.#configuredPrefetch?.staleMs ?? STALE_MS);
  }

  #releaseIfStale(): void {
    if (this.#staleAt > performance.now()) return;
    this.#configuredPrefetch?.wentStale();
    this.releaseBuffer();
  }

  #armStaleTimer(): void {
    if (this.#staleTimer !== null || this.#staleAt === Number.POSITIVE_INFINITY) return;
    const onTimer = (): void => {
      this.#staleTimer = null;
      this.#releaseIfStale();
      this.#armStaleTimer();
    };
    this.#staleTimer = setTimeout(onTimer, Math.max(1, this.#staleAt - performance.now())).unref();
  }
}
