/** Tests the quotas on a topic's waiting tasks, and the size limit of an embedded store. */
import { describe, expect } from 'vitest';
import type { EnqueueResult, Queue, TaskInput } from '../../src/api/queue.ts';
import { ackAll, tasksOf, testQueue, withPayloads } from '../support/queue.ts';
import { tempFile } from '../support/temp.ts';
import { test } from './fixtures.ts';

const codes = (results: readonly EnqueueResult[]) => results.map((result) => (result.id === null ? result.code : 'in'));
const outcomesOf = async (queue: Queue, tasks: readonly TaskInput[]) => codes(await queue.enqueue('t', tasks));
/** The size of a task with this payload, as the quota counts it. */
const sizeOf = (payload: string): number => 120 + JSON.stringify(payload).length;

describe('a quota of tasks', () => {
  test('counts ready and delayed tasks, and refuses each excess task separately', async ({ queue }) => {
    await queue.configure('t', { maxWaiting: 3 });
    const first = await queue.enqueue('t', [{ payload: 1 }, { payload: 2, delayMs: 60_000 }]);
    expect(codes(first)).toEqual(['in', 'in']);
    const more = await queue.enqueue('t', tasksOf(3));
    expect(codes(more)).toEqual(['in', 'topic-full', 'topic-full']);
    expect(more[1]).toMatchObject({ detail: '3 tasks are waiting in the topic, and its quota is 3 (maxWaiting)' });
    await expect(queue.enqueue('t', { payload: 9 })).rejects.toMatchObject({ code: 'topic-full' });
    expect(codes(await queue.enqueue('another', tasksOf(5)))).toEqual(Array(5).fill('in'));
    expect(queue.status()).toMatchObject({ enqueued: 8, refused: 3 });
  });

  test('does not count leased tasks, and never refuses a retry', async ({ queue, env }) => {
    await queue.configure('t', { maxWaiting: 2, backoffMs: 1_000, maxBackoffMs: 1_000 });
    await queue.enqueue('t', tasksOf(2));
    const leased = await queue.lease({ max: 2, leaseMs: 5_000 });
    expect(await outcomesOf(queue, tasksOf(3))).toEqual(['in', 'in', 'topic-full']);
    // One task returns by a nack, the other by an expired lease. Then four tasks wait, although the quota is two.
    await queue.settle({ nack: [{ leaseId: leased[0]!.leaseId }] });
    await env.advance(10_000);
    expect((await queue.topic('t')).counts).toMatchObject({ ready: 4, delayed: 0, leased: 0 });
    expect(await outcomesOf(queue, tasksOf(1))).toEqual(['topic-full']);
    await ackAll(queue, await queue.lease({ max: 3 }));
    expect(await outcomesOf(queue, tasksOf(2))).toEqual(['in', 'topic-full']);
  });

  test('holds under concurrent calls', async ({ queue }) => {
    await queue.configure('t', { maxWaiting: 100 });
    const results = await Promise.all(Array.from({ length: 60 }, () => queue.enqueue('t', tasksOf(3))));
    expect(results.flatMap(codes).filter((code) => code === 'in')).toHaveLength(100);
    expect((await queue.topic('t')).counts.ready).toBe(100);
  });

  test('a known message id, or idempotency key, gets its task also where the topic is full', async ({ queue }) => {
    await queue.configure('t', { maxWaiting: 2 });
    const named = await queue.enqueue('t', { payload: 1, messageId: 'a' });
    const keyed = await queue.enqueue('t', [{ payload: 2 }], { idempotencyKey: 'k' });
    expect(await queue.enqueue('t', { payload: 1, messageId: 'a' })).toEqual({
      ...named,
      deduplicated: true,
      settled: false,
    });
    expect(await queue.enqueue('t', [{ payload: 2 }], { idempotencyKey: 'k' })).toEqual([
      { ...keyed[0], deduplicated: true, settled: false },
    ]);
    const mixed = await queue.enqueue('t', [
      { payload: 1, messageId: 'b' },
      { payload: 1, messageId: 'a' },
      { payload: 1, messageId: 'b' },
    ]);
    expect(codes(mixed)).toEqual(['topic-full', 'in', 'topic-full']);
    // A full topic still lets a producer replace an existing task.
    await queue.enqueue('t', { payload: 'new', messageId: 'a', onDuplicate: 'replace' });
    expect((await queue.taskByMessageId('t', 'a')).payload).toBe('new');
    expect((await queue.topic('t')).counts.ready).toBe(2);
  });

  test('may be set, raised and removed at any time', async ({ queue, env }) => {
    const ids = (await queue.enqueue('t', tasksOf(5))).map(({ id }) => id!);
    await queue.configure('t', { maxWaiting: 4 });
    expect(await outcomesOf(queue, tasksOf(1))).toEqual(['topic-full']);
    await queue.cancel('t', ids[4]!);
    await queue.cancel('t', ids[3]!);
    expect(await outcomesOf(queue, tasksOf(2))).toEqual(['in', 'topic-full']);
    await queue.configure('t', { maxWaiting: 6 });
    expect(await outcomesOf(queue, tasksOf(3))).toEqual(['in', 'in', 'topic-full']);
    const purged = queue.purge('t');
    await env.advance(5);
    await purged;
    expect(await outcomesOf(queue, tasksOf(7))).toEqual([...Array(6).fill('in'), 'topic-full']);
    await queue.configure('t', { maxWaiting: null });
    expect(await outcomesOf(queue, tasksOf(9))).toEqual(Array(9).fill('in'));
  });

  test.each([
    ['maxWaiting', 0, '"0" is not an integer from 1 to 1000000000; for example: 1000'],
    ['maxWaiting', 1.5, '"1.5" is not an integer from 1 to 1000000000; for example: 1000'],
    ['maxWaitingBytes', '1g', '"1g" is not an integer from 1 to 9007199254740991; for example: 1000'],
  ])('refuses %s %s', async (name, value, message) => {
    const { queue } = await testQueue();
    await expect(queue.configure('t', { [name]: value } as object)).rejects.toMatchObject({
      code: 'invalid-input',
      issues: [{ path: `/${name}`, message }],
    });
  });

  test('a schedule skips a firing into a full topic, and fires again at its next time', async ({ queue, env }) => {
    await queue.configure('t', { maxWaiting: 1 });
    await queue.enqueue('t', { payload: 'first' });
    await queue.setSchedule('every-minute', { topic: 't', pattern: '* * * * *', payload: 'tick' });
    await env.advance(150_000);
    expect(await queue.schedule('every-minute')).toMatchObject({
      fired: 0,
      refusal: '1 task is waiting in the topic, and its quota is 1 (maxWaiting)',
    });
    // Each firing is tried only once.
    const { refused } = queue.status();
    expect(refused).toBeGreaterThanOrEqual(2);
    expect(refused).toBeLessThanOrEqual(3);
    await ackAll(queue, await queue.lease());
    await env.advance(60_000);
    expect(await queue.schedule('every-minute')).toMatchObject({ fired: 1, refusal: null });
    await ackAll(queue, await queue.lease());
  });
});

