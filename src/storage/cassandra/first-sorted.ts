import TinyQueue from 'tinyqueue';

/** Returns the first `limit` items in sorted order. For a small limit, that takes about one comparison per item. */
export function firstSorted<T>(items: Iterable<T>, limit: number, compare: (a: T, b: T) => number): T[] {
  const kept = new TinyQueue<T>([], (a, b) => compare(b, a));
  for (const item of items) {
    if (kept.length >= limit && (limit === 0 || compare(item, kept.peek()!) >= 0)) continue;
    kept.push(item);
    if (kept.length > limit) kept.pop();
  }
  return kept.data.sort(compare);
}
