/** Tests how leases are divided: among topics by weight, and among tiers by share. */
import { describe, expect } from 'vitest';
import type { LeasedTask, LeaseRequest, Queue } from '../../src/api/queue.ts';
import { ackAll, tasksOf, testQueue } from '../support/queue.ts';
import { test } from './fixtures.ts';

async function drawn(queue: Queue, leases: number, max = 1): Promise<readonly LeasedTask[]> {
  const tasks: LeasedTask[] = [];
  for (let index = 0; index < leases; index++) {
    const some = await queue.lease({ max });
    tasks.push(...some);
    await ackAll(queue, some);
  }
  return tasks;
}

function countsOf<K>(tasks: readonly LeasedTask[], key: (task: LeasedTask) => K): ReadonlyMap<K, number> {
  const counts = new Map<K, number>();
  for (const task of tasks) counts.set(key(task), (counts.get(key(task)) ?? 0) + 1);
  return counts;
}

describe('weight', () => {
  test.each([
    ['one at a time', 1, {}],
    ['many at once', 12, {}],
    ['one at a time, where limits count', 1, { maxInFlight: 50 }],
  ])('gives a topic as many turns in a round: %s', async (_, max, limits) => {
    const { queue } = await testQueue();
    const weights = { a: 1, b: 3, c: 2 };
    for (const [topic, weight] of Object.entries(weights)) {
      await queue.configure(topic, { weight, ...limits });
      await queue.enqueue(topic, tasksOf(100));
    }
    const counts = countsOf(await drawn(queue, 60 / max, max), ({ topic }) => topic);
    expect(Object.fromEntries(counts)).toEqual({ a: 10, b: 30, c: 20 });
  });

  test.for([
    [[1, 1], 3],
    [[1, 2], 5],
    [[1, 3], 7],
    [[1, 3], 10],
    [[5, 2, 1], 3],
    [[1, 1, 1, 1, 1, 1], 10],
    [[1, 1, 1], 20],
  ] as const)('holds if a round does not divide the lease: %j', async ([weights, max], { queue }) => {
    const round = weights.reduce((sum: number, weight) => sum + weight, 0);
    for (const [index, weight] of weights.entries()) {
      await queue.configure(`t${index}`, { weight });
      await queue.enqueue(`t${index}`, tasksOf(300));
    }
    const counts = countsOf(await drawn(queue, 4 * round, max), ({ topic }) => topic);
    expect([...counts.values()]).toEqual(weights.map((weight) => 4 * max * weight));
  });

  test('holds for leases of one priority, beside tasks of another', async ({ queue }) => {
    for (const [topic, weight] of Object.entries({ a: 3, b: 3, c: 1 })) {
      await queue.configure(topic, { weight });
      for (const priority of [0, 9]) await queue.enqueue(topic, tasksOf(100, { priority }));
    }
    const tasks: LeasedTask[] = [];
    for (let call = 0; call < 14; call++) tasks.push(...(await queue.lease({ max: 5, priorities: [9] })));
    expect([...countsOf(tasks, ({ topic }) => topic).values()]).toEqual([30, 30, 10]);
  });

  test('of an empty topic delays no other topic', async ({ queue }) => {
    await queue.configure('heavy', { weight: 1_000 });
    await queue.enqueue('heavy', tasksOf(2));
    await queue.enqueue('light', tasksOf(2));
    expect((await drawn(queue, 4)).map(({ topic }) => topic)).toEqual(['heavy', 'heavy', 'light', 'light']);
  });

  test('a named lease counts as a turn, too', async ({ queue }) => {
    await queue.enqueue('a', tasksOf(3));
    await queue.enqueue('b', tasksOf(3));
    await queue.lease({ topics: ['a'] });
    expect((await queue.lease())[0]!.topic).toBe('b');
  });
});

describe('tierShare', () => {
  test('lets no tier starve', async ({ queue }) => {
    await queue.configure('t', { tierShare: 20 });
    for (const priority of [9, 5, 0]) await queue.enqueue('t', tasksOf(200, { priority }));
    const counts = countsOf(await drawn(queue, 100), ({ priority }) => priority);
    expect(counts.get(9)).toBe(80);
    expect(counts.get(5)! + counts.get(0)!).toBe(20);
    expect(Math.abs(counts.get(5)! - counts.get(0)!)).toBeLessThanOrEqual(1);
  });

  test.for([10, 50])('of %d percent holds beside a worker for urgent tasks', async (tierShare, { queue }) => {
    await queue.configure('t', { tierShare });
    for (const priority of [9, 0]) await queue.enqueue('t', tasksOf(200, { priority }));
    let low = 0;
    for (let pair = 0; pair < 100; pair++) {
      low += Number((await queue.lease())[0]!.priority === 0);
      await queue.lease({ priorities: [9] });
    }
    expect(Math.abs(low - tierShare)).toBeLessThanOrEqual(2);
  });

  test('is off by default', async ({ queue }) => {
    for (const priority of [9, 0]) await queue.enqueue('t', tasksOf(50, { priority }));
    expect(new Set((await drawn(queue, 50)).map(({ priority }) => priority))).toEqual(new Set([9]));
  });

  test('keeps to the tiers that a lease asks for', async ({ queue }) => {
    await queue.configure('t', { tierShare: 50 });
    for (const priority of [9, 5, 0]) await queue.enqueue('t', tasksOf(20, { priority }));
    for (let index = 0; index < 10; index++) {
      const [task] = await queue.lease({ priorities: [9, 5] });
      expect([9, 5]).toContain(task!.priority);
    }
  });
});

test('workers take turns at a limited topic, also if only one of them names it', async ({ queue, env }) => {
  await queue.configure('m/t', { minIntervalMs: 1_000 });
  for (const priority of [9, 0]) await queue.enqueue('m/t', tasksOf(30, { priority }));
  const tasks: LeasedTask[] = [];
  const work = async (request: LeaseRequest): Promise<void> => {
    while (tasks.length < 20) tasks.push(...(await queue.lease({ waitMs: 5_000, ...request })));
  };
  const working = [work({ topics: ['m/*'] }), work({ topics: ['m/t'], priorities: [0] })];
  for (let second = 0; second < 30; second++) await env.advance(1_000);
  await Promise.all(working);
  expect(countsOf(tasks, ({ priority }) => priority).get(9)).toBeGreaterThanOrEqual(9);
});

describe('buckets', () => {
  test('serve the tasks from before the setting first', async ({ queue }) => {
    await queue.enqueue('t', { payload: 'old' });
    await queue.configure('t', { buckets: 4 });
    await queue.enqueue('t', tasksOf(8));
    expect(await queue.lease()).toMatchObject([{ payload: 'old' }]);
  });

  test('take turns in a lease by priority too', async ({ queue }) => {
    await queue.configure('t', { buckets: 4 });
    await queue.enqueue('t', tasksOf(40));
    for (const payload of [0, 1, 2, 3, 4])
      expect(await queue.lease({ order: 'priority' })).toMatchObject([{ payload }]);
  });
});
