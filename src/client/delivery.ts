/**
 * A delivery is one attempt at a task, and implements `Task`. Every way in which an attempt can end passes through this
 * file:
 *
 * | event                               | the signal's reason | the client sends                                |
 * | ----------------------------------- | ------------------- | ----------------------------------------------- |
 * | the worker settles the task         | not aborted         | ack, nack or release                            |
 * | time-out                            | `timed-out`         | nack, or release if the handler has not begun   |
 * | no extension succeeds in time       | `lease-lost`        | release                                         |
 * | cancel, purge, operator, lost lease | the `EndCause`      | nothing: the queue has ended the attempt        |
 * | deadline of a drain                 | `drained`           | release, within `ABORT_GRACE_MS`                |
 * | `close()`                           | `ClientClosedError` | nothing: the lease runs out                     |
 *
 * A handler that goes on after it has settled its task still occupies a slot. So the time-out and a drain abort its
 * signal too.
 */
import { setMaxListeners } from 'node:events';
import type { LeasedTask, SettleItem, TaskPayload } from '../api/queue.ts';
import { invalid, QueueError, textOfError } from '../core/errors.ts';
import { isFromKey } from '../core/message-keys.ts';
import type { Duration } from '../core/units.ts';
import { type SettleName, settling, tracer } from '../telemetry/spans.ts';
import { LONGEST_TIMER_MS, untilAborted } from './abort.ts';
import type { ErrorContext } from './client-context.ts';
import { AttemptEndedError } from './early-end-errors.ts';
import { handled, isLeaseLost, isRefusal, refusalOf } from './errors.ts';
import { ActiveLease, type LeaseExtender, type LeaseListener } from './lease-extender.ts';
import { nackOf } from './nack.ts';
import type { Settlements } from './settlements.ts';
import type { Task, TaskChange } from './task.ts';
import type { SchemaRegistry } from './topic-schemas.ts';
import { delayMsOf } from './with-units.ts';

/** How long a handler has to stop after its signal is aborted. */
export const ABORT_GRACE_MS = 1_000;
/**
 * How long a task may wait for its handler to start: the fraction `share` of its time-out, but at least `ms`. The
 * time-out runs from the start of the lease, so a longer wait would leave the handler too little time.
 */
const WAIT_FOR_START = { share: 0.25, ms: 100 } as const;

/** The parts of a subscriber that a delivery uses. */
export interface DeliveryHost {
  readonly settlements: Settlements;
  readonly leases: LeaseExtender;
  /** The subscriber's time-out for an attempt. */
  readonly maxRunMs: number | null;
  report(error: unknown, during: ErrorContext['during'], delivery: Delivery): void;
  /**
   * Called once, when the task is settled or abandoned, or its lease is lost.
   * @param error set if the settlement has failed
   */
  ended(delivery: Delivery, error?: unknown): void;
}

/** One attempt at a task. The members of `Task` are own properties, so that a handler can destructure or spread it. */
export class Delivery implements Task, LeaseListener {
  readonly topic: string;
  readonly id: string;
  readonly messageId: string | null;
  payload: unknown;
  readonly metadata: Readonly<Record<string, string>>;
  readonly priority: number;
  readonly attempt: number;
  readonly maxAttempts: number;
  readonly isLastAttempt: boolean;
  readonly progress: TaskPayload;
  readonly enqueuedAt: number;
  /** The time-out of the task or its topic. */
  readonly maxRunMs: number | null;
  /** How many earlier attempts ended without a settlement, as after a worker's crash. See `suspects.ts`. */
  readonly lapses: number;
  readonly #lease: ActiveLease;
  readonly #host: DeliveryHost;
  /**
   * Called if the queue refuses a settlement after the handler has returned. The handler did not await the settlement,
   * so no other code would see the error.
   */
  onRefused: ((error: QueueError) => void) | null = null;
  /**
   * The last settlement that the queue has refused. If the handler then returns, the runner fails the task. The only
   * exception is a refused ack: the handler can still complete the task by returning a new result.
   */
  refused: { readonly name: SettleName; readonly error: QueueError } | null = null;
  /** When user code got the task, by `performance.now()`. Null: not yet. */
  #begunAt: number | null = null;
  #settledAt: number | null = null;
  #isSettled = false;
  #hasEnded = false;
  #hasLostLease = false;
  /** The reason of the aborted signal. Null: not aborted. */
  #abort: { readonly reason: unknown } | null = null;
  /** The controller of `signal`. It is created on first use, because it costs more than the rest of this object. */
  #controller: AbortController | null = null;
  /** Called when the signal aborts, and when the handler settles the task. Null: no handler has the task. */
  #onClosed: (() => void) | null = null;
  /** Aborts the signal at the time-out, if the handler keeps running after it has settled the task. */
  #overrunTimer: NodeJS.Timeout | undefined;
  /** Releases the task `ABORT_GRACE_MS` after a drain has interrupted the handler. Undefined: not interrupted. */
  #graceTimer: NodeJS.Timeout | undefined;

