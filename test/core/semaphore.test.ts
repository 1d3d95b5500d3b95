import { expect, test } from 'vitest';
import { Semaphore } from '../../src/core/semaphore.ts';

test('callers wait in order', async () => {
  const semaphore = new Semaphore(1);
  const order: number[] = [];
  const runs = [1, 2, 3].map((n) => semaphore.run(async () => order.push(n)));
  expect([order, semaphore.waiting]).toEqual([[1], 2]);
  await Promise.all(runs);
  expect(order).toEqual([1, 2, 3]);
});

test('an aborted wait and failed work keep no capacity', async () => {
  const semaphore = new Semaphore(1);
  const { promise: held, resolve: release } = Promise.withResolvers<void>();
  void semaphore.run(() => held);
  const controller = new AbortController();
  const aborted = semaphore.run(() => held, controller.signal);
  const failed = semaphore.run(() => Promise.reject(new Error('failed')));
  controller.abort(new Error('aborted'));
  await expect(aborted).rejects.toThrow('aborted');
  await expect(semaphore.run(() => held, controller.signal)).rejects.toThrow('aborted');
  release();
  await expect(failed).rejects.toThrow('failed');
  expect([semaphore.isFull, semaphore.waiting]).toEqual([false, 0]);
  expect(await semaphore.run(async () => semaphore.isFull)).toBe(true);
});
