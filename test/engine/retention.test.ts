/** Settled tasks stay in the store for their whole retention, whatever happens to the timers and the commits. */
import { expect } from 'vitest';
import { messageIdKey } from '../../src/core/message-keys.ts';
import type { CheckpointRow, TaskRow } from '../../src/storage/tables.ts';
import { ackAll, leasesOf } from '../support/queue.ts';
import { test } from './support/fixtures.ts';
import { NO_ROOM } from './support/parking.ts';
import { Server, started } from './support/server.ts';

const RETENTION_MS = 320_000;
const WINDOW_MS = RETENTION_MS / 16;

/** Starts a server, leases two tasks, and acks the first. */
async function start() {
  const server = new Server();
  let lagMs = 0;
  const { environment } = server.clock;
  const { now } = environment;
  environment.now = () => now() + lagMs;
  const queue = await server.start();
  await queue.configure('a', { retentionMs: RETENTION_MS });
  await queue.enqueue('a', [{ payload: 1 }, { payload: 2 }]);
  const [first, second] = await queue.lease({ max: 2, leaseMs: 10 * RETENTION_MS });
  await queue.settle({ ack: [{ leaseId: first!.leaseId }] });
  return {
    server,
    ackSecond: () => queue.settle({ ack: [{ leaseId: second!.leaseId }] }),
    /** Moves the clock without firing the timers. */
    stall: (ms: number) => (lagMs += ms),
    storedIds: async () =>
      (await server.store.readRange('task', { topic: 'a', tier: 5, id: 0 }, 10)).map(({ id }) => id),
  };
}

async function startWithSegmentsOf10(): Promise<Server> {
  const server = Object.assign(new Server(), { segmentSize: 10 });
  await (await server.start()).configure('a', { retentionMs: RETENTION_MS });
  return server;
}

test('a task that is settled while the timers are late is kept for the whole retention', async () => {
  const { server, ackSecond, stall, storedIds } = await start();
  stall(RETENTION_MS / 2);
  await ackSecond();
  await server.pass(RETENTION_MS - 1);
  expect(await storedIds()).toContain(1);
  await server.pass(WINDOW_MS);
  expect(await storedIds()).toEqual([]);
});

test('a task whose ack the store has refused is not deleted', async () => {
  const { server, ackSecond, storedIds } = await start();
  server.store.failCommit(1);
  await expect(ackSecond()).rejects.toMatchObject({ code: 'store-unavailable' });
  await server.pass(RETENTION_MS + 2 * WINDOW_MS);
  expect(await storedIds()).toEqual([1]);
});

test('Q5: restarts neither delay nor hasten the deletion of settled tasks behind open ones', async ({ server }) => {
  const { segmentSize } = server.store;
  await server.queue.configure('a', { retentionMs: RETENTION_MS });
  const isStored = async (id: number) =>
    (await server.store.readRange('task', { topic: 'a', tier: 5, id }, 1))[0]?.id === id;
  // Each round fills two segments. The first keeps an open task, and the second is fully settled.
  const settledIdOf = (round: number): number => (2 * round + 1) * segmentSize;
  for (let round = 0; round < 5; round++) {
    for (let sent = 0; sent < 2 * segmentSize; sent += 1_000) {
      await server.queue.enqueue('a', Array(1_000).fill({ payload: 1 }));
      const tasks = await server.queue.lease({ max: 1_000, leaseMs: 10 * RETENTION_MS });
      await server.queue.settle({ ack: tasks.slice(sent === 0 ? 1 : 0).map(({ leaseId }) => ({ leaseId })) });
    }
    await server.restart();
    await server.pass(0.4 * RETENTION_MS);
  }
  const rounds = [0, 1, 2, 3, 4];
  expect(await Promise.all(rounds.map((round) => isStored(settledIdOf(round))))).toEqual([
    false,
    false,
    false,
    true,
    true,
  ]);
  expect(await Promise.all(rounds.map((round) => isStored(2 * round * segmentSize)))).not.toContain(false);
});

test('Q5: restarts do not keep settled tasks between many open ones, which end one by one', async () => {
  const server = await startWithSegmentsOf10();
  await server.queue.enqueue('a', Array(1_000).fill({ payload: 1 }));
  const tasks = leasesOf(await server.queue.lease({ max: 1_000, leaseMs: 10 * RETENTION_MS }));
  // Each second segment keeps one open task.
  const [open, done] = [tasks.filter((_, id) => id % 20 === 0), tasks.filter((_, id) => id % 20 !== 0)];
  await server.queue.settle({ ack: done });
  for (const segment of [2, 4, 6, 8]) {
    await server.pass(0.3 * RETENTION_MS);
    await server.queue.settle({ ack: [open[segment / 2]!] });
    await server.restart();
  }
  const storedSegments = async () =>
    new Set((await server.store.scan('task', null, 1_000)).map(({ id }) => Math.floor(id / 10)));
  // The last segment stays too, as a proof of where the log ends.
  expect(await storedSegments()).toEqual(new Set([...open.map((_, index) => 2 * index), 99]));
  await server.pass(0.5 * RETENTION_MS);
  expect([...(await storedSegments())].slice(0, 4)).toEqual([0, 6, 8, 10]);
});

