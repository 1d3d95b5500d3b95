/**
 * Copies records for `write`. A failed commit is repeated with the same records, so a `write` that changes them in place, such as
 * `order.price *= 100`, would otherwise change them again.
 */

type Fields = Record<string, unknown>;

/**
 * Copies the arrays, plain objects, dates and bytes in a value. It shares instances of other classes, which `structuredClone`
 * would turn into plain objects.
 * @param copies the copies so far, so that shared values and cycles keep their shape
 */
export function copyOf<V>(value: V, copies = new Map<unknown, unknown>()): V {
  if (typeof value !== 'object' || value === null) return value;
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype === Date.prototype) return new Date(value as unknown as Date) as V;
  if (value instanceof Uint8Array) return Uint8Array.prototype.slice.call(value) as V;
  if (prototype !== Object.prototype && prototype !== Array.prototype && prototype !== null) return value;
  if (copies.has(value)) return copies.get(value) as V;
  // The spread keeps a field named `__proto__`. An assignment is safe once that field exists.
  const copy = (Array.isArray(value) ? value.slice() : { ...value }) as Fields;
  if (prototype === null) Object.setPrototypeOf(copy, null);
  copies.set(value, copy);
  for (const name of Array.isArray(value) ? value.keys() : Object.keys(copy)) {
    const field = copy[name];
    if (typeof field === 'object') copy[name] = copyOf(field, copies);
  }
  return copy as V;
}