test('the count of waiting tasks is exact after a restart', async () => {
  const it = await testQueue({ path: tempFile() });
  await it.queue.configure('t', { maxWaiting: 11_000, maxWaitingBytes: 10_000_000 });
  const ids: string[] = [];
  for (let index = 0; index < 11; index++)
    ids.push(...(await it.queue.enqueue('t', tasksOf(1_000))).map(({ id }) => id!));
  for (const index of [10, 5_000, 10_990]) await it.queue.cancel('t', ids[index]!);
  const queue = await it.restart();
  expect((await queue.topic('t')).counts.ready).toBe(10_997);
  expect(await outcomesOf(queue, tasksOf(4))).toEqual(['in', 'in', 'in', 'topic-full']);
});

describe('a quota of bytes', () => {
  test('counts payloads, ready and delayed, and accepts each task that still fits', async ({ queue, env }) => {
    const large = 'x'.repeat(1_000);
    await queue.configure('t', { maxWaitingBytes: 2 * sizeOf(large) + sizeOf('s') });
    const results = await queue.enqueue('t', [
      { payload: large },
      { payload: large, delayMs: 1_000 },
      { payload: large },
      { payload: 's' },
      { payload: 's' },
    ]);
    expect(codes(results)).toEqual(['in', 'in', 'topic-full', 'in', 'topic-full']);
    await ackAll(queue, await queue.lease({ max: 1 }));
    expect(await outcomesOf(queue, [{ payload: large }, { payload: 's' }])).toEqual(['in', 'topic-full']);
    await env.advance(2_000);
    expect((await queue.topic('t')).counts).toMatchObject({ ready: 3, delayed: 0 });
    expect(await outcomesOf(queue, tasksOf(1))).toEqual(['topic-full']);
    await ackAll(queue, await queue.lease({ max: 3 }));
    expect(await outcomesOf(queue, withPayloads([large, large, 's']))).toEqual(['in', 'in', 'in']);
  });

  test('a task larger than the whole quota gets its own error', async ({ queue }) => {
    await queue.configure('t', { maxWaitingBytes: 500 });
    const [result] = await queue.enqueue('t', [{ payload: 'x'.repeat(500) }]);
    expect(result).toMatchObject({ id: null, code: 'payload-too-large' });
  });

  test.each(['ready', 'delayed'] as const)('is set while tasks are %s', async (state) => {
    const { queue, lease } = await testQueue({ segmentSize: 10 });
    const delay = state === 'delayed' ? { delayMs: 60_000 } : {};
    for (let index = 0; index < 25; index++) await queue.enqueue('t', { payload: 'x'.repeat(index), ...delay });
    if (state === 'ready') await ackAll(queue, await lease({ max: 13 }));
    const waiting = Array.from({ length: 25 }, (_, index) => 'x'.repeat(index)).slice(state === 'ready' ? 13 : 0);
    const bytes = waiting.reduce((sum, payload) => sum + sizeOf(payload), 0);
    await queue.configure('t', { maxWaitingBytes: bytes + sizeOf('y') });
    expect(await outcomesOf(queue, withPayloads(['yy', 'y', '']))).toEqual(['topic-full', 'in', 'topic-full']);
  });
});

