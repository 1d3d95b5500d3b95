import { type Request, RequestState } from '@crawlee/core';
import type { HttpQueue } from 'ebbmark/client';
import { retry } from './retry.ts';

/** The server's limit of tasks in one call. */
export const MAX_BATCH = 1_000;

type LeasedTask = Awaited<ReturnType<HttpQueue['lease']>>[number];
type ActiveTask = LeasedTask & {
  readonly request: Request;
  /** After this time of `performance.now()`, the request counts as abandoned. */
  readonly deadline: number;
};
type SettleRequest = Parameters<HttpQueue['settle']>[0];

/**
 * Crawlee does not settle a request after a fatal error, or after a time-out of its fetch. Some errors leave the state
 * ERROR, such as a CriticalError. The deadline covers all others.
 */
const isAbandoned = ({ request, deadline }: ActiveTask): boolean =>
  request.state === RequestState.ERROR || performance.now() > deadline;

/**
 * The leases of one crawler. Crawlee polls for requests and expects an immediate answer, so this class leases without
 * waiting, where a `Subscriber` would long-poll. It extends all leases until they are settled or abandoned.
 */
export class Leases {
  /** The tasks that the crawler works on, by their id. Requests for different hosts can have the same unique key. */
  readonly active = new Map<string, ActiveTask>();
  readonly #queue: HttpQueue;
  readonly #prefix: string;
  readonly #leaseMs: number;
  #prefetched: LeasedTask[] = [];
  /** Whether the crawler has polled since the last heartbeat. */
  #hasPolled = false;
  #leasing: Promise<void> | null = null;
  #timer: NodeJS.Timeout | null = null;

  constructor(queue: HttpQueue, prefix: string, leaseMs: number) {
    this.#queue = queue;
    this.#prefix = prefix;
    this.#leaseMs = leaseMs;
  }

  /** Leases tasks if none is prefetched. @returns whether `take` has a task */
  async poll(): Promise<boolean> {
    this.#hasPolled = true;
    if (this.#prefetched.length === 0) {
      this.#leasing ??= this.#lease().finally(() => {
        this.#leasing = null;
      });
      await this.#leasing;
    }
    return this.#prefetched.length > 0;
  }

  /** Removes the oldest prefetched task. The caller must add it to `active`. */
  take(): LeasedTask | undefined {
    return this.#prefetched.shift();
  }

  /** Forgets a settled task, unless the crawler has leased it again in the meantime. */
  forget(task: LeasedTask): void {
    if (this.active.get(task.id) === task) this.active.delete(task.id);
  }

  /** Settles one task. @returns false if the server rejected the settlement, for example because the lease had expired */
  async settle(request: SettleRequest): Promise<boolean> {
    const { ack, nack, release } = await retry(() => this.#queue.settle(request));
    return [...ack, ...nack, ...release].every(({ ok }) => ok);
  }

  async releaseAll(): Promise<void> {
    const tasks = [...this.#prefetched.splice(0), ...this.active.values()];
    this.active.clear();
    await retry(() => this.#inBatches(tasks, (release) => ({ release })));
  }

  /** Prefetches at most as many tasks as the crawler works on, which leaves tasks for other crawlers. */
  async #lease(): Promise<void> {
    const max = Math.min(MAX_BATCH, Math.max(1, this.active.size));
    const tasks = await retry(() => this.#queue.lease({ topics: [this.#prefix], max, leaseMs: this.#leaseMs }));
    this.#prefetched.push(...tasks);
    if (tasks.length > 0) this.#timer ??= setInterval(() => this.#heartbeat(), this.#leaseMs / 3).unref();
  }

  /**
   * Extends all leases. It does not retry, because the calls would pile up during an outage. The next heartbeat still
   * comes in time, and a lease that is not extended returns its task to the queue.
   */
  #heartbeat(): void {
    // Crawlee does not tell its request manager when it stops, so a pause in polling counts as a stop.
    const unwanted = this.#hasPolled ? [] : this.#prefetched.splice(0);
    this.#hasPolled = false;
    this.#inBatches(unwanted, (release) => ({ release })).catch(() => {});
    const abandoned = [...this.active.values()].filter(isAbandoned);
    for (const task of abandoned) this.forget(task);
    const reason = 'the crawler abandoned the request';
    this.#inBatches(abandoned, (leases) => ({ nack: leases.map((lease) => ({ ...lease, reason })) })).catch(() => {});
    const tasks = [...this.active.values(), ...this.#prefetched];
    if (tasks.length === 0 && this.#timer !== null) {
      clearInterval(this.#timer);
      this.#timer = null;
    }
    const leaseMs = this.#leaseMs;
    this.#inBatches(tasks, (leases) => ({ extend: leases.map((lease) => ({ ...lease, leaseMs })) })).catch(() => {});
  }

  /** Drops the prefetched tasks whose leases have ended, for example by a cancel or in an outage. */
  #dropLost(extensions: readonly { readonly leaseId: string; readonly ok: boolean }[]): void {
    const lost = new Set(extensions.filter(({ ok }) => !ok).map(({ leaseId }) => leaseId));
    this.#prefetched = this.#prefetched.filter(({ leaseId }) => !lost.has(leaseId));
  }

  async #inBatches(tasks: LeasedTask[], requestOf: (leases: { leaseId: string }[]) => SettleRequest): Promise<void> {
    for (let start = 0; start < tasks.length; start += MAX_BATCH) {
      const leases = tasks.slice(start, start + MAX_BATCH).map(({ leaseId }) => ({ leaseId }));
      const { extend } = await this.#queue.settle(requestOf(leases));
      this.#dropLost(extend);
    }
  }
}
