/**
 * A semaphore shares a capacity among callers, such as a number of connections or of bytes. While the capacity is used up,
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
   * Waits until any capacity is free, and reserves an amount. The amount may exceed the free capacity, so no caller waits for ever.
   * @param signal aborts the wait
   * @returns a function that releases the amount. Call it exactly once
   * @throws the signal's reason
   */
  async reserve(amount: number, signal?: AbortSignal): Promise<() => void> {
    if (!this.#tryTake(amount)) await this.#wait(amount, signal);
    return () => this.#release(amount);
  }

  /**
   * Runs `work` with an amount of 1 reserved. If capacity is free, `work` starts synchronously.
   * @param signal aborts the wait, but not `work`
   * @throws the signal's reason; any error of `work`
   */
  async run<T>(work: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    if (!this.#tryTake(1)) await this.#wait(1, signal);
    try {
      return await work();
    } finally {
      this.#release(1);
    }
  }

  #tryTake(amount: number): boolean {
    if (this.isFull) return false;
    this.#free -= amount;
    return true;
  }

  #wait(amount: number, signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const abort = (): void => {
        this.#waiting.delete(grant);
        reject(signal?.reason);
      };
      const grant = (): void => {
        this.#waiting.delete(grant);
        signal?.removeEventListener('abort', abort);
        this.#free -= amount;
        resolve();
      };
      this.#waiting.add(grant);
      signal?.addEventListener('abort', abort, { once: true });
    });
  }

  #release(amount: number): void {
    this.#free += amount;
    for (const grant of this.#waiting) {
      if (this.isFull) return;
      grant();
    }
  }
}
