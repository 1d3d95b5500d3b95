/**
 * The lease extender extends the leases of one subscriber, and finds out when one of them ends.
 *
 * The clocks of the worker and the queue may differ, so the worker times each lease on its own monotonic clock. It
 * counts a new lease from its arrival, so it may see the end slightly too late. That is safe: the queue rejects
 * settlements after the true end.
 *
 * While handlers block the event loop, a *standby* keeps the leases alive (`standby.ts`). For a remote queue, it is a
 * background thread. A lease's *cover* is the period in which the standby extends it.
 */
import type { LeasedTask, SettleItem, SettleRequest } from '../api/queue.ts';
import type { EndCause } from '../core/attempt-history.ts';
import type { Cover } from '../core/local-leases.ts';
import type { Backend } from './backend.ts';
import { AttemptEndedError } from './early-end-errors.ts';
import { isLeaseLost } from './errors.ts';
import { LeaseWatcher } from './lease-watcher.ts';
import type { Standby } from './standby.ts';
import { nextStepEnd } from './stepped-timeout.ts';

export interface ExtenderOptions {
  readonly leaseMs: number;
  /** How long before its end to extend a lease, in milliseconds. */
  readonly leadMs: number;
  /** Extends a lease by one lease time. */
  readonly extend: (leaseId: string) => Promise<SettleItem>;
  readonly standby: Standby;
}

const NEVER = Number.POSITIVE_INFINITY;
const SPARE_MS = 1_000;
/**
 * While the event loop is blocked, the standby (`standby.ts`) keeps a lease alive for at most this many times
 * `leaseMs`. So a worker in an endless loop still loses its tasks (Q1).
 */
const COVERED_LEASES = 10;
/**
 * The client gives up a lease if no extension succeeds within `leadMs`. It measures that wait in this many short
 * timers. A blocked event loop thus uses up only one of them, however long the block lasts. The standby (`standby.ts`)
 * keeps the lease alive during the block.
 */
const WAIT_STEPS = 20;
/** A timer that fires this late was held up by a blocked event loop. */
const LATE_MS = 100;
/**
 * The minimum delay before the standby thread sends its copy of a settlement (`backUp`). The main thread normally sends
 * the original within this time.
 */
const SETTLEMENT_MS = 200;

/**
 * Returns the lead time: how long before a lease expires the client extends it. It allows two tries, because the first
 * may get no answer. It is at most half of `leaseMs`.
 */
export const leadMsOf = (leaseMs: number, requestTimeoutMs: number): number =>
  Math.min(2 * requestTimeoutMs + SPARE_MS, leaseMs / 2);

/** Schedules extensions and time-outs. All leases share one timer, because most end before anything is due. */
export class LeaseExtender {
  readonly options: ExtenderOptions;
  readonly #kept = new Set<ActiveLease>();
  readonly #watcher: LeaseWatcher;
  #timer: NodeJS.Timeout | undefined;
  #firesAt = NEVER;
  #renewedAt = 0;

  constructor(options: ExtenderOptions, backend: Backend, closing: AbortSignal) {
    this.options = options;
    this.#watcher = new LeaseWatcher(backend, this.#kept, closing);
  }