describe('a store with a size limit', () => {
  test('refuses new tasks when full, and still serves existing ones', async () => {
    const { queue, env } = await testQueue({ maxBytes: 1024 * 1024 });
    await queue.enqueue('t', { payload: 1, messageId: 'known' });
    const payload = 'x'.repeat(50_000);
    const taken = [];
    for (let result = codes(await queue.enqueue('t', [{ payload }]))[0]; result === 'in';) {
      taken.push(result);
      result = codes(await queue.enqueue('t', [{ payload }]))[0]!;
    }
    expect(taken.length).toBeGreaterThan(10);
    expect(taken.length).toBeLessThan(25);
    expect(codes(await queue.enqueue('other', [{ payload: 1 }]))).toEqual(['store-full']);
    await expect(queue.enqueue('t', { payload: 1 })).rejects.toMatchObject({ code: 'store-full' });
    expect(await queue.enqueue('t', { payload: 1, messageId: 'known' })).toMatchObject({ deduplicated: true });
    // Leases, retries, results and settings still work. Settled tasks are deleted after their retention, which makes
    // room.
    await queue.configure('t', { retentionMs: 300_000 });
    const [back, ...tasks] = await queue.lease({ max: 100 });
    expect(tasks).toHaveLength(taken.length);
    await queue.settle({ nack: [{ leaseId: back!.leaseId, delayMs: 0 }] });
    const answers = await ackAll(queue, [...tasks, ...(await queue.lease())]);
    expect(answers.ack.every(({ ok }) => ok)).toBe(true);
    await env.advance(700_000);
    expect(await outcomesOf(queue, [{ payload }])).toEqual(['in']);
  });

  test('refuses replacements, and the reschedules that would leave an old row behind', async () => {
    const { queue } = await testQueue({ maxBytes: 2 ** 20 });
    const ready = await queue.enqueue('t', { payload: 1, messageId: 'ready' });
    const delayed = await queue.enqueue('t', { payload: 1, messageId: 'delayed', delayMs: 60_000 });
    await queue.enqueue('t', { payload: 'x'.repeat(1_000_000) });
    const replacing = { payload: 2, onDuplicate: 'replace' } as const;
    const outcomes = await outcomesOf(queue, [
      { ...replacing, messageId: 'ready' },
      { ...replacing, messageId: 'ready', priority: 9 },
      { ...replacing, messageId: 'ready', delayMs: 1_000 },
      { ...replacing, messageId: 'delayed', delayMs: 90_000 },
    ]);
    expect(outcomes).toEqual(Array(4).fill('store-full'));
    await expect(queue.reschedule('t', ready.id!, { priority: 9 })).rejects.toMatchObject({ code: 'store-full' });
    expect(await queue.reschedule('t', delayed.id!, { delayMs: 0 })).toMatchObject({ state: 'ready' });
  });

  test('a schedule counts the runs that a full topic has refused as missed', async ({ queue, env }) => {
    await queue.configure('ticks', { maxWaiting: 2 });
    await queue.setSchedule('s', { topic: 'ticks', pattern: '* * * * *', payload: 'tick' });
    await env.advance(300_000);
    expect(await queue.schedule('s')).toMatchObject({ fired: 2, missed: 3, refusal: expect.any(String) });
    expect(queue.status()).toMatchObject({ firings: 2, firingsMissed: 3 });
  });

  test('a schedule catches up on the times at which the store was full', async () => {
    const { queue, env } = await testQueue({ maxBytes: 2 ** 20 });
    await queue.configure('t', { retentionMs: 300_000 });
    await queue.setSchedule('s', { topic: 'ticks', pattern: '* * * * *', payload: 'tick', catchUpMs: 3_600_000 });
    await queue.enqueue('t', { payload: 'x'.repeat(1_000_000) });
    await env.advance(120_000);
    expect(await queue.schedule('s')).toMatchObject({ fired: 0, refusal: expect.stringContaining('is full') });
    await ackAll(queue, await queue.lease());
    await env.advance(480_000);
    expect(await queue.schedule('s')).toMatchObject({ fired: 10, missed: 0, refusal: null });
  });
});
