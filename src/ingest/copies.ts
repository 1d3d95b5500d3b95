/**
 * Copies records for `write`. A failed commit is repeated with the same records, so a `write` that changes them in place, such as
 * `order.price *= 100`, would otherwise change them again.
 */

type Fields = Record<string, unknown>;

/**
 * Copies the arrays, plain objects, dates and bytes in a value. It shares instances of other classes, which `structuredClone`
 * would turn into plain objects. It does not recurse, because JSON can be nested deeper than the stack.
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
    // A spread copies a field named `__proto__` as an own field. So the assignment in the loop below cannot change the
    // prototype.
    const copy = (Array.isArray(value) ? value.slice() : { ...value }) as Fields;
    if (prototype === null) Object.setPrototypeOf(copy, null);
    copies.set(value, copy);
    return copy;
  };
  const result = shallowCopyOf(root);
  // The iterator also visits the copies that the loop adds.
  for (const copy of copies.values()) {
    for (const name of Array.isArray(copy) ? copy.keys() : Object.keys(copy)) {
      if (typeof copy[name] === 'object') copy[name] = shallowCopyOf(copy[name]);
    }
  }
  return result as V;
}