  /** Schedules a call of `lease.onDue` at `lease.dueAt`. */
  keep(lease: ActiveLease): void {
    this.#kept.add(lease);
    this.#watcher.start();
    if (lease.dueAt < this.#firesAt) this.#arm(lease.dueAt);
  }

  drop(lease: ActiveLease): void {
    if (this.#kept.delete(lease) && this.#kept.size === 0) this.#arm(NEVER);
  }

  /**
   * If the event loop was just blocked, resets the limit on how long the standby keeps each lease alive. So the next
   * block gets the full time again (`COVERED_LEASES`).
   */
  renewAfterBlock(now: number): void {
    if (now < Math.max(this.#firesAt, this.#renewedAt) + LATE_MS) return;
    this.#renewedAt = now;
    for (const lease of this.#kept) lease.renew();
    this.options.standby.flush?.();
  }

  #arm(at: number): void {
    clearTimeout(this.#timer);
    this.#firesAt = at;
    if (at < NEVER) this.#timer = setTimeout(() => this.#onTimer(), Math.max(0, at - performance.now()));
  }

  #onTimer(): void {
    const now = performance.now();
    this.renewAfterBlock(now);
    for (const lease of this.#kept) if (lease.dueAt <= now) lease.onDue(now);
    let next = NEVER;
    for (const { dueAt } of this.#kept) next = Math.min(next, dueAt);
    this.#arm(next);
  }
}

export interface LeaseListener {
  extensionFailed(error: unknown): void;
  /** The attempt has reached its time-out. The lease may still be valid. */
  timedOut(reason: AttemptEndedError): void;
  /** No extension succeeded in time. The lease may still be valid, because leases can survive the queue's outage. */
  leaseRanOut(reason: AttemptEndedError): void;
  leaseEnded(reason: AttemptEndedError): void;
}

/** A lease that the client extends until its task is settled. */
export class ActiveLease {
  readonly leaseId: string;
  readonly arrivedAt = performance.now();
  readonly #extender: LeaseExtender;
  readonly #listener: LeaseListener;
  /** When the client asked for the lease, or for its latest extension. */
  #askedAt: number;
  #extendAt = 0;
  /** When the current one of the `WAIT_STEPS` timers ends. Together they limit the wait for an extension. */
  #stepEndsAt = 0;
  #stepsLeft = 0;
  /** The time-out of the task or its topic, counted from `arrivedAt`. */
  #maxRunMs: number;
  /** The time-out of the subscriber, counted from the start of the handler. */
  #ownLimit: { readonly ms: number; readonly at: number } | null = null;
  #isKept = false;
  /** What the standby does for this lease if the event loop blocks. `nothing`: the attempt has ended. */
  #standbyTask: 'extend' | 'settle' | 'nothing' = 'extend';

  /**
   * @param askedAt when the lease call began. The first extension is timed from `askedAt`, because the lease already
   *   runs while the answer is in transit
   */
  constructor(
    extender: LeaseExtender,
    listener: LeaseListener,
    { leaseId, maxRunMs = NEVER }: LeasedTask,
    askedAt: number,
  ) {
    this.#extender = extender;
    this.#listener = listener;
    this.leaseId = leaseId;
    this.#maxRunMs = maxRunMs;
    this.#askedAt = askedAt;
    this.keep();
  }

  /**
   * When `onDue` must run next, on the monotonic clock. It then extends the lease, counts down the wait for an
   * extension (`WAIT_STEPS`), or times the attempt out.
   */
  get dueAt(): number {
    return Math.min(this.#extendAt, this.#stepEndsAt, this.timesOutAt);
  }

  /** When the task's or the subscriber's time-out is first reached, on the monotonic clock. Infinity: never. */
  get timesOutAt(): number {
    return Math.min(this.arrivedAt + this.#maxRunMs, this.#ownLimit?.at ?? NEVER);
  }

  /** Starts or resumes extending the lease. */
  keep(): void {
    if (this.#isKept) return;
    this.#isKept = true;
    this.#schedule();
  }

  /** Stops extending the lease, and ignores the answer to a running extension. */
  drop(): void {
    this.#isKept = false;
    this.#extender.drop(this);
  }

  /**
   * Stops the regular extensions, because the task is being settled. The standby keeps the lease alive while the
   * settlement is in flight. It may do so beyond the subscriber's time-out, because a large result can be slow to
   * upload.
   */
  beginSettling(): void {
    if (this.#isKept && this.#ownLimit !== null) this.cover(NEVER);
    this.drop();
  }

  /**
   * Gives the standby thread a copy of a settlement. The thread sends it if the next handler blocks the event loop.
   * Otherwise the task could time out or lose its lease during the block, and finished work would run again.
   *
   * A task needs no copy if it has no time-out, and arrived less than a tenth of `leaseMs` ago.
   * @param undoMs the thread waits at least this long before it sends the copy. Until then, `cover()` can cancel it
   */
  backUp(settlement: SettleRequest, undoMs = 0): void {
    const ageMs = performance.now() - this.arrivedAt;
    if (this.#standbyTask === 'nothing') return;
    if (this.#maxRunMs === NEVER && ageMs < this.#extender.options.leaseMs / 10) return;
    const leftMs = this.#maxRunMs - ageMs;
    const { from, until } = this.#coverOf(NEVER);
    const dueAt = Math.max(Date.now() + undoMs + SETTLEMENT_MS, Math.min(from, Date.now() + leftMs / 2));
    this.#standbyTask = 'settle';
    this.#extender.options.standby.set(this.leaseId, { from: dueAt, until }, settlement);
  }

  /**
   * Stops the standby (`standby.ts`) from extending this lease. This is separate from `drop`, which runs before the
   * settlement is sent. If the event loop blocks before the settlement goes out, the standby must keep the lease alive.
   */
  uncover(): void {
    this.#standbyTask = 'nothing';
    this.#extender.options.standby.delete(this.leaseId);
  }

  /** Makes the attempt time out `ms` from now, unless the time-out of the task or its topic comes first. */
  limit(ms: number): void {
    this.#ownLimit = { ms, at: performance.now() + ms };
    if (!this.#isKept) return;
    this.#extender.keep(this);
    this.cover();
    // Sends the new time-out to the standby thread now. The handler may block the event loop before the usual flush,
    // which runs in a microtask.
    this.#extender.options.standby.flush?.();
  }

  onDue(now: number): void {
    if (now >= this.arrivedAt + this.#maxRunMs) this.#timeOut(`timed out after ${this.#maxRunMs} ms`);
    else if (this.#ownLimit !== null && now >= this.#ownLimit.at)
      this.#timeOut(`timed out after ${this.#ownLimit.ms} ms`);
    else if (now >= this.#extendAt) {
      this.#extendAt = NEVER;
      void this.#extend();
    } else if (this.#stepsLeft-- > 0)
      this.#stepEndsAt = nextStepEnd(this.#stepEndsAt, now, this.#extender.options.leadMs / WAIT_STEPS);
    else this.#giveUp();
  }

  /** Records that the lease has ended. It has no effect while the task is being settled. */
  end(cause: EndCause, detail: string): void {
    if (!this.#isKept) return;
    this.drop();
    this.#listener.leaseEnded(new AttemptEndedError(cause, detail));
  }

  #giveUp(): void {
    this.drop();
    const detail = 'The lease ran out before the client could extend it.';
    this.#listener.leaseRanOut(new AttemptEndedError('lease-lost', detail));
  }

  #timeOut(detail: string): void {
    this.drop();
    this.#listener.timedOut(new AttemptEndedError('timed-out', detail));
  }

  /** Restarts the period in which the standby extends the lease, unless it is to send a settlement (`backUp`). */
  renew(): void {
    if (this.#standbyTask === 'extend') this.cover();
  }

  /**
   * Tells the standby to extend the lease if the event loop blocks, at most until `endsAt`. This cancels a settlement
   * that `backUp` has given it.
   */
  cover(endsAt = this.#ownLimit?.at ?? NEVER): void {
    this.#standbyTask = 'extend';
    this.#extender.options.standby.set(this.leaseId, this.#coverOf(endsAt));
  }

  /**
   * Computes the period in which the standby extends this lease. It starts when the regular extension is `leadMs / 4`
   * overdue. It ends `COVERED_LEASES * leaseMs` from now, or at the monotonic time `endsAt` if that is sooner.
   */
  #coverOf(endsAt: number): Cover {
    const { leaseMs, leadMs } = this.#extender.options;
    const extendAt = this.#askedAt + leaseMs - leadMs;
    const now = Date.now();
    return {
      from: now + extendAt - performance.now() + leadMs / 4,
      until: now + Math.min(COVERED_LEASES * leaseMs, endsAt - performance.now()),
    };
  }

  /** Plans the next extension. */
  #schedule(): void {
    const { leaseMs, leadMs } = this.#extender.options;
    this.cover();
    this.#stepEndsAt = Math.max(this.#askedAt, this.arrivedAt) + leaseMs - leadMs;
    this.#stepsLeft = WAIT_STEPS;
    this.#arm(this.#askedAt + leaseMs - leadMs);
  }

  #arm(extendAt: number): void {
    this.#extendAt = extendAt;
    this.#extender.keep(this);
  }

  async #extend(): Promise<void> {
    const { leadMs, extend } = this.#extender.options;
    const askedAt = performance.now();
    let answer: SettleItem | null = null;
    try {
      answer = await extend(this.leaseId);
    } catch (error) {
      if (this.#isKept) this.#listener.extensionFailed(error);
    }
    if (!this.#isKept) return;
    if (answer?.ok) {
      this.#askedAt = askedAt;
      this.#maxRunMs = answer.maxRunMs ?? NEVER;
      this.#schedule();
    } else if (answer !== null && isLeaseLost(answer.code)) this.end(answer.cause ?? 'lease-lost', answer.detail);
    else if (answer?.code === 'run-limit') this.#timeOut('timed out: the topic has a new time-out');
    else this.#arm(performance.now() + leadMs / 4);
  }
}
