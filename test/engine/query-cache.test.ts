import { setImmediate } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';
import { QueryCache } from '../../src/engine/queries/query-cache.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { releaseAll } from '../support/queue.ts';
import { fill, MINUTE, namesOf } from './support/parking.ts';
import { started } from './support/server.ts';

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
      () => Array(6_000).fill({ group: 'used' }),
    );
  for (const query of ['a', 'b', 'a', 'c']) await scan(query);
  now = 0;
  expect([await scan('a'), await scan('c'), await scan('b')]).toEqual([1, 3, 4]);
});

test('a result is dropped when its topics have grown and are evicted (Q10)', async () => {
  setKnobs({ cachedEvictedBytes: 10_000 });
  const { queue } = await started({ topicBytes: 100_000 });
  const clear = vi.spyOn(QueryCache.prototype, 'clear');
  await fill(queue, ['a'], 150);
  await queue.topTopics({});
  await releaseAll(queue, await queue.lease({ max: 150 }), { delayMs: MINUTE });
  expect(clear).not.toHaveBeenCalled();
  await fill(queue, namesOf('b', 200));
  expect(clear).toHaveBeenCalledOnce();
});
