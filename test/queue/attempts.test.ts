/** How attempts end, what counts as one, and what the queue keeps of them. */
import { describe, expect } from 'vitest';
import type { LeasedTask, Queue } from '../../src/api/queue.ts';
import { ATTEMPT_ERROR } from '../../src/core/bounds.ts';
import { leasesOf, testQueue } from '../support/queue.ts';
import { tempDir } from '../support/temp.ts';
import { test } from './fixtures.ts';

const HOUR_MS = 3_600_000;

const leaseOne = async (queue: Queue): Promise<LeasedTask> => (await queue.lease({ leaseMs: 30_000 }))[0]!;
const watch = (queue: Queue, tasks: readonly LeasedTask[]) =>
  queue.watchLeases({ leaseIds: tasks.map(({ leaseId }) => leaseId), waitMs: 60_000 });

describe.each([
  ['with attempts left', 5],
  ['at the last attempt', 1],
])('a watch and an extension tell why a lease has ended, %s', (_, maxAttempts) => {
  type End = (queue: Queue, task: LeasedTask, advance: (ms: number) => Promise<void>) => Promise<unknown>;
  test.each<[string, End, object]>([
    ['cancelled', (queue, { id }) => queue.cancel('t', id, { reason: 'spam' }), {}],
    ['purged', (queue) => queue.purge('t'), {}],
    ['aborted', (queue, { id }) => queue.endAttempt('t', id), {}],
    ['timed-out', (_queue, _task, advance) => advance(5_600), { maxRunMs: 5_000 }],
    ['lease-lost', (_queue, _task, advance) => advance(30_100), { maxRunMs: 50_000 }],
  ])('%s', async (cause, end, limit) => {
    const { queue, env } = await testQueue();
    await queue.enqueue('other', { payload: 0 });
    const other = (await queue.lease({ leaseMs: HOUR_MS }))[0]!;
    await queue.enqueue('t', { payload: 1, maxAttempts, ...limit });
    const task = await leaseOne(queue);
    const { leaseId } = task;
    const watching = watch(queue, [other, task]);
    await env.advance(0);
    await end(queue, task, env.advance);
    expect(await watching).toEqual({ ended: [{ leaseId, cause, detail: expect.any(String) }] });
    expect(await queue.settle({ extend: [{ leaseId, leaseMs: 1_000 }], ack: [{ leaseId }] })).toMatchObject({
      extend: [{ code: 'lease-lost', cause }],
      ack: [{ code: 'lease-lost' }],
    });
  });
});

test('a watch of live leases ends with its wait, and a forged lease has ended at once', async ({ queue, env }) => {
  await queue.enqueue('t', { payload: 1 });
  const { leaseId } = await leaseOne(queue);
  const watching = queue.watchLeases({ leaseIds: [leaseId], waitMs: 1_000 });
  await env.advance(1_000);
  expect(await watching).toEqual({ ended: [] });
  const leaseIds = ['x', leaseId.replace(/t$/, 'nowhere')];
  expect((await queue.watchLeases({ leaseIds, waitMs: 1_000 })).ended).toHaveLength(2);
  await expect(queue.watchLeases({ leaseIds: [] })).rejects.toMatchObject({ code: 'invalid-input' });
});

test("a task's time-out overrides the topic's, and the retry waits for its back-off", async ({ queue, env }) => {
  await queue.configure('t', { maxRunMs: 1_000, backoffMs: 60_000 });
  const { id } = await queue.enqueue('t', { payload: 1, maxRunMs: 9_000 });
  expect(await leaseOne(queue)).toMatchObject({ maxRunMs: 9_000, leaseUntil: env.now() + 9_000 });
  await env.advance(9_600);
  expect(await queue.task('t', id!)).toMatchObject({
    state: 'delayed',
    maxRunMs: 9_000,
    attempts: [{ outcome: 'timed-out', reason: 'timed out after 9000 ms, without a report of its worker' }],
  });
});

test('an extension tells the time-out that the topic got meanwhile', async ({ queue }) => {
  await queue.enqueue('t', { payload: 1 });
  const { leaseId } = await leaseOne(queue);
  await queue.configure('t', { maxRunMs: 8_000 });
  expect((await queue.settle({ extend: [{ leaseId, leaseMs: 30_000 }] })).extend).toMatchObject([{ maxRunMs: 8_000 }]);
});

test('an operator ends only a running attempt', async ({ queue }) => {
  await queue.enqueue('t', { payload: 1 });
  const { id } = await leaseOne(queue);
  expect(await queue.endAttempt('t', id, { reason: 'it hangs' })).toMatchObject({
    state: 'delayed',
    attempts: [{ outcome: 'aborted', reason: 'it hangs' }],
  });
  await expect(queue.endAttempt('t', id)).rejects.toMatchObject({ code: 'task-not-leased' });
});

