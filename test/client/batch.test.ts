/** Handlers for batches of tasks. */
import { once } from 'node:events';
import { setTimeout } from 'node:timers/promises';
import { expect, vi } from 'vitest';
import { type Task, UnrecoverableError } from '../../src/client/index.ts';
import type { Queue } from '../../src/index.ts';
import { eventually } from '../http/support/server.ts';
import { tasksOf } from '../support/queue.ts';
import { it, onBoth, startTapped, startWorld } from './support/queue.ts';

async function outcomesIn(queue: Queue) {
  await queue.drained('t');
  const { tasks } = await queue.tasks('t');
  const sorted = tasks.toSorted((a, b) => Number(a.payload) - Number(b.payload));
  return sorted.map(({ state, attempt, result, reason }) => [state, attempt, result ?? reason]);
}

onBoth('a batch handler', (it) => {
  it('gets full batches, and the rest after the wait', async ({ client, queue }) => {
    await queue.enqueue('t', tasksOf(25));
    const batches: unknown[][] = [];
    void client
      .subscriber('t', { prefetch: 0 })
      .runBatch((tasks) => void batches.push(tasks.map(({ payload }) => payload)), { size: 10 });
    await queue.drained('t');
    expect(batches.map(({ length }) => length)).toEqual([10, 10, 5]);
    expect(batches.flat()).toEqual([...Array(25).keys()]);
  });

  it.for<[string, (task: Task) => unknown]>([
    ['its settlement', (task) => task.success()],
    ['its signal', (task) => task.signal.throwIfAborted()],
  ])('that a cancelled task stops through %s fails no other task', async ([, use], { client, queue }) => {
    await queue.enqueue('t', tasksOf(3, { maxAttempts: 1 }));
    void client.subscriber('t').runBatch(async (tasks) => {
      if (tasks.length < 3) return;
      const [task] = tasks as [Task];
      await Promise.all([once(task.signal, 'abort'), queue.cancel('t', task.id)]);
      await use(task);
    });
    expect((await outcomesIn(queue)).map(([state]) => state)).toEqual(['cancelled', 'done', 'done']);
  });

  it('has an outcome for each task', async ({ client, queue }) => {
    await queue.configure('t', { backoffMs: 0 });
    await queue.enqueue('t', tasksOf(4));
    void client.subscriber('t').runBatch(async (tasks) => {
      if (tasks.length === 1) return ['second try'];
      await tasks[3]!.success('own');
      return ['first try', new Error('once'), new UnrecoverableError('never'), new Error('ignored')];
    });
    expect(await outcomesIn(queue)).toEqual([
      ['done', 1, 'first try'],
      ['done', 2, 'second try'],
      ['dead', 1, 'never'],
      ['done', 1, 'own'],
    ]);
  });
});

it.each([
  ['throws', () => Promise.reject(new Error('database down')), 'database down'],
  ['returns one Error', () => new Error('database down'), 'database down'],
  ['returns too few outcomes', () => ['one'], 'for each of the 2 tasks'],
])('a batch handler that %s fails all of its tasks', async (_, handler, reason) => {
  const { client, queue } = await startWorld();
  await queue.enqueue('t', tasksOf(2, { maxAttempts: 1 }));
  void client.subscriber('t').runBatch(handler);
  expect(await outcomesIn(queue)).toEqual(Array(2).fill(['dead', 1, expect.stringContaining(reason)]));
});

it.for<[string, unknown, string]>([
  ['an Error', new Error('down'), 'down'],
  ['an Error whose message is not a string', Object.assign(new Error(), { message: 503 }), '503'],
  ['an object with a message', { message: 'plain' }, 'plain'],
  ['an object without a message', { code: 'E_DOWN' }, 'E_DOWN'],
  ['a string', 'down', 'down'],
  ['no reason', undefined, ''],
])('a rejection from Promise.allSettled with %s fails its task', async ([, reason, text], { client, queue }) => {
  await queue.enqueue('t', tasksOf(2, { maxAttempts: 1 }));
  void client.subscriber('t').runBatch(() => Promise.allSettled([Promise.reject(reason), 'sent']));
  expect(await outcomesIn(queue)).toEqual([
    ['dead', 1, expect.stringContaining(text)],
    ['done', 1, { status: 'fulfilled', value: 'sent' }],
  ]);
});

