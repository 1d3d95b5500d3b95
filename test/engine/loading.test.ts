/** After a restart, the cache lacks the message rows. A command on many tasks must load these rows in batches. */

import { expect, test, vi } from 'vitest';
import type { TaskInput } from '../../src/api/queue.ts';
import { KNOBS } from '../../src/core/knobs.ts';
import { State } from '../../src/engine/state/state.ts';
import { type Server, started } from './support/server.ts';

const TASKS = 1_000;

const tasksWith = (more: Partial<TaskInput> = {}): TaskInput[] =>
  Array.from({ length: TASKS }, (_, payload) => ({ payload, messageId: `m${payload}`, ...more }));

async function filled(more?: Partial<TaskInput>) {
  const server = await started();
  await server.queue.enqueue('a', tasksWith(more));
  return server;
}

async function takesFewDecisions(server: Server, work: () => Promise<unknown>): Promise<void> {
  await server.start();
  const decisions = vi.spyOn(State.prototype, 'attempt').mockClear();
  await work();
  expect(decisions.mock.calls.length).toBeLessThan(TASKS / 10);
}

test('settlements and a redrive', async () => {
  const server = await filled();
  const leased = await server.queue.lease({ max: TASKS });
  const nack = leased.map(({ leaseId }) => ({ leaseId, dead: true }));
  await takesFewDecisions(server, () => server.queue.settle({ nack }));
  await takesFewDecisions(server, () => server.queue.redrive('a', { ids: leased.slice(500).map(({ id }) => id) }));
  await takesFewDecisions(server, () => server.queue.redrive('a'));
  expect(server.queue.status()).toMatchObject({ deadLettered: 0, dead: 0, ready: TASKS });
});

test('calls that each name a thousand unknown topics take turns to load them', async () => {
  const server = await started();
  server.store.holdRanges();
  const reads = vi.spyOn(server.store, 'readRange');
  for (let call = 0; call < 20; call++)
    void server.queue.enqueueMany(Array.from({ length: TASKS }, (_, n) => ({ topic: `t/${call}/${n}`, payload: n })));
  await server.pass(100);
  expect(reads.mock.calls.length).toBeGreaterThanOrEqual(TASKS);
  expect(reads.mock.calls.length).toBeLessThanOrEqual(5 * TASKS);
});

test('replacements', async () => {
  const server = await filled();
  await takesFewDecisions(server, () => server.queue.enqueue('a', tasksWith({ onDuplicate: 'replace' })));
});

test.each([
  [{ delayMs: 1_000 }, TASKS],
  [{ ttlMs: 1_000 }, 0],
])('tasks with %j', async (more, ready) => {
  const server = await filled(more);
  await takesFewDecisions(server, async () => {
    await server.pass(2_000);
    await vi.waitFor(async () => {
      await server.pass(100);
      expect(server.queue.status()).toMatchObject({ delayed: 0, ready });
    });
  });
});

test.each([0, 1_000])('a lease beside a purge finds the task behind it, with waitMs %i', async (waitMs) => {
  const server = await filled();
  await takesFewDecisions(server, async () => {
    const { queue } = server;
    const calls = [queue.purge('a'), queue.enqueue('a', { payload: 'new' }), queue.lease({ waitMs })];
    expect((await Promise.all(calls))[2]).toMatchObject([{ payload: 'new' }]);
  });
});

test('a lease beside a purge goes on to another topic, long before the purge is over', async () => {
  const { queue } = await filled();
  await queue.enqueue('b', { payload: 'other' });
  void queue.purge('a');
  expect(await queue.lease()).toMatchObject([{ payload: 'other' }]);
  // Unlike counts, cursors include the purged tasks whose rows are not cancelled yet.
  expect((await queue.cursors('a')).priorities[0]!.ready).toBeGreaterThan(0);
});

test('a waiting lease ends purged tasks in steps, and fails if the commit is refused', async () => {
  const { server, queue, store } = await filled();
  await queue.pause('a');
  const leased = queue.lease({ waitMs: 1_000 });
  await server.settle();
  const commit = vi.spyOn(store, 'commit');
  store.failCommit(1);
  void Promise.allSettled([queue.purge('a'), queue.resume('a')]);
  await expect(leased).rejects.toMatchObject({ code: 'store-unavailable' });
  expect(commit.mock.calls[0]![0].filter(({ table }) => table === 'task')).toHaveLength(KNOBS.stepRows);
});

test('a lease that loads rows does not begin to wait after a stop', async () => {
  const server = await filled();
  const queue = await server.start();
  await queue.topic('a');
  server.store.holdRanges();
  const leased = queue.lease({ waitMs: 60_000 });
  await queue.pause('a');
  const stopped = queue.stop();
  await server.settle();
  server.store.answerRange();
  await expect(leased).rejects.toMatchObject({ code: 'shutting-down' });
  await stopped;
});

test('the promoter reads each delayed task once', async () => {
  const server = await filled({ delayMs: 1_000 });
  await server.start();
  const reads = vi.spyOn(server.store, 'read');
  await server.pass(2_000);
  expect(server.queue.status().ready).toBe(TASKS);
  expect(reads.mock.calls.filter(([table]) => table === 'delayed')).toEqual([]);
});
