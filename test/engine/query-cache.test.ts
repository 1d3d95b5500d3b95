import { setImmediate } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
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

test('large results evict each other (Q10)', async () => {
  let [now, scans] = [0, 0];
  const cache = new QueryCache(() => now++);
  const text = 'x'.repeat(KNOBS.cachedResultBytes / 5);
  const scan = async (query: string) =>
    (await cache.share(query, async () => ({ number: ++scans, groups: [{ text }] }), null)).number;
  for (const query of ['a', 'b', 'a', 'c']) await scan(query);
  now = 0;
  expect([await scan('a'), await scan('c'), await scan('b')]).toEqual([1, 3, 4]);
});

test("only a few tenants scan at once, and the operator's scan does not wait for them (Q10)", async () => {
  const [cache, end] = [new QueryCache(() => 0), Promise.withResolvers<void>()];
  const scan = vi.fn(() => end.promise);
  const scans = namesOf('t', 20).map((tenant) => cache.share('all', scan, [`${tenant}/`]));
  expect(await cache.share('all', async () => 1, null)).toBe(1);
  await setImmediate();
  expect(scan).toHaveBeenCalledTimes(4);
  end.resolve();
  await Promise.all(scans);
  expect(scan).toHaveBeenCalledTimes(20);
});

test('a summary of dead letters finds a frequent reason among very many others', async () => {
  const { queue } = await started();
  await fill(queue, ['a', 'b'], 500);
  const word = (index: number) => [...String(index)].map((digit) => 'ghijklmnop'[Number(digit)]).join('');
  const nack = (await queue.lease({ max: 1_000 })).map(({ leaseId }, index) => ({
    ...{ leaseId, dead: true },
    reason: index % 5 === 0 ? 'frequent' : word(index),
  }));
  await queue.settle({ nack });
  const { read, groups } = await queue.deadLetterSummary();
  expect([read, groups.length]).toEqual([1_000, 100]);
  expect(groups[0]).toMatchObject({ reason: 'frequent', count: 200, topicCount: 2 });
});

test('a result is dropped when its topics have grown and are evicted (Q10)', async () => {
  setKnobs({ cachedResultBytes: 10_000 });
  const { queue } = await started({ topicBytes: 100_000 });
  const clear = vi.spyOn(QueryCache.prototype, 'clear');
  await fill(queue, ['a'], 150);
  await queue.topTopics({});
  await releaseAll(queue, await queue.lease({ max: 150 }), { delayMs: MINUTE });
  expect(clear).not.toHaveBeenCalled();
  await fill(queue, namesOf('b', 200));
  expect(clear).toHaveBeenCalledOnce();
});
