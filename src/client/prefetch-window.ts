/** The longest time that a prefetched task should wait for a handler. */
const WAIT_MS = 1_000;
const FIRST_SIZE = 8;

/**
 * The part of the user's `prefetch` that the handlers can start in about a second. The queue sees no wait in a worker: it
 * would take it for a handler that hangs, and idle workers could not help.
 */
export class PrefetchWindow {
  size: number;
  readonly #limit: number;
  /** When the last task started, unless it had waited too long. */
  #startedAt = Number.NEGATIVE_INFINITY;

  constructor(limit: number) {
    this.#limit = limit;
    this.size = Math.min(limit, FIRST_SIZE);
  }

  /** Halves the size if a task that starts has waited too long. @param arrivedAt by `performance.now()` */
  started(arrivedAt = performance.now()): void {
    const now = performance.now();
    const isLate = now - arrivedAt > WAIT_MS;
    if (isLate) this.size = Math.floor(this.size / 2);
    this.#startedAt = isLate ? Number.NEGATIVE_INFINITY : now;
  }

  /** Doubles the size if a handler finds the buffer empty soon after the last task has started. */
  ranEmpty(): void {
    if (performance.now() - this.#startedAt < WAIT_MS / 2)
      this.size = Math.min(this.#limit, Math.max(1, 2 * this.size));
  }
}
