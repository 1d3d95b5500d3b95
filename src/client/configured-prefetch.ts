/** The longest time that a prefetched task should wait for a handler. */
const WAIT_MS = 1_000;
/** The size until the first task has ended. */
const FIRST_SIZE = 4;
/** The weight of the latest task in the average running time. */
const SMOOTHING = 0.1;

/**
 * Limits the user's `prefetch` to the tasks that the handlers can start within a second. To the queue, a task that
 * waits longer looks like a hung handler, and idle workers cannot get it.
 */
export class ConfiguredPrefetch {
  /** When a prefetched task has waited this long, the fetcher releases the whole buffer. */
  readonly staleMs = 3 * WAIT_MS;
  readonly #limit: number;
  /** Null: no task has ended yet. */
  #averageMs: number | null = null;

  constructor(limit: number) {
    this.#limit = limit;
  }

  /** @param running the number of tasks that handlers have now */
  size(running: number): number {
    if (this.#averageMs === null) return Math.min(this.#limit, FIRST_SIZE);
    return Math.min(this.#limit, Math.max(1, running) * Math.floor(WAIT_MS / Math.max(1, this.#averageMs)));
  }

  finished(ranMs: number): void {
    // One very slow task must not stop the prefetch for hundreds of fast ones.
    const ms = Math.min(ranMs, 10 * WAIT_MS);
    this.#averageMs = this.#averageMs === null ? ms : this.#averageMs + SMOOTHING * (ms - this.#averageMs);
  }

  /** Stops the prefetch after a release of the buffer, until handlers are fast again. */
  wentStale(): void {
    this.#averageMs = this.staleMs;
  }
}
