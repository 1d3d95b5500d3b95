/** A set index maps each key to a set of values. These functions keep it free of empty sets. */

/** Adds a value to the set of a key. @returns whether the key is new */
export function addTo<T>(index: Map<string, Set<T>>, key: string, value: T): boolean {
  const values = index.get(key);
  if (values === undefined) index.set(key, new Set([value]));
  else values.add(value);
  return values === undefined;
}

/** Removes a value from the set of a key. @returns whether that has removed the key too */
export function deleteFrom<T>(index: Map<string, Set<T>>, key: string, value: T): boolean {
  const values = index.get(key);
  if (!values?.delete(value) || values.size > 0) return false;
  return index.delete(key);
}
