import { describe, expect } from 'vitest';
import type { LeasedTask, TaskInput } from '../../src/api/queue.ts';
import { ackAll, leasesOf, payloadsOf, type TestQueue, tasksOf, testQueue } from '../support/queue.ts';
import { tempFile } from '../support/temp.ts';
import { test } from './fixtures.ts';

const debounce = ({ queue }: TestQueue, payload: number, fields: Partial<TaskInput> = {}) =>
  queue.enqueue('t', { payload, messageId: 'doc', onDuplicate: 'debounce', ...fields });
const leaseAll = (world: TestQueue) => world.lease({ max: 10, leaseMs: 3_600_000 });

test('each burst runs once, with its last payload', async ({ world }) => {
  for (const burst of [10, 20]) {
    for (const payload of [burst, burst + 1]) {
      await debounce(world, payload, { delayMs: 1_000 });
      await world.env.advance(900);
      expect(await leaseAll(world)).toEqual([]);
    }
    await world.env.advance(200);
    const tasks = await leaseAll(world);
    expect(payloadsOf(tasks)).toEqual([burst + 1]);
    await ackAll(world.queue, tasks);
  }
});

test('`why` names no time for a task that waits for the running one', async ({ world }) => {
  await debounce(world, 1);
  await leaseAll(world);
  await debounce(world, 2);
  expect((await world.queue.why('t')).blockers).toMatchObject([{ code: 'no-ready-task', until: null }]);
});

test('a task that waited for an expired one expires in its turn', async ({ world }) => {
  await debounce(world, 1, { ttlMs: 10_000 });
  const [running] = await leaseAll(world);
  await debounce(world, 2, { ttlMs: 20_000, priority: 4 });
  // The new priority gives the first task a new row, in the log that the second one will enter.
  await world.queue.settle({ nack: [{ leaseId: running!.leaseId, delayMs: 0, priority: 4 }] });
  await world.env.advance(60_000);
  expect((await world.queue.topic('t')).counts).toMatchObject({ ready: 0, delayed: 0 });
});

test('a task waits at most maxDelayMs, and then keeps its turn', async ({ world }) => {
  const timing = { delayMs: 1_000, maxDelayMs: 2_500 };
  for (const payload of [1, 2, 3]) {
    await debounce(world, payload, timing);
    expect(await leaseAll(world)).toEqual([]);
    await world.env.advance(900);
  }
  await world.queue.enqueue('t', { payload: 'later' });
  await debounce(world, 4, timing);
  expect(payloadsOf(await leaseAll(world))).toEqual([4, 'later']);
});

test('a publish does not shorten the back-off of a failed task', async ({ world }) => {
  await debounce(world, 1);
  const [task] = await leaseAll(world);
  await world.queue.settle({ nack: [{ leaseId: task!.leaseId, delayMs: 60_000 }] });
  await debounce(world, 2, { delayMs: 100, maxDelayMs: 1_000 });
  await world.env.advance(59_000);
  expect(await leaseAll(world)).toEqual([]);
  await world.env.advance(2_000);
  expect(payloadsOf(await leaseAll(world))).toEqual([2]);
});

