/**
 * A semaphore shares a capacity among callers, such as a number of connections. While the capacity is used up,
 * callers wait in FIFO order.
 */
export class Semaphore {
  /** Each function grants the request of one waiting caller. */
  readonly #waiting = new Set<() => void>();
  #free: number;

  constructor(capacity: number) {
    this.#free = capacity;
  }

  /** Whether the next caller would have to wait. */
  get isFull(): boolean {
    return this.#free <= 0;
  }

  /** The number of callers that wait. */
  get waiting(): number {
    return this.#waiting.size;
  }

  /**
   * Runs `work` in one slot. If a slot is free, `work` starts synchronously.
   * @param signal aborts the wait, but not `work`
   * @throws the signal's reason; any error of `work`
   */
  async run<T>(work: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    if (!this.#tryTake()) await this.#wait(signal);
    try {
      return await work();
    } finally {
      this.#release();
    }
  }

  #tryTake(): boolean {
    if (this.isFull) return false;
    this.#free--;
    return true;
  }

  #wait(signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const abort = (): void => {
        this.#waiting.delete(grant);
        reject(signal?.reason);
      };
      const grant = (): void => {
        this.#waiting.delete(grant);
        signal?.removeEventListener('abort', abort);
        this.#free--;
        resolve();
      };
      this.#waiting.add(grant);
      signal?.addEventListener('abort', abort, { once: true });
    });
  }

  #release(): void {
    this.#free++;
    for (const grant of this.#waiting) {
      if (this.isFull) return;
      grant();
    }
  }
}
