import type { SettleItem } from '../api/queue.ts';
import { QueueError } from '../core/errors.ts';
import { isLeaseLost, refusalOf } from './errors.ts';

export interface KeeperOptions {
  readonly leaseMs: number;
  /** How long before its end to extend a lease, in milliseconds. */
  readonly leadMs: number;
  /** Extends a lease by one lease time. */
  readonly extend: (leaseId: string) => Promise<SettleItem>;
}

/**
 * Extends the leases of one subscriber. They share one timer, because most tasks are settled before their first
 * extension.
 */
export class LeaseKeeper {
  readonly options: KeeperOptions;
  readonly #kept = new Set<ActiveLease>();
  #timer: NodeJS.Timeout | undefined;
  #firesAt = Number.POSITIVE_INFINITY;

  constructor(options: KeeperOptions) {
    this.options = options;
  }

  /** Schedules a call of `lease.onDue` at `lease.dueAt`. */
  keep(lease: ActiveLease): void {
    this.#kept.add(lease);
    if (lease.dueAt < this.#firesAt) this.#arm(lease.dueAt);
  }

  drop(lease: ActiveLease): void {
    if (this.#kept.delete(lease) && this.#kept.size === 0) this.#arm(Number.POSITIVE_INFINITY);
  }

  #arm(at: number): void {
    clearTimeout(this.#timer);
    this.#firesAt = at;
    if (at < Number.POSITIVE_INFINITY)
      this.#timer = setTimeout(() => this.#onTimer(), Math.max(0, at - performance.now()));
  }

  #onTimer(): void {
    const now = performance.now();
    for (const lease of this.#kept) if (lease.dueAt <= now) lease.onDue(now);
    let next = Number.POSITIVE_INFINITY;
    for (const { dueAt } of this.#kept) next = Math.min(next, dueAt);
    this.#arm(next);
  }
}

export interface LeaseListener {
  extensionFailed(error: unknown): void;
  leaseLost(): void;
}

/**
 * A lease that the client extends until its task is settled.
 *
 * The clocks of the worker and the queue may differ, so the worker times the lease on its own monotonic clock. The
 * lease starts when the response arrives. An extension moves the local end as far as the queue moved its own end, which
 * `maxRunMs` can limit.
 *
 * The local end is late by the latency of the first response. That is safe: the queue rejects settlements after the
 * true end.
 */
export class ActiveLease {
  readonly #keeper: LeaseKeeper;
  readonly #listener: LeaseListener;
  readonly leaseId: string;
  /** When the lease ends, on the clock of the queue. */
  #leaseUntil: number;
  #endsAt: number;
  #extendAt = 0;
  #isKept = false;
  /** The abort reason. Null: not aborted. */
  #reason: { readonly error: unknown } | null = null;
  /** Created on first use, because an AbortController costs more than the rest of this object. */
  #controller: AbortController | null = null;

  constructor(keeper: LeaseKeeper, listener: LeaseListener, leaseId: string, leaseUntil: number) {
    this.#keeper = keeper;
    this.#listener = listener;
    this.leaseId = leaseId;
    this.#leaseUntil = leaseUntil;
    this.#endsAt = performance.now() + keeper.options.leaseMs;
    this.keep();
  }

  /** Aborted when the lease is lost, or the work is cancelled. */
  get signal(): AbortSignal {
    if (this.#controller === null) {
      this.#controller = new AbortController();
      if (this.#reason !== null) this.#controller.abort(this.#reason.error);
    }
    return this.#controller.signal;
  }

  get isAborted(): boolean {
    return this.#reason !== null;
  }

  /** The time of the next extension or of the expiry, on the monotonic clock. */
  get dueAt(): number {
    return Math.min(this.#extendAt, this.#endsAt);
  }

  /** Starts or resumes extending the lease. */
  keep(): void {
    if (this.#isKept || this.isAborted) return;
    this.#isKept = true;
    this.#arm(this.#endsAt - this.#keeper.options.leadMs);
  }

  /** Stops extending the lease, and ignores the answer to a running extension. Call this before settling the task. */
  drop(): void {
    this.#isKept = false;
    this.#keeper.drop(this);
  }

  /** Stops extending the lease, and aborts its signal. */
  abort(error: unknown): void {
    this.drop();
    this.#reason ??= { error };
    this.#controller?.abort(error);
  }

  /** Marks the lease as lost if it has expired. Otherwise extends it, if an extension is due. */
  onDue(now: number): void {
    if (now >= this.#endsAt) this.#lose('it ran out before the client could extend it');
    else if (now >= this.#extendAt) {
      this.#extendAt = Number.POSITIVE_INFINITY;
      void this.#extend();
    }
  }

  #arm(extendAt: number): void {
    this.#extendAt = extendAt;
    this.#keeper.keep(this);
  }

  async #extend(): Promise<void> {
    const { leaseMs, leadMs, extend } = this.#keeper.options;
    const askedAt = performance.now();
    let answer: SettleItem;
    try {
      answer = await extend(this.leaseId);
    } catch (error) {
      // The connection has used up its retries, so the lease will expire.
      if (this.#isKept) this.#listener.extensionFailed(error);
      return;
    }
    if (!this.#isKept) return;
    if (answer.ok) {
      const leaseUntil = answer.leaseUntil ?? this.#leaseUntil + leaseMs;
      const wasCut = leaseUntil <= this.#leaseUntil;
      this.#endsAt = Math.min(askedAt + leaseMs, this.#endsAt + leaseUntil - this.#leaseUntil);
      this.#leaseUntil = leaseUntil;
      this.#arm(wasCut ? Number.POSITIVE_INFINITY : this.#endsAt - leadMs);
    } else if (isLeaseLost(answer.code)) this.#lose(answer.detail);
    // The topic's `maxRunMs` forbids further extensions. The lease is not lost: it stays valid until its current end.
    else if (answer.code === 'run-limit') this.#listener.extensionFailed(refusalOf(answer));
    else this.#arm(performance.now() + leadMs / 4);
  }

  #lose(why: string): void {
    this.abort(new QueueError('lease-lost', `The worker has lost its lease: ${why}`));
    this.#listener.leaseLost();
  }
}
