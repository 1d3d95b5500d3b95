/** Limits how many functions run concurrently. Further callers wait in FIFO order. */
export class Limiter {
  readonly #limit: number;
  readonly #waiting = new Set<() => void>();
  #running = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  get running(): number {
    return this.#running;
  }

  get waiting(): number {
    return this.#waiting.size;
  }

  /**
   * Runs `work` as soon as a slot is free.
   * @param signal aborts the wait for a slot, but not `work`
   * @throws the signal's reason; any error of `work`
   */
  async run<T>(work: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    if (this.#running >= this.#limit) await this.#acquire(signal);
    else this.#running++;
    try {
      return await work();
    } finally {
      // Hands the slot to the next waiter.
      const [next] = this.#waiting;
      if (next === undefined) this.#running--;
      else next();
    }
  }

  #acquire(signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted) {
        reject(signal.reason);
        return;
      }
      const leave = (): void => {
        this.#waiting.delete(grant);
        signal?.removeEventListener('abort', abort);
      };
      const grant = (): void => {
        leave();
        resolve();
      };
      const abort = (): void => {
        leave();
        reject(signal!.reason);
      };
      this.#waiting.add(grant);
      signal?.addEventListener('abort', abort, { once: true });
    });
  }
}
