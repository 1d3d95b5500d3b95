/**
 * Collects calls of one turn of the event loop, and does their work in one request. On a node, a request costs more
 * than its content.
 * @param most the most weight in one request. Each call weighs 1, unless it names its weight
 */
export function batched<T, R>(
  most: number,
  work: (items: readonly T[]) => Promise<R>,
): (item: T, weight?: number) => Promise<R> {
  let next: { readonly items: T[]; readonly done: Promise<R>; weight: number } | null = null;
  return (item, weight = 1) => {
    if (next === null || next.weight + weight > most) {
      const items: T[] = [];
      const begin = (): Promise<R> => {
        if (next?.items === items) next = null;
        return work(items);
      };
      next = { items, done: new Promise((resolve) => setImmediate(resolve)).then(begin), weight: 0 };
    }
    next.items.push(item);
    next.weight += weight;
    return next.done;
  };
}
