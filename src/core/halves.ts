/** Splits a batch that was refused as a whole. Of an odd number of items, the second half gets one more. */
export function halvesOf<T>(items: readonly T[]): readonly [T[], T[]] {
  const middle = items.length >> 1;
  return [items.slice(0, middle), items.slice(middle)];
}
