/**
 * A map from ids to deadlines that needs only one timer, at `nextAt`. It is not sorted, so setting and deleting are
 * cheap, and finding the due ids takes a full scan. That pays off, because most tasks are settled long before their
 * deadline.
 */
import { KNOBS } from '../../core/knobs.ts';

/** Records how to undo each change. The undo log implements it. */
export interface Recorder {
  record<A, B, C>(inverse: (a: A, b: B, c: C) => void, a?: A, b?: B, c?: C): void;
}

/** A recorder that discards undo entries, for a map that is still being built. */
export const UNRECORDED: Recorder = { record: () => {} };

export class Deadlines {
  /**
   * When to call `due` next. Infinity: no id has a deadline. It may be too early after a deletion, and slightly late in
   * a large map (`KNOBS.deadlinesPerPauseMs`).
   */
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

  /** Sets the deadline of an id. @param at Infinity: the id is never due. Undefined: delete the id */
  set(id: number, at: number | undefined, undo: Recorder): void {
    undo.record(Deadlines.#write, this, id, this.#times.get(id));
    Deadlines.#write(this, id, at);
  }

  delete(id: number, undo: Recorder): void {
    this.set(id, undefined, undo);
  }

  earliest(): number {
    let earliest = Number.POSITIVE_INFINITY;
    for (const at of this.#times.values()) if (at < earliest) earliest = at;
    return earliest;
  }

  /**
   * Returns the due ids in ascending order, and recomputes `nextAt` from the other ids. So the caller must delete each
   * returned id, or set its deadline again. Otherwise no timer would fire for that id.
   */
  due(now: number): readonly number[] {
    const due: number[] = [];
    let next = Number.POSITIVE_INFINITY;
    this.#times.forEach((at, id) => {
      if (at <= now) due.push(id);
      else if (at < next) next = at;
    });
    this.nextAt = Math.max(next, now + Math.floor(this.#times.size / KNOBS.deadlinesPerPauseMs));
    return due.sort((a, b) => a - b);
  }

  static #write(map: Deadlines, id: number, at: number | undefined): void {
    if (at === undefined) map.#times.delete(id);
    else map.#times.set(id, at);
    if (at !== undefined && at < map.nextAt) map.nextAt = at;
  }
}
