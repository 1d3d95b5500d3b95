/**
 * An intrusive doubly linked list. It orders items from oldest to newest, so that a cache can evict the oldest first.
 * A Set would keep that order too, but is slow to find its first item after many deletions.
 */

export interface Linked<T> {
  older: T | null;
  newer: T | null;
}

export class LinkedList<T extends Linked<T>> {
  oldest: T | null = null;
  #newest: T | null = null;

  /** Adds an item as the newest, or moves it there. The item must not be in another list. */
  push(item: T): void {
    this.delete(item);
    item.older = this.#newest;
    if (this.#newest === null) this.oldest = item;
    else this.#newest.newer = item;
    this.#newest = item;
  }

  delete(item: T): void {
    const { older, newer } = item;
    if (older !== null) older.newer = newer;
    else if (this.oldest === item) this.oldest = newer;
    if (newer !== null) newer.older = older;
    else if (this.#newest === item) this.#newest = older;
    item.older = null;
    item.newer = null;
  }
}
