/** A prefix index maps prefixes to values. Given a name, it finds the values of all prefixes of that name. */
import { addTo, deleteFrom } from './set-index.ts';

export class PrefixIndex<T> {
  readonly #byPrefix = new Map<string, Set<T>>();
  /** The number of prefixes of each length. `of` tries only these lengths. */
  readonly #lengths = new Map<number, number>();

  add(prefix: string, value: T): void {
    if (addTo(this.#byPrefix, prefix, value)) this.#countLength(prefix, 1);
  }

  delete(prefix: string, value: T): void {
    if (deleteFrom(this.#byPrefix, prefix, value)) this.#countLength(prefix, -1);
  }

  has(prefix: string): boolean {
    return this.#byPrefix.has(prefix);
  }

  /** Yields the values of all prefixes with which a name begins. */
  *of(name: string): Generator<T> {
    for (const values of this.setsOf(name)) yield* values;
  }

  /** Like `of`, but returns one set for each prefix. A prefix keeps the same `Set` object as long as it has values. */
  setsOf(name: string): ReadonlySet<T>[] {
    const sets: ReadonlySet<T>[] = [];
    for (const length of this.#lengths.keys()) {
      const values = length <= name.length ? this.#byPrefix.get(name.slice(0, length)) : undefined;
      if (values !== undefined) sets.push(values);
    }
    return sets;
  }

  #countLength({ length }: string, by: 1 | -1): void {
    const count = (this.#lengths.get(length) ?? 0) + by;
    if (count > 0) this.#lengths.set(length, count);
    else this.#lengths.delete(length);
  }
}
