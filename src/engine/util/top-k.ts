import TinyQueue from 'tinyqueue';

interface Ranked<T> {
  readonly item: T;
  readonly rank: number;
}

/** The items with the highest ranks of all that were added. */
export class TopK<T> {
  readonly #limit: number;
  /** The last of those that are first so far is on top. */
  readonly #items = new TinyQueue<Ranked<T>>([], (a, b) => a.rank - b.rank);
  /** Nothing that ranks lower comes in any more. */
  #bound = Number.NEGATIVE_INFINITY;

  constructor(limit: number) {
    this.#limit = limit;
  }

  /** Whether an item with this rank would be among them. */
  accepts(rank: number): boolean {
    return rank > this.#bound;
  }

  add(item: T, rank: number): void {
    if (!this.accepts(rank)) return;
    this.#items.push({ item, rank });
    if (this.#items.length > this.#limit) this.#items.pop();
    if (this.#items.length === this.#limit) this.#bound = this.#items.peek()!.rank;
  }

  /** Empties it. @returns the items, the highest rank first */
  take(): readonly T[] {
    return Array.from({ length: this.#items.length }, () => this.#items.pop()!.item).reverse();
  }
}
