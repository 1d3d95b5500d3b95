import { nextTurn, type Runtime } from '../../core/runtime.ts';

/**
 * Returns a function that collects items. It passes the items of one event-loop turn to a single call of `work`. That
 * saves time, because a request costs a Cassandra node more than the rows in it do.
 * @param maxWeight the limit for the total weight of the items in one call of `work`. An item weighs 1 by default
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
