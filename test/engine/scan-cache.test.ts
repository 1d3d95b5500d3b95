import { setImmediate } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { ScanCache } from '../../src/engine/queries/scan-cache.ts';

/** Each look takes as long as it is told, and finds how many looks there were. */
function start() {
  let now = 0;
  let looks = 0;
  const shared = new ScanCache(() => now);
  const look = (tookMs = 0) =>
    shared.share('all', async () => {
      now += tookMs;
      return ++looks;
    });
  return { look, wait: (ms: number) => (now += ms) };
}

test('a look is shared while it is under way, and ten times as long afterwards', async () => {
  const { look, wait } = start();
  expect(await Promise.all([look(10), look(10)])).toEqual([1, 1]);
  wait(99);
  expect(await look()).toBe(1);
  wait(1);
  expect(await look()).toBe(2);
});

test('nobody waits for a slow look, unless what is known is too old', async () => {
  const { look, wait } = start();
  expect(await look(1_000)).toBe(1);
  wait(10_000);
  expect(await look(1_000)).toBe(1);
  await setImmediate();
  expect(await look(1_000)).toBe(2);
  wait(60_000);
  expect(await look(1_000)).toBe(3);
});

test('a look that fails is made again', async () => {
  const looks = new ScanCache(() => 0);
  await expect(looks.share('all', () => Promise.reject(new Error('no')))).rejects.toThrow('no');
  expect(await looks.share('all', async () => 1)).toBe(1);
});
