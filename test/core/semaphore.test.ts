import { expect, test } from 'vitest';
import { Semaphore } from '../../src/core/semaphore.ts';

test('callers wait in order, and a large amount may overdraw the capacity', async () => {
  const semaphore = new Semaphore(10);
  const order: number[] = [];
  const releaseSmall = await semaphore.reserve(9);
  const releaseLarge = await semaphore.reserve(100);
  const runs = [1, 2, 3].map((n) => semaphore.run(async () => order.push(n)));
  releaseSmall();
  expect(semaphore.waiting).toBe(3);
  releaseLarge();
  await Promise.all(runs);
  expect(order).toEqual([1, 2, 3]);
});

test('an aborted wait and failed work keep no capacity', async () => {
  const semaphore = new Semaphore(1);
  const release = await semaphore.reserve(1);
  const controller = new AbortController();
  const aborted = semaphore.reserve(1, controller.signal);
  const failed = semaphore.run(() => Promise.reject(new Error('failed')));
  controller.abort(new Error('aborted'));
  await expect(aborted).rejects.toThrow('aborted');
  await expect(semaphore.reserve(1, controller.signal)).rejects.toThrow('aborted');
  release();
  await expect(failed).rejects.toThrow('failed');
  expect([semaphore.isFull, semaphore.waiting]).toEqual([false, 0]);
  await semaphore.reserve(1);
  expect(semaphore.isFull).toBe(true);
});
