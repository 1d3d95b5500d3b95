import { nextTurn, type Runtime } from '../../core/runtime.ts';

/**
 * Combines the calls of one turn of the event loop into one request, because a Cassandra node spends more on each
 * request than on the rows in it.
 * @param maxWeight the limit for one request. A call weighs 1, unless it passes a weight
 */
export function batched<T, R>(
  runtime: Pick<Runtime, 'soon'>,
  maxWeight: number,
  work: (items: readonly T[]) => Promise<R>,
): (item: T, weight?: number) => Promise<R> {
  let next: { readonly items: T[]; readonly done: Promise<R>; weight: number } | null = null;
  return (item, weight = 1) => {
    if (next === null || next.weight + weight > maxWeight) {
      const items: T[] = [];
      const begin = (): Promise<R> => {
        if (next?.items === items) next = null;
        return work(items);
      };
      next = { items, done: nextTurn(runtime).then(begin), weight: 0 };
    }
    next.items.push(item);
    next.weight += weight;
    return next.done;
  };
}
