/** A first-in, first-out list. Unlike `Array.shift`, its `shift` takes constant time even with a million items. */
export class Fifo<T> {
  #head: Link<T> | null = null;
  #tail: Link<T> | null = null;

  get first(): T | undefined {
    return this.#head?.item;
  }

  *[Symbol.iterator](): Iterator<T> {
    for (let link = this.#head; link !== null; link = link.next) yield link.item;
  }

  push(item: T): void {
    const link = { item, next: null };
    if (this.#tail === null) this.#head = link;
    else this.#tail.next = link;
    this.#tail = link;
  }

  /** Removes the first item, which must exist. */
  shift(): T {
    const { item, next } = this.#head!;
    this.#head = next;
    if (next === null) this.#tail = null;
    return item;
  }
}

interface Link<T> {
  readonly item: T;
  next: Link<T> | null;
}
