/** Tracks running work, so that a graceful stop can wait for it. */
export class RunningWork {
  readonly #running = new Set<Promise<unknown>>();

  /** Tracks `work` until it settles, and returns its outcome. */
  track<T>(work: Promise<T>): Promise<T> {
    this.#running.add(work);
    return work.finally(() => this.#running.delete(work));
  }

  /** Resolves when no work runs, including work that begins during the wait. It never rejects. */
  async untilIdle(): Promise<void> {
    while (this.#running.size > 0) await Promise.allSettled(this.#running);
  }
}
