/** A count for each API key, and their total. Undefined stands for the calls without a key. */
export class CountsByKey {
  all = 0;
  readonly #counts = new Map<string | undefined, number>();

  of(key: string | undefined): number {
    return this.#counts.get(key) ?? 0;
  }

  add(key: string | undefined, by: number): void {
    const count = this.of(key) + by;
    if (count === 0) this.#counts.delete(key);
    else this.#counts.set(key, count);
    this.all += by;
  }
}