it('a rejected entry with further fields is a result, unless its reason is an error', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(3, { maxAttempts: 1 }));
  const reasons = ['no credit', { message: 'plain' }, Object.assign(new Error(), { message: 503 })];
  const entries = reasons.map((reason) => ({ status: 'rejected', reason, order: 17 }));
  void client.subscriber('t').runBatch(() => entries as never);
  expect(await outcomesIn(queue)).toEqual([
    ['done', 1, entries[0]],
    ['dead', 1, expect.stringContaining('plain')],
    ['dead', 1, expect.stringContaining('503')],
  ]);
});

it('`success` stores a result that looks like a rejected entry', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(1, { maxAttempts: 1 }));
  const verdict = { status: 'rejected', reason: 'no credit' };
  void client.subscriber('t').runBatch((tasks) => tasks.map((task) => task.success(verdict)));
  expect(await outcomesIn(queue)).toEqual([['done', 1, verdict]]);
});

it('a returned Error fails its task outside of a batch too', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(1, { maxAttempts: 1 }));
  void client.subscriber('t').run(() => new Error('down'));
  expect(await outcomesIn(queue)).toEqual([['dead', 1, 'down']]);
});

it('a cancel aborts only its own task of a batch', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(2));
  void client.subscriber('t').runBatch(async ([first, second]) => {
    await Promise.all([once(first!.signal, 'abort'), queue.cancel('t', first!.id)]);
    return ['too late', second!.signal.aborted];
  });
  expect(await outcomesIn(queue)).toEqual([
    ['cancelled', 1, null],
    ['done', 1, false],
  ]);
});

it('a save of progress that finds its task cancelled fails no other task', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(2, { maxAttempts: 1 }));
  // The lease watcher learns nothing, so the save is the first to know.
  vi.spyOn(queue, 'watchLeases').mockReturnValue(new Promise(() => {}));
  void client.subscriber('t').runBatch(async (tasks) => {
    if (tasks.length < 2) return;
    await queue.cancel('t', tasks[0]!.id);
    await tasks[0]!.saveProgress(1);
  });
  expect((await outcomesIn(queue)).map(([state]) => state)).toEqual(['cancelled', 'done']);
});

it('a drain does not wait for a batch to fill', async ({ client, queue }) => {
  void client.subscriber('t').runBatch(() => {}, { waitMs: 60_000 });
  await queue.enqueue('t', tasksOf(2));
  await eventually(() => queue.status().leased === 2);
  await client.drain();
  expect(queue.status()).toMatchObject({ succeeded: 2 });
});

it('a batch handler that settles one task and hangs on the next is reported', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(2));
  const subscriber = client.subscriber('t', { maxRunMs: 200 });
  const handle = async ([first]: readonly Task[]) => {
    await first!.success();
    await new Promise(() => {});
  };
  void subscriber.runBatch(handle, { size: 2 });
  await eventually(() => subscriber.health().hung > 0);
});

it('a task fails if the queue refuses a settlement that its handler did not await', async ({ client, queue }) => {
  await queue.enqueue('t', { payload: 0, maxAttempts: 1 });
  void client.subscriber('t').runBatch((tasks) => void tasks[0]!.snooze('400d'), { size: 1 });
  expect(await outcomesIn(queue)).toEqual([['dead', 1, expect.stringContaining('delayMs')]]);
});

it.for([
  [undefined, 'dead'],
  ['instead', 'done'],
])(
  'after a refused result, a handler that returns %s leaves its task %s',
  async ([result, state], { client, queue }) => {
    const { id } = await queue.enqueue('t', { payload: 0, maxAttempts: 1 });
    void client.subscriber('t').run((task) => task.success({ n: 1n }).catch(() => result));
    expect(await queue.task('t', id!, { waitMs: 10_000 })).toMatchObject({ state });
  },
);

it.each([
  ['too long', 1e15],
  ['missing', undefined as never],
])('a task fails if its handler returns after a snooze whose delay is %s', async (_, ms) => {
  const { client, queue } = await startWorld();
  await queue.enqueue('t', { payload: 0, maxAttempts: 1 });
  void client.subscriber('t').run((task) => task.snooze(ms).catch(() => {}));
  expect(await outcomesIn(queue)).toEqual([['dead', 1, expect.stringContaining('delayMs')]]);
});

