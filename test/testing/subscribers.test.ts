/** The clock of a test queue does not run away from the subscribers of a client. */
import { expect, vi } from 'vitest';
import type { TestQueue } from '../../src/testing/index.ts';
import { clientFor } from '../client/support/queue.ts';
import { started, test } from './support/testing.ts';

const DELAY_MS = 86_400_000;

test.each<[string, (queue: TestQueue) => Promise<unknown>]>([
  ['waitFor', (queue) => queue.waitFor({ topic: 'a', state: ['done', 'expired'] }, { withinMs: 2 * DELAY_MS })],
  ['drain', (queue) => queue.drain()],
])('%s lets a subscriber run a delayed task when it is due', async (_, wait) => {
  const queue = await started();
  const client = clientFor(queue);
  for (const topic of ['a', 'b']) void client.subscriber(topic).run(() => {});
  const dueAt = queue.now + DELAY_MS;
  const { id } = await queue.enqueue('a', { payload: 1, delayMs: DELAY_MS, ttlMs: DELAY_MS + 1_000 });
  await wait(queue);
  expect(await queue.task('a', id!)).toMatchObject({ state: 'done', settledAt: dueAt });
});

test('an idle subscriber does not poll through a whole week, even if another topic has a task', async ({ queue }) => {
  const lease = vi.spyOn(queue, 'lease');
  const client = clientFor(queue);
  await queue.enqueue('other', { payload: 1 });
  void client.subscriber('a').run(() => {});
  await vi.waitFor(() => expect(lease).toHaveBeenCalled());
  await queue.advance(7 * DELAY_MS);
  expect(lease).toHaveBeenCalledOnce();
});

test.each(['run', 'runBatch'] as const)('drain lets %s wait for a limit that outlasts a long poll', async (method) => {
  const queue = await started();
  const client = clientFor(queue);
  await queue.configure('a', { minIntervalMs: 60_000 });
  await queue.enqueue('a', [{ payload: 1 }, { payload: 2 }, { payload: 3 }]);
  void client.subscriber('a')[method](() => {});
  expect(await queue.drain()).toMatchObject({ succeeded: 3, tookMs: 120_000 });
});