  constructor(leased: LeasedTask, host: DeliveryHost, askedAt: number) {
    const { messageId } = leased;
    this.topic = leased.topic;
    this.id = leased.id;
    this.messageId = messageId === null || isFromKey(messageId) ? null : messageId;
    this.metadata = leased.metadata;
    this.priority = leased.priority;
    this.attempt = leased.attempt;
    this.maxAttempts = leased.maxAttempts;
    this.isLastAttempt = leased.attempt >= leased.maxAttempts;
    this.progress = leased.progress;
    this.enqueuedAt = leased.enqueuedAt;
    this.maxRunMs = leased.maxRunMs ?? null;
    this.lapses = leased.lapses ?? 0;
    this.payload = leased.payload;
    Object.defineProperty(this, 'signal', OWN_SIGNAL);
    this.#host = host;
    this.#lease = new ActiveLease(host.leases, this, leased, askedAt);
  }

  get signal(): AbortSignal {
    if (this.#controller === null) {
      this.#controller = new AbortController();
      if (this.#abort !== null) this.#controller.abort(this.#abort.reason);
    }
    return this.#controller.signal;
  }

  get isAborted(): boolean {
    return this.#abort !== null;
  }

  /** Whether this worker has settled the task, or is doing so. */
  get isSettled(): boolean {
    return this.#isSettled;
  }

  /** Whether this worker may still work on the task: it is neither settled nor aborted. */
  get isOpen(): boolean {
    return !this.#isSettled && this.#abort === null;
  }

  /** The time from the start of the handler until the task's settlement. */
  get ranMs(): number {
    return this.#begunAt === null ? 0 : Math.round((this.#settledAt ?? performance.now()) - this.#begunAt);
  }

  /** The longest time that the task may wait for its handler to start (`WAIT_FOR_START`). */
  get maxWaitMs(): number {
    return Math.max(WAIT_FOR_START.ms, (this.maxRunMs ?? Number.POSITIVE_INFINITY) * WAIT_FOR_START.share);
  }

  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /**
   * Whether the queue has refused a `saveProgress` because the lease is lost. The signal aborts later, when
   * `LeaseWatcher` learns the cause.
   */
  get hasLostLease(): boolean {
    return this.#hasLostLease;
  }

  /**
   * Parses the payload with the schema of its topic. An asynchronous schema can hang, so the time-outs apply as they do
   * to a handler, and an abort ends the wait.
   * @throws QueueError `invalid-input` if the payload does not fit
   */
  async parse(topics: SchemaRegistry): Promise<void> {
    if (!this.isOpen) return;
    try {
      this.payload = await new Promise((resolve, reject) => {
        this.begin(() => resolve(this.payload));
        topics.parse(this.topic, this.payload).then(resolve, reject);
      });
    } finally {
      this.finish();
      this.#begunAt = null;
      if (this.#host.maxRunMs !== null) this.#lease.limit(Number.POSITIVE_INFINITY);
    }
  }

  /**
   * Limits how long a task with a time-out waits for its handler to start. Other handlers may block the event loop
   * meanwhile, so this asks the standby thread (`standby.ts`) to release the task after `maxWaitMs`.
   * @returns a function that ends the wait. If the wait has exceeded `maxWaitMs`, it releases the task now. Otherwise
   *   it cancels the thread's release. The cancellation is sent in a microtask, so `await` once before running user
   *   code
   */
  waitForStart(): () => void {
    if (this.maxRunMs === null || !this.isOpen) return () => {};
    const [lease, since] = [this.#lease, performance.now()];
    lease.backUp({ release: [{ leaseId: lease.leaseId }] }, this.maxWaitMs);
    return () => {
      if (performance.now() - since > this.maxWaitMs) void this.giveBack();
      else if (this.isOpen) lease.cover();
    };
  }

  /** Marks the task as handed to user code, and starts the subscriber's time-out. */
  begin(onClosed: (() => void) | null): this {
    this.#begunAt = performance.now();
    this.#onClosed = onClosed;
    this.#host.leases.renewAfterBlock(this.#begunAt);
    if (this.#host.maxRunMs !== null) this.#lease.limit(this.#host.maxRunMs);
    return this;
  }

  /** Marks the handler as returned. */
  finish(): void {
    this.#onClosed = null;
    clearTimeout(this.#overrunTimer);
  }

  extensionFailed(error: unknown): void {
    this.#host.report(error, 'extend', this);
  }

  timedOut(reason: AttemptEndedError): void {
    if (this.#begunAt === null || this.isAborted) {
      void this.giveBack();
      return;
    }
    this.#host.report(reason, 'attempt', this);
    const nack = { reason: reason.message, timedOut: true, ranMs: this.ranMs };
    void this.#inBackground(this.#settle('nack', () => this.#host.settlements.nack(this.#lease, nack)));
    this.#abortSignal(reason);
  }

  /**
   * Aborts the handler, because another worker may have the task by now. Also tries to release the task. A queue that
   * was down may still honour the lease, and a release keeps the attempt from counting.
   */
  leaseRanOut(reason: AttemptEndedError): void {
    this.#host.report(reason, 'attempt', this);
    void this.giveBack();
    this.#abortSignal(reason);
  }

  leaseEnded(reason: AttemptEndedError): void {
    if (reason.code === 'lease-lost' || reason.code === 'timed-out') this.#host.report(reason, 'attempt', this);
    this.abandon(reason);
  }

  /**
   * Aborts the signal at the deadline of a drain. The lease continues for `ABORT_GRACE_MS`, so the handler can still
   * save its progress.
   */
  interrupt(reason: AttemptEndedError): void {
    if (this.#isSettled || this.#hasEnded) {
      if (this.#onClosed !== null) this.#abortSignal(reason);
      return;
    }
    if (this.#begunAt !== null) this.#graceTimer = setTimeout(() => this.giveBack(), ABORT_GRACE_MS);
    else void this.giveBack();
    this.#abortSignal(reason);
  }

  /** Releases the task, unless it is settled. Never rejects. */
  async giveBack(delayMs = 0): Promise<void> {
    if (!this.#isSettled && !this.#hasEnded) await this.#inBackground(this.snooze(delayMs));
  }

  /**
   * Releases a task that the client has read late, because the event loop was blocked for `ms`. Also reports an error,
   * because the delay may have cost the task an attempt. It reports none if the task has a time-out longer than `ms`.
   */
  giveBackUnread(ms: number): void {
    void this.giveBack();
    if (ms < (this.maxRunMs ?? 0)) return;
    const detail = 'A handler has blocked the event loop, so this task could not begin, and may lose an attempt';
    this.#host.report(new Error(`${detail}. Run handlers that compute with isolated()`), 'attempt', this);
  }

  /** Releases the task, unless user code has it. */
  giveBackUnstarted(): void {
    if (this.#begunAt === null) void this.giveBack();
  }

  /** Aborts the signal without settling the task. If the lease is still valid, the task returns when it expires. */
  abandon(reason: unknown): void {
    this.#lease.drop();
    this.#abortSignal(reason);
    this.#end();
  }

  readonly success = (result?: unknown): Promise<void> => {
    return handled(this.#settle('ack', () => this.#host.settlements.ack(this.#lease, result, this.ranMs)));
  };

  readonly fail = (reason: unknown, change: TaskChange = {}): Promise<void> => {
    // Releases the task if a drain has interrupted the handler, so that the failure costs no attempt.
    if (this.#graceTimer !== undefined) return this.release(change);
    const nack = { ...nackOf(reason), ranMs: this.ranMs };
    return handled(this.#settle('nack', () => this.#host.settlements.nack(this.#lease, nack, change)));
  };

  readonly release = (change: TaskChange = {}): Promise<void> => {
    return this.snooze(0, change);
  };

  readonly snooze = (ms: number | Duration, change: TaskChange = {}): Promise<void> => {
    if (ms == null) throw invalid('/delayMs', ms, 'milliseconds, or a number with a unit', '"30s"');
    const delayMs = delayMsOf(ms);
    return handled(this.#settle('release', () => this.#host.settlements.release(this.#lease, delayMs, change)));
  };

  readonly saveProgress = (position: unknown): Promise<void> => {
    return handled(this.#save(position));
  };

  #abortSignal(reason: unknown): void {
    if (this.#abort !== null) return;
    this.#abort = { reason };
    this.#controller?.abort(reason);
    this.#onClosed?.();
  }

  /** Keeps enforcing the time-out on a handler that settles its task and continues to run. */
  #watchOverrun(): void {
    if (this.#onClosed === null) return;
    this.#onClosed();
    const leftMs = this.#lease.timesOutAt - performance.now();
    if (leftMs > LONGEST_TIMER_MS || this.isAborted) return;
    const abort = () => this.#abortSignal(new AttemptEndedError('timed-out', 'timed out after the task was settled'));
    this.#overrunTimer ??= setTimeout(abort, Math.max(0, leftMs)).unref();
  }

  #end(error?: unknown): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#lease.uncover();
    clearTimeout(this.#graceTimer);
    this.#host.ended(this, error);
  }

  /**
   * Reports the failure of a settlement that no caller awaits. A lost lease is not reported, because the task is back
   * in the queue.
   */
  #inBackground(settlement: Promise<void>): Promise<void> {
    return settlement.catch((error: unknown) => {
      if (!isRefusal(error) || !isLeaseLost(error.code)) this.#host.report(error, 'settle', this);
      this.abandon(error);
    });
  }

  async #save(position: unknown): Promise<void> {
    const saving = this.#host.settlements.progress(this.#lease.leaseId, position);
    // Lifts Node's limit of listeners, because each save in flight adds one to the signal.
    setMaxListeners(0, this.signal);
    // Stops waiting for the save when the attempt ends. Otherwise the handler would count as hung during an outage,
    // while the save keeps retrying. If a drain ended the attempt, the lease is still valid, so the wait continues.
    const answer = await untilAborted(saving, this.signal).catch((error: unknown) => {
      if (!(error instanceof AttemptEndedError) || error.code === 'drained') return saving;
      throw new QueueError('lease-lost', error.message);
    });
    if (answer.ok) return;
    this.#hasLostLease ||= isLeaseLost(answer.code);
    throw refusalOf(answer);
  }

  #traced(name: SettleName, send: () => Promise<SettleItem>): Promise<SettleItem> {
    const by = tracer();
    if (by === null) return send();
    const about = { name, topics: [this.topic], count: null, tasks: [this] };
    return settling(by, about, send, (item) => (item.ok ? { id: this.id } : { id: this.id, error: item.code }));
  }

  async #settle(name: SettleName, send: () => Promise<SettleItem>): Promise<void> {
    if (this.#isSettled) {
      if (this.#abort !== null) throw new QueueError('lease-lost', textOfError(this.#abort.reason));
      throw new QueueError('task-settled', 'This worker has already settled the task');
    }
    this.#isSettled = true;
    this.#settledAt = performance.now();
    this.#lease.beginSettling();
    this.#watchOverrun();
    let refusal: QueueError;
    try {
      const answer = await this.#traced(name, send);
      if (answer.ok) {
        this.#end();
        return;
      }
      refusal = refusalOf(answer);
    } catch (error) {
      if (!isRefusal(error)) {
        this.#end(error);
        throw error;
      }
      refusal = error;
    }
    if (isLeaseLost(refusal.code) || this.#hasEnded) this.#end();
    else {
      this.#isSettled = false;
      this.#lease.keep();
      this.refused = { name, error: refusal };
      this.onRefused?.(refusal);
    }
    throw refusal;
  }
}

const OWN_SIGNAL = { ...Object.getOwnPropertyDescriptor(Delivery.prototype, 'signal'), enumerable: true };
