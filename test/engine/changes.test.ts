/** Changes to existing tasks: by a nack or a release, and by a purge that frees message ids. */
import { expect } from 'vitest';
import { ackAll, ackNext } from '../support/queue.ts';
import { test } from './support/fixtures.ts';
import { started } from './support/server.ts';

const LARGE = 'x'.repeat(10_000);

test.each([
  ['release', { priority: 9 }, null],
  ['nack', { priority: 9, delayMs: 0 }, null],
  ['nack', { priority: 9, delayMs: 1_000 }, 1_000],
  ['nack', { delayMs: 1_000 }, 1_000],
  ['release', {}, null],
] as const)('%s with %j gives the next attempt another payload', async (kind, change, waitMs) => {
  const { server, queue } = await started();
  const id = (await queue.enqueue('a', { payload: LARGE, priority: 1 })).id!;
  await queue.enqueue('a', { payload: 'other', priority: 5 });
  const [held] = await queue.lease({ priorities: [1] });
  const payload = { next: 1 };
  const give = () => queue.settle({ [kind]: [{ leaseId: held!.leaseId, payload, ...change }] });
  expect((await give())[kind]).toMatchObject([{ ok: true }]);
  // Repeating the call has no further effect.
  expect((await give())[kind]).toMatchObject([{ ok: true }]);
  if (waitMs !== null) await server.pass(waitMs + 100);
  const tasks = await queue.lease({ max: 10 });
  const again = { id, payload, priority: 'priority' in change ? 9 : 1, attempt: kind === 'release' ? 1 : 2 };
  expect(tasks).toMatchObject('priority' in change ? [again, { payload: 'other' }] : [{ payload: 'other' }, again]);
  await ackAll(queue, tasks);
  expect(await queue.task('a', id)).toMatchObject({ state: 'done', payload });
});

test('an invalid change keeps the lease', async ({ queue }) => {
  await queue.enqueue('a', { payload: 1 });
  const [held] = await queue.lease();
  const { leaseId } = held!;
  const { release } = await queue.settle({ release: [{ leaseId, priority: 10 }] });
  expect(release).toMatchObject([{ ok: false, code: 'invalid-input' }]);
  expect((await queue.settle({ ack: [{ leaseId }] })).ack).toMatchObject([{ ok: true }]);
});

test('a Buffer that the caller changes while the topic is loaded is stored as it was', async ({ queue }) => {
  const payload = Buffer.from([1, 2]);
  const enqueued = queue.enqueue('new', { payload });
  payload.fill(0);
  await enqueued;
  expect(await queue.lease()).toMatchObject([{ payload: new Uint8Array([1, 2]) }]);
});

test('a purge with `forget` also frees the message id of a concurrent enqueue', async ({ queue }) => {
  await queue.enqueue('crawl/a', { payload: 1 });
  const late = { payload: 2, messageId: 'late' };
  await Promise.all([queue.purge('crawl/*', { forget: true }), queue.enqueue('crawl/a', late)]);
  expect(await queue.enqueue('crawl/a', late)).toMatchObject({ deduplicated: false });
});

test('a task is still found when a purge has freed its message id, and another has taken it', async ({ queue }) => {
  const { id } = await queue.enqueue('a', { payload: 'old', messageId: 'm' });
  await queue.lease();
  await queue.purge('a', { forget: true });
  await queue.enqueue('a', { payload: 'new', messageId: 'm' });
  expect(await queue.task('a', id!)).toMatchObject({ payload: 'old', state: 'cancelled' });
  expect(await queue.taskByMessageId('a', 'm')).toMatchObject({ payload: 'new', state: 'ready' });
});

test('a purge with `forget` resets the count of a prefix whose topics were evicted', async ({ server }) => {
  await server.queue.enqueue('crawl/a', { payload: 1 });
  await ackNext(server.queue);
  await server.pass(2 * 3_600_000);
  const queue = await server.restart();
  expect(await queue.topic('crawl/*')).toMatchObject({ done: 1 });
  await queue.purge('crawl/*', { forget: true });
  expect(await queue.topic('crawl/*')).toMatchObject({ done: 0 });
});

test.each(['nack', 'release'] as const)('%s refuses a larger payload that exceeds the byte quota', async (kind) => {
  const { queue } = await started();
  await queue.configure('a', { maxWaitingBytes: 1_000 });
  await queue.enqueue('a', { payload: 'small' });
  const { leaseId } = (await queue.lease())[0]!;
  await queue.enqueue('a', { payload: 'x'.repeat(850) });
  const report = async (payload: string) => (await queue.settle({ [kind]: [{ leaseId, payload }] }))[kind];
  expect(await report('x'.repeat(500))).toMatchObject([{ ok: false, code: 'topic-full' }]);
  expect(await report('tiny')).toMatchObject([{ ok: true }]);
});
