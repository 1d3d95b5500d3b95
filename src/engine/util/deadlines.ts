/** A search for due ids takes about a millisecond for this many. The pause after it is longer in proportion. */
const IDS_PER_PAUSE_MS = 2_000;

/**
 * A time for each of some ids. To set or delete a time is cheap, because nothing is sorted: most tasks are settled long
 * before their time. The owner of the ids needs one timer, at `nextAt`.
 */
export class Deadlines {
  /** No id has to be looked at before this time. Infinity: none has a time. */
  nextAt = Number.POSITIVE_INFINITY;
  readonly #times = new Map<number, number>();

  get size(): number {
    return this.#times.size;
  }

  has(id: number): boolean {
    return this.#times.has(id);
  }

  timeOf(id: number): number {
    return this.#times.get(id) ?? Number.POSITIVE_INFINITY;
  }

  [Symbol.iterator](): IterableIterator<number> {
    return this.#times.keys();
  }

  /** @param at Infinity: the id is never due */
  set(id: number, at: number): void {
    this.#times.set(id, at);
    if (at < this.nextAt) this.nextAt = at;
  }

  delete(id: number): void {
    this.#times.delete(id);
  }

  /** The earliest time of all ids. */
  earliest(): number {
    let earliest = Number.POSITIVE_INFINITY;
    for (const at of this.#times.values()) if (at < earliest) earliest = at;
    return earliest;
  }

  /** The ids that are due, the lowest first. The caller must delete each of them, or set its time anew. */
  due(now: number): readonly number[] {
    const due: number[] = [];
    let next = Number.POSITIVE_INFINITY;
    this.#times.forEach((at, id) => {
      if (at <= now) due.push(id);
      else if (at < next) next = at;
    });
    this.nextAt = Math.max(next, now + Math.floor(this.#times.size / IDS_PER_PAUSE_MS));
    return due.sort((a, b) => a - b);
  }
}
