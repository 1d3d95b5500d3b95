/** A keyed mutex runs the jobs of each key one at a time, in the order of their calls. An idle key takes no memory. */
export class KeyedMutex {
  /** For each busy key, a promise for the end of its last job. */
  readonly #ends = new Map<string, Promise<unknown>>();

  run<T>(key: string, job: () => Promise<T>): Promise<T> {
    const result = (this.#ends.get(key) ?? Promise.resolve()).then(job);
    const end: Promise<unknown> = result
      .catch(() => {})
      .then(() => this.#ends.get(key) === end && this.#ends.delete(key));
    this.#ends.set(key, end);
    return result;
  }
}
