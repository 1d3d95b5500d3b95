/** Helpers that limit requests to Cassandra: a time-out, a concurrency limit, and batching. */

/** Rejects with the error from `timedOut` if the work takes longer than `ms`. The work itself goes on. */
export function withTimeout<T>(work: Promise<T>, ms: number, timedOut: (message: string) => Error): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(timedOut(`no answer within ${ms} ms`)), ms);
    work.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

/** Makes a limiter that runs at most `count` functions at a time. The others wait in order. */
export function atMost(count: number): <T>(work: () => Promise<T>) => Promise<T> {
  const waiting: (() => void)[] = [];
  let free = count;
  return async (work) => {
    if (free > 0) free--;
    else await new Promise<void>((resolve) => waiting.push(resolve));
    try {
      return await work();
    } finally {
      const next = waiting.shift();
      if (next === undefined) free++;
      else next();
    }
  };
}

/**
 * Combines the calls of one turn of the event loop into one request. A node spends more on a request than on its rows.
 * @param maxWeight the limit for one request. A call weighs 1, unless it passes a weight
 */
export function batched<T, R>(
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
      next = { items, done: new Promise((resolve) => setImmediate(resolve)).then(begin), weight: 0 };
    }
    next.items.push(item);
    next.weight += weight;
    return next.done;
  };
}
