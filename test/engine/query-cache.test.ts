import { setImmediate } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { QueryCache } from '../../src/engine/queries/query-cache.ts';

/** Creates a cache. Each scan takes `tookMs`, and returns the number of scans so far. */
function start() {
  let now = 0;
  let scans = 0;
  const shared = new QueryCache(() => now);
  const scan = (tookMs = 0) =>
    shared.share('all', async () => {
      now += tookMs;
      return ++scans;
    });
  return { scan, wait: (ms: number) => (now += ms) };
}

test('callers share a running scan, and its result for ten times its duration', async () => {
  const { scan, wait } = start();
  expect(await Promise.all([scan(10), scan(10)])).toEqual([1, 1]);
  wait(99);
  expect(await scan()).toBe(1);
  wait(1);
  expect(await scan()).toBe(2);
});

test('a caller waits for a slow scan only if the cached result is too old', async () => {
  const { scan, wait } = start();
  expect(await scan(1_000)).toBe(1);
  wait(10_000);
  expect(await scan(1_000)).toBe(1);
  await setImmediate();
  expect(await scan(1_000)).toBe(2);
  wait(60_000);
  expect(await scan(1_000)).toBe(3);
});

test('a failed scan is not cached', async () => {
  const cache = new QueryCache(() => 0);
  await expect(cache.share('all', () => Promise.reject(new Error('no')))).rejects.toThrow('no');
  expect(await cache.share('all', async () => 1)).toBe(1);
});

test('results that hold many topics evict each other (Q10)', async () => {
  let [now, scans] = [0, 0];
  const cache = new QueryCache(() => now++);
  const scan = (query: string) =>
    cache.share(
      query,
      async () => ++scans,
      null,
      () => 6_000,
    );
  for (const query of ['a', 'b', 'a', 'c']) await scan(query);
  now = 0;
  expect([await scan('a'), await scan('c'), await scan('b')]).toEqual([1, 3, 4]);
});
