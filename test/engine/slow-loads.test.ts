/** A topic that takes long to load delays no other topic, and a slow read keeps no memory (Q10). */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, vi } from 'vitest';
import { pause } from '../../src/core/runtime.ts';
import type { EngineOptions } from '../../src/engine/engine.ts';
import { openRangesOf } from '../../src/engine/state/open-tasks.ts';
import { type Pin, RowCache } from '../../src/engine/state/row-cache.ts';
import { OPEN_TASK_BYTES } from '../../src/engine/state/topic.ts';
import { StoreDamagedError } from '../../src/storage/store.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { releaseAll } from '../support/queue.ts';
import { test } from './support/fixtures.ts';
import { fill, MINUTE, NO_ROOM, namesOf, restart } from './support/parking.ts';
import { FaultyStore, type Server, started } from './support/server.ts';

const HOUR = 60 * MINUTE;

/** Holds back the reads of a topic's tasks, also after a restart. */
function holdTasksOf(topic: string) {
  const [held, { readRange }] = [Promise.withResolvers<void>(), FaultyStore.prototype];
  vi.spyOn(FaultyStore.prototype, 'readRange').mockImplementation(async function (this: FaultyStore, ...args) {
    const rows = await readRange.apply(this, args);
    if (args[0] === 'task' && args[1].topic === topic) await held.promise;
    return rows;
  });
  return held;
}

/** Starts a server on a store where `evil/slow` has 450 leases and one ready task, and is still loading. */
async function withSlowLoad(options: Partial<EngineOptions>) {
  const server = await started();
  await fill(server.queue, ['evil/slow'], 450);
  await server.queue.lease({ max: 450, leaseMs: HOUR });
  await fill(server.queue, ['evil/slow', 'good/ready']);
  await fill(server.queue, ['good/later'], 1, { delayMs: 5_000 });
  const held = holdTasksOf('evil/slow');
  const starting = restart(server, options);
  await server.settle();
  await server.pass(2_000);
  return { server, queue: await starting, held };
}

test.each([
  ['all', {}],
  ['no', NO_ROOM],
])('a start, timers and leases go on beside a slow load, if %s topics fit', async (_how, options) => {
  const { server, queue, held } = await withSlowLoad(options);
  await server.pass(5_000);
  expect((await queue.topic('good/*')).counts).toMatchObject({ ready: 2, delayed: 0 });
  expect(await queue.lease({ max: 10 })).toHaveLength(2);
  const [own, waiting] = [queue.topic('evil/slow'), queue.lease({ waitMs: MINUTE })];
  await server.pass(5_000);
  held.resolve();
  await server.pass(100);
  expect((await own).counts).toMatchObject({ leased: 450 });
  expect(await waiting).toMatchObject([{ topic: 'evil/slow' }]);
});

test('a call for a slow topic and many others loads those first, and then waits without reserved memory', async () => {
  const { server, queue, held } = await withSlowLoad(NO_ROOM);
  const lease = (call: number) => queue.lease({ topics: ['evil/slow', ...namesOf(`evil/${call}/`, 999)] });
  const calls = [0, 1, 2, 3, 4].map(lease);
  await server.pass(100);
  expect(await queue.lease({ topics: ['good/ready', ...namesOf('good/', 999)] })).toHaveLength(1);
  held.resolve();
  await server.pass(100);
  expect((await Promise.all(calls)).flat()).toHaveLength(1);
});

test('a slow load that fails after the services have skipped it begins again', async () => {
  const { server, queue, held } = await withSlowLoad(NO_ROOM);
  const waiting = queue.lease({ topics: ['evil/*'], waitMs: MINUTE });
  await server.pass(5_000);
  vi.restoreAllMocks();
  held.reject(new Error('no answer'));
  await server.settle();
  await server.pass(5_000);
  expect(await waiting).toMatchObject([{ topic: 'evil/slow' }]);
});

test('the timer reader moves on if a slow load finds a damaged row', async () => {
  const { server, queue, held } = await withSlowLoad(NO_ROOM);
  vi.restoreAllMocks();
  held.reject(new StoreDamagedError('a row is unreadable'));
  await server.settle();
  holdTasksOf('evil/slow');
  await server.pass(10_000);
  expect(queue.status().timerLagMs).toBe(0);
  await expect(queue.topic('evil/slow')).rejects.toThrow();
});

test('a load does not read the expired tasks behind a long lease', async ({ server }) => {
  await fill(server.queue, ['t']);
  await server.queue.lease({ leaseMs: HOUR });
  for (let call = 0; call < 5; call++) await fill(server.queue, ['t'], 1_000, { ttlMs: 1 });
  await server.pass(1_000);
  const [checkpoint] = await server.store.read('checkpoint', [{ topic: 't', tier: 5 }]);
  expect(checkpoint).toMatchObject({ completionCursor: 0, scanCursor: 5_001 });
  expect(openRangesOf(checkpoint!).reduce((ids, { from, to }) => ids + to - from, 0)).toBeLessThan(2_000);
});

