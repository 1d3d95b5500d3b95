import TinyQueue from 'tinyqueue';

interface Ranked<T> {
  readonly item: T;
  readonly rank: number;
}

/** Keeps the `limit` items with the highest ranks among all that are added. */
export class TopK<T> {
  readonly #limit: number;
  /** A min-heap, so the next item to be displaced is on top. */
  readonly #items = new TinyQueue<Ranked<T>>([], (a, b) => a.rank - b.rank);
  /** The lowest rank in the heap, once the heap is full. */
  #bound = Number.NEGATIVE_INFINITY;

  constructor(limit: number) {
    this.#limit = limit;
  }

  /** Whether `add` would keep an item of this rank. */
  accepts(rank: number): boolean {
    return rank > this.#bound;
  }

  add(item: T, rank: number): void {
    if (!this.accepts(rank)) return;
    this.#items.push({ item, rank });
    if (this.#items.length > this.#limit) this.#items.pop();
    if (this.#items.length === this.#limit) this.#bound = this.#items.peek()!.rank;
  }

  /** Removes and returns all items, the highest rank first. */
  take(): readonly T[] {
    return Array.from({ length: this.#items.length }, () => this.#items.pop()!.item).reverse();
  }
}
