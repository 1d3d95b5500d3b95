/** A map from a key to a set of values, which keeps no empty sets. */

/** @returns whether the value is the first of its key */
export function note<T>(index: Map<string, Set<T>>, key: string, value: T): boolean {
  const values = index.get(key);
  if (values === undefined) index.set(key, new Set([value]));
  else values.add(value);
  return values === undefined;
}

/** @returns whether the value was the last of its key */
export function unnote<T>(index: Map<string, Set<T>>, key: string, value: T): boolean {
  const values = index.get(key);
  if (!values?.delete(value) || values.size > 0) return false;
  return index.delete(key);
}