async function flood(server: Server): Promise<void> {
  for (const topic of namesOf('flood/', 200)) await fill(server.queue, [topic]);
}

test('eviction goes on during a slow read, which is then repeated', async () => {
  setKnobs({ pinnedBytes: 20_000 });
  const { server, queue } = await started({ ...NO_ROOM, cacheBytes: 0 });
  const { id } = await queue.enqueue('t', { payload: 1, messageId: 'm' });
  const [held, read] = [Promise.withResolvers<void>(), server.store.read.bind(server.store)];
  let isFirst = true;
  vi.spyOn(server.store, 'read').mockImplementation(async (table, keys) => {
    const [rows, isHeld] = [await read(table, keys), isFirst && table === 'message'];
    isFirst &&= !isHeld;
    if (isHeld) await held.promise;
    return rows;
  });
  const slow = queue.enqueue('t', { payload: 2, messageId: 'm' });
  await server.settle();
  await queue.cancel('t', id!);
  await flood(server);
  expect(queue.status().residentTopics).toBeLessThan(20);
  held.resolve();
  expect(await slow).toMatchObject({ deduplicated: true, settled: true });
});

test('a call whose topics do not fit into memory together fails, and does not load them for ever', async () => {
  setKnobs({ pinnedBytes: 20_000, readAheadTasks: 10 });
  const server = await started();
  const topics = namesOf('t/', 40);
  await fill(server.queue, topics, 50);
  for (const topic of topics) {
    await releaseAll(server.queue, await server.queue.lease({ topics: [topic], max: 50 }), { delayMs: HOUR / 2 });
  }
  const queue = await restart(server);
  const readRange = server.store.readRange.bind(server.store);
  vi.spyOn(server.store, 'readRange').mockImplementation(async (table, from, limit) => {
    if (table === 'task') await pause(server.clock.environment, 10 * (1 + topics.indexOf(from.topic)));
    return readRange(table, from, limit);
  });
  const outcome = queue.lease({ topics }).catch((error: unknown) => error);
  for (let turn = 0; turn < 100; turn++) await Promise.all([server.queue.heartbeat(0), server.pass(100)]);
  expect(await outcome).toMatchObject({ code: 'busy', detail: expect.stringContaining('name fewer topics') });
});

test("concurrent loads read one page between another tenant's calls", async ({ server }) => {
  const topics = namesOf('t/', 20);
  await fill(server.queue, topics, 20);
  await releaseAll(server.queue, await server.queue.lease({ max: 400 }), { delayMs: HOUR / 2 });
  let [readsInTurn, most, busyMs] = [0, 0, 0];
  const queue = await restart(server, {
    ...NO_ROOM,
    soon: setImmediate,
    isTenantActive: () => true,
    monotonic: () => busyMs,
  });
  const readRange = server.store.readRange.bind(server.store);
  vi.spyOn(server.store, 'readRange').mockImplementation((table, from, limit) => {
    if (table === 'task') {
      busyMs += 2;
      most = Math.max(most, ++readsInTurn);
      void nextTurn().then(() => (readsInTurn = 0));
    }
    return readRange(table, from, limit);
  });
  await queue.lease({ topics });
  expect(most).toBe(1);
});

test("a loaded topic's open tasks count against the pins of running calls", async ({ server }) => {
  await fill(server.queue, ['t'], 300);
  await releaseAll(server.queue, await server.queue.lease({ max: 300 }), { delayMs: HOUR / 2 });
  const queue = await restart(server);
  const pins = vi.spyOn(RowCache.prototype, 'pin');
  await queue.topic('t');
  const [cache, pin] = [pins.mock.contexts[0] as RowCache, pins.mock.results[0]!.value as Pin];
  expect(cache.addedBytes - pin.addedBytes).toBeGreaterThan(300 * OPEN_TASK_BYTES);
});

test('a call that keeps losing a single topic fails too', async () => {
  const { server, queue } = await started(NO_ROOM);
  await fill(queue, ['a']);
  await restart(server);
  const { pin } = RowCache.prototype;
  let pins = 0;
  vi.spyOn(RowCache.prototype, 'pin').mockImplementation(function (this: RowCache) {
    return Object.assign(pin.call(this), { isBroken: ++pins < 1_000 });
  });
  await expect(fill(server.queue, ['a'])).rejects.toMatchObject({ code: 'busy' });
});