describe('a task that is published while it runs', () => {
  const endings = {
    'is completed': ({ queue }: TestQueue, running: readonly LeasedTask[]) => ackAll(queue, running),
    dies: ({ queue }: TestQueue, [task]: readonly LeasedTask[]) =>
      queue.settle({ nack: [{ leaseId: task!.leaseId, dead: true }] }),
    'is cancelled': ({ queue }: TestQueue, [task]: readonly LeasedTask[]) => queue.cancel('t', task!.id),
  };

  test.each(Object.entries(endings))('runs once more after the running one %s', async (_, end) => {
    const world = await testQueue({ path: tempFile() });
    await debounce(world, 1);
    const running = await leaseAll(world);
    const next = await debounce(world, 2);
    expect(await debounce(world, 3)).toMatchObject({ id: next.id, replaced: true });
    await world.restart();
    expect(await leaseAll(world)).toEqual([]);
    expect(await world.queue.task('t', next.id!)).toMatchObject({ state: 'delayed', dueAt: null });
    await end(world, running);
    expect(await leaseAll(world)).toMatchObject([{ id: next.id, payload: 3 }]);
  });

  test('waits for the retries of the running one, and for its own delay', async ({ world }) => {
    await debounce(world, 1);
    const running = await leaseAll(world);
    await debounce(world, 2, { delayMs: 1_000 });
    await debounce(world, 3, { delayMs: 5_000 });
    await world.queue.settle({ release: leasesOf(running) });
    const retried = await leaseAll(world);
    expect(payloadsOf(retried)).toEqual([1]);
    await ackAll(world.queue, retried);
    await world.env.advance(4_000);
    expect(await leaseAll(world)).toEqual([]);
    await world.env.advance(1_100);
    expect(payloadsOf(await leaseAll(world))).toEqual([3]);
  });

  test.each(['debounce', 'again'] as const)(
    'still waits if the task before it in line was cancelled: %s',
    async (onDuplicate) => {
      const world = await testQueue();
      await debounce(world, 1);
      const running = await leaseAll(world);
      await world.queue.cancel('t', (await debounce(world, 2)).id!);
      await debounce(world, 3, { onDuplicate });
      expect(await leaseAll(world)).toEqual([]);
      await ackAll(world.queue, running);
      expect(payloadsOf(await leaseAll(world))).toEqual([3]);
    },
  );

  test('is cancelled by a purge', async ({ world }) => {
    await debounce(world, 1);
    const running = await leaseAll(world);
    const next = await debounce(world, 2);
    await world.queue.purge('t');
    await ackAll(world.queue, running);
    expect(await world.queue.drained('t')).toBe(true);
    expect(await world.queue.task('t', next.id!)).toMatchObject({ state: 'cancelled' });
    await debounce(world, 3);
    expect(payloadsOf(await leaseAll(world))).toEqual([3]);
  });
});

test('a held task that outlives a purge with `forget` is still replaced, and still waits', async ({ world, queue }) => {
  await queue.enqueue('other', tasksOf(1_000));
  // The purge lists its topics first, and frees the ids last. So it spares the tasks that arrive in between.
  const purged = queue.purge('*', { forget: true });
  await queue.topic('other');
  await debounce(world, 1);
  const running = await queue.lease({ topics: ['t'] });
  await debounce(world, 2);
  await purged;
  expect(await debounce(world, 3)).toMatchObject({ deduplicated: true, replaced: true });
  expect(await leaseAll(world)).toEqual([]);
  await ackAll(queue, running);
  expect(payloadsOf(await leaseAll(world))).toEqual([3]);
});

test.each(['replace', 'debounce'] as const)('%s drops the progress of the old payload', async (onDuplicate) => {
  const world = await testQueue();
  await debounce(world, 1);
  const { leaseId } = (await leaseAll(world))[0]!;
  await world.queue.settle({ progress: [{ leaseId, position: 5_000 }], nack: [{ leaseId, delayMs: 0 }] });
  await debounce(world, 2, { onDuplicate });
  expect(await leaseAll(world)).toMatchObject([{ payload: 2, progress: null }]);
});

test('a task that arrives during a purge with `forget`, and stays, keeps its message id', async ({ queue }) => {
  await queue.enqueue('p/old', { payload: 1 });
  const enqueue = () => queue.enqueue('p/new', { payload: 1, messageId: 'm' });
  const [, { id }] = await Promise.all([queue.purge('p/*', { forget: true }), enqueue()]);
  expect(await enqueue()).toMatchObject({ id, deduplicated: true, settled: false });
});

test.each(['again', 'replace', 'debounce'] as const)('%s is refused without a message id', async (onDuplicate) => {
  const { queue } = await testQueue();
  expect(await queue.enqueue('t', [{ payload: 1, onDuplicate }])).toMatchObject([
    { code: 'invalid-input', detail: expect.stringContaining('needs a message id') },
  ]);
});

test('a task that has expired behind the running one counts as settled', async ({ world }) => {
  await debounce(world, 1);
  const running = await leaseAll(world);
  await debounce(world, 2, { ttlMs: 5_000 });
  await world.env.advance(60_000);
  expect(await debounce(world, 3, { onDuplicate: 'keep' })).toMatchObject({ deduplicated: true, settled: true });
  await ackAll(world.queue, running);
  expect(await leaseAll(world)).toEqual([]);
});
