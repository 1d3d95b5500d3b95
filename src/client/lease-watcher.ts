/**
 * The lease watcher keeps a long poll open on the leases of one subscriber. So a handler learns of a cancel within a
 * second, however long its lease is. A task that is settled quickly starts no poll, and so costs no call.
 *
 * A poll names a fixed set of leases, so the watcher must replace it to add a lease. Aborting a poll loses any answer
 * in transit. On a slow link, a busy worker would lose every answer that way. So a poll that includes new leases is
 * short, and the watcher waits for its answer before it starts the next.
 */

import { ROOT_CONTEXT } from '@opentelemetry/api';
import type { EndCause } from '../core/attempt-history.ts';
import { LEASE_TASKS } from '../core/bounds.ts';
import { halvesOf } from '../core/halves.ts';
import { callIn } from '../telemetry/spans.ts';
import type { Backend } from './backend.ts';
import { ConnectionError, isRefusal } from './errors.ts';
import { HttpQueue } from './http-queue.ts';

/** How often the watcher looks for new leases. It replaces its polls at most once in this time. */
const TICK_MS = 500;
/** A new lease causes a poll only once it is this old, so that quick tasks cost no extra call. */
const MIN_AGE_MS = 250;
const WAIT_MS = 20_000;
/** The `waitMs` of a poll that includes new leases. On a fast link, such a poll ends within one `TICK_MS`. */
const SHORT_WAIT_MS = 400;
const PAUSE_AFTER_ERROR_MS = 2_000;

interface Lease {
  readonly leaseId: string;
  readonly arrivedAt: number;
  end(cause: EndCause, detail: string): void;
}

interface Watch {
  /** The leases that the running polls watch, by id. Each poll watches at most `LEASE_TASKS` of them. */
  readonly leases: Map<string, Lease>;
  readonly isShort: boolean;
  readonly controller: AbortController;
}

export class LeaseWatcher {
  readonly #backend: Backend;
  readonly #leases: ReadonlySet<Lease>;
  #timer: NodeJS.Timeout | null = null;
  #watch: Watch | null = null;
  /** The leases that some poll has already included. All others count as new. */
  readonly #known = new WeakSet<Lease>();
  #pausedUntil = 0;

  /** @param leases the subscriber's leases, which the caller keeps up to date */
  constructor(backend: Backend, leases: ReadonlySet<Lease>, closing: AbortSignal) {
    this.#backend = backend;
    this.#leases = leases;
    closing.addEventListener('abort', () => this.#stop());
  }

  /** Starts the watcher, unless it is running. It stops by itself when no lease is left. */
  start(): void {
    this.#timer ??= setInterval(() => this.#tick(), TICK_MS).unref();
  }

  #stop(): void {
    clearInterval(this.#timer ?? undefined);
    this.#timer = null;
    this.#endWatch();
  }

  #endWatch(): void {
    this.#watch?.controller.abort();
    this.#watch = null;
  }

  #tick(): void {
    const now = performance.now();
    const leases = [...this.#leases];
    const needsWatch = ({ leaseId, arrivedAt }: Lease) =>
      now - arrivedAt >= MIN_AGE_MS && !this.#watch?.leases.has(leaseId);
    if (leases.length === 0) this.#stop();
    else if (now >= this.#pausedUntil && !this.#watch?.isShort && leases.some(needsWatch)) {
      this.#endWatch();
      const watch = {
        leases: new Map(leases.map((lease) => [lease.leaseId, lease])),
        // A remote poll with new leases waits only `SHORT_WAIT_MS`, and is not replaced before it ends. Aborting it
        // could lose its answer. An in-process poll is safe to abort, so it always waits `WAIT_MS`. That also suits a
        // `TestQueue`, where no poll times out until the test advances the clock.
        isShort: this.#backend instanceof HttpQueue && leases.some((lease) => !this.#known.has(lease)),
        controller: new AbortController(),
      };
      for (const lease of leases) this.#known.add(lease);
      this.#watch = watch;
      const ids = [...watch.leases.keys()];
      for (let from = 0; from < ids.length; from += LEASE_TASKS)
        void this.#poll(watch, ids.slice(from, from + LEASE_TASKS));
    }
  }

  async #poll(watch: Watch, leaseIds: readonly string[]): Promise<void> {
    const request = { leaseIds, waitMs: watch.isShort ? SHORT_WAIT_MS : WAIT_MS, signal: watch.controller.signal };
    try {
      const { ended } = await callIn(ROOT_CONTEXT, () => this.#backend.watchLeases(request));
      for (const { leaseId, cause, detail } of ended) watch.leases.get(leaseId)?.end(cause, detail);
    } catch (error) {
      if (isRefusal(error) && error.code === 'body-too-large' && leaseIds.length > 1 && this.#watch === watch) {
        for (const half of halvesOf(leaseIds)) void this.#poll(watch, half);
        return;
      }
      // Pauses the watcher after an error. A ConnectionError causes no pause, so the watch resumes as soon as the
      // server is back. No error is reported here, because `LeaseExtender` also detects ended leases and outages.
      if (this.#watch === watch && !(error instanceof ConnectionError))
        this.#pausedUntil = performance.now() + PAUSE_AFTER_ERROR_MS;
    }
    // Lets the other polls run on, because their answers may be in transit.
    for (const leaseId of leaseIds) watch.leases.delete(leaseId);
    if (this.#watch === watch && watch.leases.size === 0) this.#endWatch();
  }
}
