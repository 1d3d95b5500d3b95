/** Splits a batch in two. If its length is odd, the second half gets the extra item. */
export function halvesOf<T>(items: readonly T[]): readonly [T[], T[]] {
  const middle = items.length >> 1;
  return [items.slice(0, middle), items.slice(middle)];
}
