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

/** The leases of a subscriber. One timer is for all of them: most tasks are settled long before their lease has to be extended. */
export class LeaseKeeper {
  readonly options: KeeperOptions;
  readonly #kept = new Set<HeldLease>();
  #timer: NodeJS.Timeout | undefined;
  #firesAt = Number.POSITIVE_INFINITY;

  constructor(options: KeeperOptions) {
    this.options = options;
  }

  /** Looks at the lease when it is due. */
  keep(lease: HeldLease): void {
    this.#kept.add(lease);
    if (lease.dueAt < this.#firesAt) this.#arm(lease.dueAt);
  }

  drop(lease: HeldLease): void {
    if (this.#kept.delete(lease) && this.#kept.size === 0) this.#arm(Number.POSITIVE_INFINITY);
  }

  #arm(at: number): void {
    clearTimeout(this.#timer);
    this.#firesAt = at;
    if (at < Number.POSITIVE_INFINITY)
      this.#timer = setTimeout(() => this.#look(), Math.max(0, at - performance.now()));
  }

  #look(): void {
    const now = performance.now();
    for (const lease of this.#kept) if (lease.dueAt <= now) lease.look(now);
    let next = Number.POSITIVE_INFINITY;
    for (const { dueAt } of this.#kept) next = Math.min(next, dueAt);
    this.#arm(next);
  }
}

export interface LeaseOwner {
  /** An extension has failed. */
  extensionFailed(error: unknown): void;
  /** The lease is lost. */
  leaseLost(): void;
}

/**
 * A lease that is extended while a worker needs it.
 *
 * The clocks of the worker and the queue may differ. So the worker measures the lease on its own monotonic clock: it begins when
 * the answer arrives, and lasts for the lease time. Each extension moves the end by as much as it moved on the clock of the
 * queue, because `maxRunMs` can make an extension shorter. The result is wrong only by the travel time of the first answer. The
 * queue refuses settlements after the true end in any case.
 */
export class HeldLease {
  readonly #keeper: LeaseKeeper;
  readonly #owner: LeaseOwner;
  readonly leaseId: string;
  /** When the lease ends, on the clock of the queue. */
  #leaseUntil: number;
  #endsAt: number;
  #extendAt = 0;
  #isKept = false;
  /** Why the work was cancelled. */
  #reason: { readonly error: unknown } | null = null;
  /** Only if somebody has asked for the signal: to make one takes longer than all else here. */
  #controller: AbortController | null = null;

  constructor(keeper: LeaseKeeper, owner: LeaseOwner, leaseId: string, leaseUntil: number) {
    this.#keeper = keeper;
    this.#owner = owner;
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

  /** When to look at the lease again, on the monotonic clock. */
  get dueAt(): number {
    return Math.min(this.#extendAt, this.#endsAt);
  }

  /** Starts to extend the lease, or goes on. */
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

  /** Cancels the work. */
  abort(error: unknown): void {
    this.drop();
    this.#reason ??= { error };
    this.#controller?.abort(error);
  }

  /** Extends the lease, or ends it, if it is time for that. */
  look(now: number): void {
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
      // There is no time left for another attempt. The lease ends by itself.
      if (this.#isKept) this.#owner.extensionFailed(error);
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
    // The lease still lasts until its old end.
    else if (answer.code === 'run-limit') this.#owner.extensionFailed(refusalOf(answer));
    else this.#arm(performance.now() + leadMs / 4);
  }

  #lose(why: string): void {
    this.abort(new QueueError('lease-lost', `The worker has lost its lease: ${why}`));
    this.#owner.leaseLost();
  }
}
