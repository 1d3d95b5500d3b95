/** The longest time that a prefetched task should wait for a handler. */
const WAIT_MS = 1_000;
/** The most tasks to prefetch before any task has ended, while the handlers' speed is unknown. */
const FIRST_SIZE = 4;
/** The weight of the latest task in the average running time. */
const SMOOTHING = 0.1;

/**
 * Limits the user's `prefetch` to the tasks that the handlers can start within a second. A task that waited longer
 * would be kept from idle workers, and the queue would mistake it for a hung handler's task.
 */
export class ConfiguredPrefetch {
  /** When a prefetched task has waited this long, the fetcher releases the whole buffer. */
  readonly staleMs = 3 * WAIT_MS;
  readonly #limit: number;
  /** The moving average of the tasks' running times. Null: no task has ended yet. */
  #averageMs: number | null = null;

  constructor(limit: number) {
    this.#limit = limit;
  }

  /** Returns how many tasks to prefetch. `running` is the number of tasks that handlers have now. */
  size(running: number): number {
    if (this.#averageMs === null) return Math.min(this.#limit, FIRST_SIZE);
    return Math.min(this.#limit, Math.max(1, running) * Math.floor(WAIT_MS / Math.max(1, this.#averageMs)));
  }

  finished(ranMs: number): void {
    // Caps the sample, so that one very slow task cannot inflate the average and stop the prefetch for long.
    const ms = Math.min(ranMs, 10 * WAIT_MS);
    this.#averageMs = this.#averageMs === null ? ms : this.#averageMs + SMOOTHING * (ms - this.#averageMs);
  }

  /** Stops the prefetch until handlers are fast again. Called when a prefetched task has waited for `staleMs`. */
  wentStale(): void {
    this.#averageMs = this.staleMs;
  }
}