test('a change with a precondition spares a task that has moved on', async ({ queue, env }) => {
  await queue.enqueue('t', { payload: 1 });
  const { id, leaseId } = await leaseOne(queue);
  const runningSince = async () => (await queue.task('t', id)).attempts.at(-1)!.leasedAt;
  const ifLeasedAt = await runningSince();
  const expectRefused = (change: Promise<unknown>, code = 'task-changed') =>
    expect(change).rejects.toMatchObject({ code });
  await queue.settle({ release: [{ leaseId }] });
  await expectRefused(queue.cancel('t', id, { ifLeasedAt }));
  await expectRefused(queue.reschedule('t', id, { priority: 9, ifState: 'delayed' }));
  await expectRefused(queue.cancel('t', id, { ifState: 'waiting' as never }), 'invalid-input');
  expect(await queue.reschedule('t', id, { priority: 9, ifState: 'ready' })).toMatchObject({ priority: 9 });
  await env.advance(1);
  // A release uses no attempt, so only the time tells the two leases apart.
  expect(await leaseOne(queue)).toMatchObject({ attempt: 1 });
  await expectRefused(queue.cancel('t', id, { ifState: 'ready' }));
  await expectRefused(queue.endAttempt('t', id, { ifLeasedAt }));
  expect(await queue.endAttempt('t', id, { ifLeasedAt: await runningSince() })).toMatchObject({ state: 'delayed' });
  expect(await queue.cancel('t', id, { ifState: 'delayed' })).toMatchObject({ state: 'cancelled' });
});

test.each([60_000, 2 * HOUR_MS])('a snooze of %d ms uses no attempt, and survives a restart', async (delayMs) => {
  const world = await testQueue({ path: `${tempDir()}/queue.db` });
  await world.queue.enqueue('t', { payload: 1, maxAttempts: 1 });
  const { leaseId } = await leaseOne(world.queue);
  await world.queue.settle({ release: [{ leaseId, delayMs }] });
  const queue = await world.restart();
  await world.env.advance(delayMs - 100);
  expect(await queue.lease()).toEqual([]);
  await world.env.advance(200);
  expect(await leaseOne(queue)).toMatchObject({ attempt: 1, maxAttempts: 1 });
});

test.each([{}, { maxRunMs: 5_000 }])('a lease counts the attempts that ended without a report: %o', async (limit) => {
  const { queue, env } = await testQueue();
  await queue.configure('t', { backoffMs: 0, ...limit });
  await queue.enqueue('t', { payload: 1 });
  const { leaseId } = await leaseOne(queue);
  await env.advance(5_400);
  await queue.settle({ nack: [{ leaseId, timedOut: true }] });
  for (const lapses of [undefined, 1]) {
    expect((await leaseOne(queue)).lapses).toBe(lapses);
    await env.advance(31_000);
  }
  expect(await queue.lease({ ahead: 1 })).toEqual([]);
  await queue.settle({ release: leasesOf(await queue.lease()) });
  await queue.settle({ nack: leasesOf(await queue.lease()) });
  expect(await leaseOne(queue)).toMatchObject({ attempt: 5, lapses: 2 });
});

test('the default attempts outlast an hour of crashes, but a first lapse has no back-off', async () => {
  const { queue, env } = await testQueue();
  await queue.configure('slow', { backoffMs: HOUR_MS });
  await queue.enqueue('slow', { payload: 1 });
  await leaseOne(queue);
  await env.advance(31_000);
  await queue.settle({ ack: leasesOf([await leaseOne(queue)]) });

  await queue.enqueue('t', { payload: 1 });
  for (const end = env.now() + HOUR_MS; env.now() < end; await env.advance(31_000)) await leaseOne(queue);
  expect((await queue.topic('t')).counts.dead).toBe(0);
});

test('each attempt keeps its error, within bounds', async ({ queue }) => {
  const { id } = await queue.enqueue('t', { payload: 1, maxAttempts: 2 });
  const cause = { name: 'Error', code: 'ECONNREFUSED', message: 'refused' };
  const long = { name: 'TypeError', stack: 'x'.repeat(9_000), causes: Array(9).fill(cause) };
  const { leaseId } = await leaseOne(queue);
  const { nack } = await queue.settle({ nack: [{ leaseId, error: { name: 7 } as never }] });
  expect(nack).toMatchObject([{ code: 'invalid-input', detail: expect.stringContaining('/error/name') }]);
  await queue.settle({ nack: [{ leaseId, reason: 'fetch failed', error: long, delayMs: 0 }] });
  await queue.settle({ nack: [{ leaseId: (await leaseOne(queue)).leaseId, reason: 'slow', timedOut: true }] });
  expect(await queue.task('t', id!)).toMatchObject({
    state: 'dead',
    attempts: [
      { error: { name: 'TypeError', stack: 'x'.repeat(ATTEMPT_ERROR.stack), causes: Array(4).fill(cause) } },
      { outcome: 'timed-out', error: null },
    ],
  });
});