test('Q5: cancelled tasks behind an open one are deleted, although no worker leases again', async () => {
  const server = await startWithSegmentsOf10();
  const tasks = await server.queue.enqueue('a', Array(101).fill({ payload: 1 }));
  await server.queue.lease({ leaseMs: 10 * RETENTION_MS });
  await server.restart();
  for (const { id } of tasks.slice(1, -1).reverse()) await server.queue.cancel('a', id!);
  await server.pass(3 * RETENTION_MS);
  expect(await server.store.scan('task', null, 1_000)).toHaveLength(11);
});

test('a hundred million settled tasks behind one open task are deleted in bounded memory', async ({ server }) => {
  await server.queue.enqueue('a', { payload: 'open' });
  const [task] = await server.queue.lease({ leaseMs: 43_200_000 });
  await server.queue.stop();
  const before = server.tables.find('checkpoint', { topic: 'a', tier: 5 }) as CheckpointRow;
  const columns = { nextId: 1e8, scanCursor: 1e8, openRanges: '[0,1,100000000]', trimMarks: `[${server.clock.now},0]` };
  const first = server.tables.find('task', { topic: 'a', tier: 5, id: 0 }) as TaskRow;
  server.tables.apply([
    { table: 'checkpoint', before, after: { ...before, ...columns } },
    { table: 'task', before: null, after: { ...first, id: 1e8 - 1, status: 'done' } },
  ]);
  const queue = await server.start();
  await server.pass(2 * 3_600_000);
  expect((await queue.cursors('a')).priorities).toMatchObject([{ completionCursor: 0, segments: 2 }]);
  await queue.settle({ ack: [{ leaseId: task!.leaseId }] });
  expect((await queue.cursors('a')).priorities).toMatchObject([{ completionCursor: 1e8 }]);
});

test.each([false, true])('a shortened retention counts from each settlement (restart: %s)', async (restarts) => {
  const server = await started();
  await server.queue.configure('a', { retentionMs: 1_000 * RETENTION_MS });
  for (const pauseMs of [10 * RETENTION_MS, 0]) {
    await server.queue.enqueue('a', { payload: 1 });
    await ackAll(server.queue, await server.queue.lease());
    await server.pass(pauseMs);
  }
  await server.queue.configure('a', { retentionMs: RETENTION_MS });
  if (restarts) await server.restart();
  await server.pass(RETENTION_MS - 1);
  expect((await server.store.scan('task', null, 10)).map(({ id }) => id)).toContain(1);
  await server.pass(WINDOW_MS + 1);
  expect(await server.store.scan('task', null, 10)).toEqual([]);
});

test.each([{}, NO_ROOM])('tasks that end out of order are deleted, although no worker leases (%j)', async (memory) => {
  const server = await started(memory);
  await server.queue.configure('a', { retentionMs: RETENTION_MS });
  const early = Array(700).fill({ payload: 1, ttlMs: 10_000 });
  await server.queue.enqueue('a', [{ payload: 1, ttlMs: 120_000 }, ...early, { payload: 'stays' }]);
  await server.pass(3 * RETENTION_MS);
  expect(await server.store.scan('task', null, 2)).toMatchObject([{ payload: '"stays"' }]);
});

test('the cache does not serve a deleted task', async ({ server }) => {
  const id = (await server.queue.enqueue('a', { payload: 1 })).id!;
  await server.queue.cancel('a', id);
  await server.queue.task('a', id);
  await server.queue.configure('a', { retentionMs: RETENTION_MS });
  await server.pass(2 * RETENTION_MS);
  await expect(server.queue.task('a', id)).rejects.toMatchObject({ code: 'task-not-found' });
});

test('the message id of a cancelled debounced task stays while the earlier task runs', async ({ queue, store }) => {
  const debounce = () => queue.enqueue('a', { payload: 1, messageId: 'm', onDuplicate: 'debounce' });
  const keepUntil = async () => (await store.read('message', [{ topic: 'a', key: messageIdKey('m') }]))[0]!.keepUntil;
  await debounce();
  const ack = leasesOf(await queue.lease());
  await queue.cancel('a', (await debounce()).id!);
  expect(await keepUntil()).toBeNull();
  await queue.settle({ ack });
  expect(await keepUntil()).not.toBeNull();
});