it('a task with a time-out does not spend it waiting for its batch to fill', async ({ client, queue }) => {
  await queue.enqueue('t', [{ payload: 0 }, { payload: 1, maxRunMs: 3_000, maxAttempts: 1 }]);
  void client.subscriber('t').runBatch(() => {}, { waitMs: 60_000 });
  await queue.drained('t');
  expect(queue.status()).toMatchObject({ delivered: 2, succeeded: 2 });
});

it('a batch handler that returns an unusable value does not run again', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(2));
  void client.subscriber('t').runBatch(() => ({ rowCount: 2 }) as never);
  expect(await outcomesIn(queue)).toEqual(Array(2).fill(['dead', 1, expect.stringContaining('had finished')]));
});

it.each([
  ['has a time-out', { maxRunMs: 60_000 }, 10],
  ['has its last attempt', { maxAttempts: 1 }, 10],
  ['exceeds the prefetch', {}, 0],
])('a task that comes too late for its batch goes back if it %s', async (_, options, prefetch) => {
  // The longer poll stands for a call that the network has delayed.
  const { client, queue } = await startTapped((inner) => ({
    lease: (request) => inner.lease({ ...request, waitMs: 20_000 }),
  }));
  await queue.enqueue('t', { payload: 0 });
  const subscriber = client.subscriber('t', { prefetch });
  void subscriber.runBatch(() => new Promise(() => {}), { waitMs: 200 });
  await eventually(() => subscriber.health().running === 1 && queue.status().waiting === 1);
  const [late] = await queue.enqueue('t', [{ payload: 1, ...options }]);
  await eventually(async () => (await queue.task('t', late!.id!)).attempts[0]?.outcome === 'released');
});

it('the poll that fills a batch ends when the batch starts', async ({ client, queue }) => {
  const lease = vi.spyOn(queue, 'lease');
  await queue.enqueue('t', { payload: 0 });
  void client.subscriber('t').runBatch(() => new Promise(() => {}), { waitMs: 200 });
  await eventually(() => client.health().running === 1);
  expect(lease.mock.calls.map(([request]) => request!.waitMs!).filter((ms) => ms > 200)).toEqual([20_000]);
  await eventually(() => queue.status().waiting === 0);
});

it('a batch takes the task that is on its way when its wait ends', async () => {
  const { client, queue } = await startTapped((inner) => ({
    lease: async (request) => (await Promise.all([inner.lease({ ...request, max: 1 }), setTimeout(250)]))[0],
  }));
  await queue.enqueue('t', tasksOf(2));
  const sizes: number[] = [];
  void client.subscriber('t', { prefetch: 0 }).runBatch(({ length }) => void sizes.push(length), { waitMs: 200 });
  await queue.drained('t');
  expect(sizes).toEqual([2]);
});

it('awaits the promises that a batch handler returns for its tasks', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(2, { maxAttempts: 1 }));
  void client
    .subscriber('t')
    .runBatch((tasks) => tasks.map(async (_, index) => (index === 0 ? Promise.reject('down') : 'sent')), { size: 2 });
  expect(await outcomesIn(queue)).toEqual([
    ['dead', 1, 'down'],
    ['done', 1, 'sent'],
  ]);
});

it('a slow promise does not hold back the finished tasks of its batch', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(3));
  void client.subscriber('t').runBatch(([slow]) => [once(slow!.signal, 'abort'), Promise.resolve(1), 2], { size: 3 });
  await eventually(() => queue.status().succeeded === 2);
  await client.drain({ timeoutMs: 0 });
  expect((await queue.topic('t')).counts).toMatchObject({ ready: 1, leased: 0 });
});

it('the signal of a finished promise does not abort with the rest of its batch', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(2));
  const signals: AbortSignal[] = [];
  void client.subscriber('t').runBatch((tasks) => {
    signals.push(...tasks.map(({ signal }) => signal));
    return [once(signals[0]!, 'abort'), 'sent'];
  });
  await eventually(() => queue.status().succeeded === 1);
  await client.drain({ timeoutMs: 0 });
  expect(signals.map(({ aborted }) => aborted)).toEqual([true, false]);
});
