/** The longest time that a prefetched task should wait for a handler. */
const AHEAD_MS = 100;

/**
 * Estimates how many tasks to prefetch: as many as the handlers finish in 100 ms. It ignores handler calls that take
 * longer, because a task should go to another worker instead of waiting behind them.
 */
export class AutomaticPrefetch {
  #since = Number.NEGATIVE_INFINITY;
  #count = 0;
  #countBefore = 0;

  /** Counts the tasks of a handler call, if it was fast. `begunAt` is its start, by `performance.now()`. */
  finished(begunAt: number, tasks: number): void {
    const now = performance.now();
    this.#advanceWindow(now);
    if (now - begunAt < AHEAD_MS) this.#count += tasks;
  }

  get ahead(): number {
    this.#advanceWindow(performance.now());
    return Math.max(this.#count, this.#countBefore);
  }

  #advanceWindow(now: number): void {
    if (now - this.#since < AHEAD_MS) return;
    this.#countBefore = now - this.#since < 2 * AHEAD_MS ? this.#count : 0;
    this.#count = 0;
    this.#since = now;
  }
}
