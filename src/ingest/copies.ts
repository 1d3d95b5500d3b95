/**
 * Copies records for `write`. A failed commit is repeated with the same records, so a `write` that changes them in
 * place, such as `order.price *= 100`, would otherwise change them again.
 */
import type { Step } from './ports.ts';

type Fields = Record<string, unknown>;

/** A `Step` that keeps its record as bytes, to save memory. Each access to `record` parses the bytes again. */
export class LazyStep<R> implements Step<R> {
  declare readonly record: R;
  readonly data: Buffer;
  readonly next: string;
  readonly bytes: number;

  constructor(data: Buffer, next: string, parse: (data: Buffer) => R | undefined) {
    this.data = data;
    this.next = next;
    this.bytes = data.length;
    // Defines the getter on the instance, so that a user's reader keeps `record` when it copies `{ ...step }`.
    Object.defineProperty(this, 'record', { enumerable: true, get: () => parse(data) });
  }
}

/** Returns a copy of a step's record, which `write` may mutate. */
export const freshRecord = <R>(step: Step<R>): R => (step instanceof LazyStep ? step.record : copyOf(step.record));

/**
 * Copies the arrays, plain objects, dates and bytes in a value. It shares instances of other classes, which
 * `structuredClone` would turn into plain objects. It does not recurse, because JSON can be nested deeper than the
 * stack.
 */
export function copyOf<V>(root: V): V {
  /** The copy of each array and object, so that shared values and cycles keep their shape. */
  const copies = new Map<unknown, Fields>();
  const shallowCopyOf = (value: unknown): unknown => {
    if (typeof value !== 'object' || value === null) return value;
    const prototype: unknown = Object.getPrototypeOf(value);
    if (prototype === Date.prototype) return new Date(value as Date);
    if (value instanceof Uint8Array) return Uint8Array.prototype.slice.call(value);
    if (prototype !== Object.prototype && prototype !== Array.prototype && prototype !== null) return value;
    if (copies.has(value)) return copies.get(value);
    // Copies with a spread, which keeps a field named `__proto__` as a plain field. Otherwise `copy[name] = …` in the
    // loop below could change the prototype.
    const copy = (Array.isArray(value) ? value.slice() : { ...value }) as Fields;
    if (prototype === null) Object.setPrototypeOf(copy, null);
    copies.set(value, copy);
    return copy;
  };
  const result = shallowCopyOf(root);
  // A Map's iterator also visits entries that `shallowCopyOf` adds meanwhile, so this loop reaches every depth.
  for (const copy of copies.values()) {
    for (const name of Array.isArray(copy) ? copy.keys() : Object.keys(copy)) {
      if (typeof copy[name] === 'object') copy[name] = shallowCopyOf(copy[name]);
    }
  }
  return result as V;
}
