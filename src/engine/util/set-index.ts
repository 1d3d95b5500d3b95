/** A set index maps each key to a set of values. These functions keep it free of empty sets. */

/** @returns whether the value is the first of its key */
export function addTo<T>(index: Map<string, Set<T>>, key: string, value: T): boolean {
  const values = index.get(key);
  if (values === undefined) index.set(key, new Set([value]));
  else values.add(value);
  return values === undefined;
}

/** @returns whether the value was the last of its key */
export function deleteFrom<T>(index: Map<string, Set<T>>, key: string, value: T): boolean {
  const values = index.get(key);
  if (!values?.delete(value) || values.size > 0) return false;
  return index.delete(key);
}
