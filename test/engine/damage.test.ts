/** A topic whose stored rows contradict each other is quarantined. All other topics go on. */
import { expect } from 'vitest';
import { auditStore } from '../../src/audit/audit.ts';
import { StoreDamagedError } from '../../src/storage/store.ts';
import type { CheckpointRow } from '../../src/storage/tables.ts';
import { insertAll } from '../storage/rows.ts';
import { leasesOf, nackAll } from '../support/queue.ts';
import { test } from './support/fixtures.ts';
import { NO_ROOM } from './support/parking.ts';
import { started } from './support/server.ts';

const damaged = { code: 'topic-damaged', detail: expect.stringMatching(/^topic a is damaged: .*ebbmark audit/) };
const topicWith = (settings: string) => ({
  topic: 'a',
  version: 1,
  settings,
  generation: 0,
  era: 0,
  purging: 0,
  purgeKey: null,
});

test.each<[string, Partial<CheckpointRow>]>([
  ['cursors that are out of order', { completionCursor: 2 }],
  ['a cursor that is null', { completionCursor: null as never }],
  ['a negative count', { ready: -1 }],
  ['a cursor far beyond the end', { scanCursor: 2 ** 40 }],
  ['a cursor beyond a waiting task', { scanCursor: 2 }],
  ['a count that misses a task', { ready: 0 }],
  ['a lease without a task', { leased: 2 }],
  ['trim marks that are invalid JSON', { trimMarks: '[' }],
  ['a trim mark that is no number', { trimMarks: '["x",0]' }],
  ['a size that the next lease makes negative', { bytes: 1 }],
])('a checkpoint with %s stops only its own topic', async (_damage, patch) => {
  const server = await started();
  for (const topic of ['a', 'b']) await server.queue.enqueue(topic, [{ payload: 1 }, { payload: 2 }]);
  const ack = leasesOf(await server.queue.lease({ max: 2, worker: 'w' }));
  const key = { topic: 'a', tier: 5, id: 0 };
  server.damage('checkpoint', key, () => patch);
  const rows = await server.store.readRange('task', key, 10);

  const queue = await server.start();
  expect(await queue.lease({ max: 10 })).toMatchObject([{ topic: 'b', payload: 2 }]);
  expect((await queue.settle({ ack })).ack).toMatchObject([damaged, { ok: true }]);
  await queue.endLeases('w');
  await expect(queue.lease({ topics: ['a'] })).rejects.toMatchObject(damaged);
  await expect(queue.enqueue('a', { payload: 3 })).rejects.toMatchObject(damaged);
  expect((await queue.cursors('a')).priorities).toMatchObject([{ nextId: 2 }]);
  expect(await queue.why('a')).toMatchObject({ servable: false, blockers: [{ code: 'damaged' }] });
  await server.pass(3_600_000);
  expect(await server.store.readRange('task', key, 10)).toEqual(rows);
});

const FAR = 2 ** 40;

test.each<Partial<CheckpointRow>>([
  { nextId: FAR },
  { nextId: FAR, scanCursor: FAR },
  { nextId: FAR, scanCursor: FAR, completionCursor: FAR, leased: 0 },
])('a checkpoint with %j, far beyond its last task, holds up nothing, and can be repaired', async (patch) => {
  const server = await started();
  await server.queue.enqueue('a', { payload: 1 });
  await server.queue.lease();
  server.damage('checkpoint', { topic: 'a', tier: 5 }, () => patch);
  const queue = await server.start({ scanner: { intervalMs: 30_000 } });
  await expect(queue.enqueue('a', { payload: 2 })).rejects.toMatchObject(damaged);
  await server.pass(3_600_000);
  expect((await queue.cursors('a')).scanner.lastPass).not.toBeNull();
  await queue.stop();
  await auditStore(server.openStore({}), { repair: true });
  await (await server.start()).enqueue('a', { payload: 2 });
  expect((await server.queue.cursors('a')).priorities).toMatchObject([{ nextId: 2 }]);
});

test('a count of a task that does not exist quarantines its topic, and starves no other', async ({ server }) => {
  for (const topic of ['a', 'b']) await server.queue.enqueue(topic, [{ payload: 1 }, { payload: 2 }]);
  await server.store.commit([], [{ topic: 'a', tier: 5, from: 0, to: 2 }]);
  const queue = await server.start();
  for (const payload of [1, 2]) expect(await queue.lease()).toMatchObject([{ topic: 'b', payload }]);
  await expect(queue.lease({ topics: ['a'] })).rejects.toMatchObject(damaged);
});

test.each(['{', 'null', '{"weight":0}'])(
  'the stored settings %s quarantine their topic, and pause their prefix',
  async (settings) => {
    const server = await started();
    for (const topic of ['a', 'b', 'p/c']) await server.queue.enqueue(topic, { payload: topic });
    const prefix = {
      version: 1,
      settings,
      generation: 0,
      slot: 1,
      incarnation: 1,
      purgeKey: null,
      prefix: 'p/*',
      revision: 0,
      recent: '',
    };
    await insertAll(server.store, 'topic', [topicWith(settings)]);
    await insertAll(server.store, 'prefix', [prefix]);
    const queue = await server.start();
    expect(await queue.lease({ max: 10 })).toMatchObject([{ topic: 'b' }]);
    await expect(queue.enqueue('a', { payload: 1 })).rejects.toMatchObject(damaged);
    await queue.resume('p/*');
    expect(await queue.lease({ max: 10 })).toMatchObject([{ topic: 'p/c' }]);
  },
);

test('a purge of a prefix goes on after a damaged topic, and then reports it', async ({ server }) => {
  const others = Array.from({ length: 1_500 }, (_, index) => `b${index}`);
  await server.queue.enqueue('a', { payload: 1 });
  for (const part of [others.slice(0, 750), others.slice(750)])
    await server.queue.enqueueMany(part.map((topic) => ({ topic, payload: 1 })));
  await insertAll(server.store, 'topic', [topicWith('{')]);
  const queue = await server.start();
  await expect(queue.purge('*')).rejects.toMatchObject(damaged);
  expect((await queue.topic('*')).counts.ready).toBe(1);
});

test('a damaged topic stops neither the scanner nor the redrive of the other topics', async ({ server }) => {
  for (const topic of ['a', 'b']) await server.queue.enqueue(topic, { payload: 1, maxAttempts: 1 });
  await nackAll(server.queue, await server.queue.lease({ max: 2 }));
  await server.queue.stop();
  server.damage('checkpoint', { topic: 'a', tier: 5 }, () => ({ trimMarks: '[1' }));

  const queue = await server.start({ ...NO_ROOM, scanner: {} });
  await server.pass(30_000);
  expect((await queue.cursors('b')).scanner.lastPass).not.toBeNull();
  await expect(queue.redrive('*')).rejects.toMatchObject(damaged);
  expect((await queue.topic('b')).counts).toMatchObject({ ready: 1, dead: 0 });
});

test('a ready task that cannot be read quarantines its topic, and leases go on with the others', async ({ server }) => {
  for (const topic of ['a', 'b']) await server.queue.enqueue(topic, { payload: topic });
  const queue = await server.start();
  server.store.failTasksOf('a', new StoreDamagedError('the payload of a task is missing'));
  await expect(queue.lease({ max: 10 })).rejects.toThrow('the payload of a task is missing');
  expect(await queue.lease({ max: 10 })).toMatchObject([{ topic: 'b' }]);
  await expect(queue.enqueue('a', { payload: 1 })).rejects.toMatchObject(damaged);
});

test.each(['a retry', 'a lapsed lease', 'a delayed task'])(
  '%s that cannot be read quarantines only its topic',
  async (kind) => {
    const server = await started();
    for (const topic of ['a', 'b'])
      await server.queue.enqueue(topic, { payload: 1, delayMs: kind === 'a delayed task' ? 5_000 : 0 });
    const nack = (await server.queue.lease({ max: 2, leaseMs: 5_000 })).map(({ leaseId }) => ({ leaseId, delayMs: 0 }));
    if (kind === 'a retry') await server.queue.settle({ nack });
    const queue = await server.restart({ scanner: { intervalMs: 30_000 } });
    await Promise.all([queue.topic('a'), queue.topic('b')]);
    server.store.failTasksOf('a', new StoreDamagedError('the payload of a task is missing'));
    await server.pass(120_000);
    if (kind === 'a retry') await expect(queue.lease({ max: 10 })).rejects.toThrow('the payload of a task is missing');
    expect(await queue.lease({ max: 10 })).toMatchObject([{ topic: 'b' }]);
    expect((await queue.inspect('a')).why.blockers).toMatchObject([{ code: 'damaged' }]);
    await queue.workers();
    expect((await queue.cursors('b')).scanner.lastPass!.startedAt).toBeGreaterThan(server.clock.now - 60_000);
  },
);

test('a dead letter that cannot be read stops no search, summary or redrive of other topics', async ({ server }) => {
  for (const topic of ['a', 'b']) await server.queue.enqueue(topic, { payload: 1, maxAttempts: 1 });
  await nackAll(server.queue, await server.queue.lease({ max: 2 }));
  const queue = await server.start();
  server.store.failTasksOf('a', new StoreDamagedError('the payload of a task is missing'));
  expect(await queue.findTasks()).toMatchObject({ tasks: [{ topic: 'b' }], isComplete: false });
  expect(await queue.deadLetterSummary()).toMatchObject({ dead: 2, read: 1 });
  await expect(queue.redrive('*')).rejects.toMatchObject(damaged);
  expect((await queue.topic('b')).counts).toMatchObject({ ready: 1, dead: 0 });
});

test('a settle call applies the other reports if one topic cannot be read', async ({ server }) => {
  for (const topic of ['a', 'b']) await server.queue.enqueue(topic, { payload: topic, messageId: 'm' });
  const ack = leasesOf(await server.queue.lease({ max: 2 }));
  const queue = await server.start();
  const read = server.store.read.bind(server.store);
  server.store.read = async (table, keys) => {
    if (table === 'message' && keys.some((key) => (key as { topic: string }).topic === 'a'))
      throw new StoreDamagedError('a page is malformed');
    return read(table, keys);
  };
  expect((await queue.settle({ ack })).ack).toMatchObject([{ ok: false, code: 'topic-damaged' }, { ok: true }]);
});

test('a schedule reports the quarantine of its topic, and can move to another one', async ({ server }) => {
  const schedule = { topic: 'a', pattern: '* * * * *', payload: 1 };
  await server.queue.setSchedule('s', schedule);
  await insertAll(server.store, 'topic', [topicWith('{')]);
  const queue = await server.restart();
  await server.pass(120_000);
  expect(await queue.schedule('s')).toMatchObject({ fired: 0, refusal: damaged.detail });
  await queue.setSchedule('s', { ...schedule, topic: 'b' });
  await server.pass(60_000);
  expect((await queue.topic('b')).counts.ready).toBe(1);
});

test.each(['payload', 'metadata', 'progress'])('a task whose %s is not JSON can be cancelled', async (column) => {
  const server = await started();
  const { id } = await server.queue.enqueue('a', { payload: 1, metadata: { a: 'b' } });
  // Keeps the size, which the checkpoint counts.
  const garble = (row: object) => ({ [column]: '{'.repeat(String(Reflect.get(row, column)).length) });
  server.damage('task', { topic: 'a', tier: 5, id: 0 }, garble);
  const queue = await server.start();
  await expect(queue.task('a', id!)).rejects.toMatchObject(damaged);
  expect(await queue.cancel('a', id!)).toMatchObject({ state: 'cancelled', payload: null });
});

test('a redriven dead letter can be found by its id, although its pointer was gone', async ({ server }) => {
  const { id } = await server.queue.enqueue('a', { payload: 1, maxAttempts: 1 });
  await nackAll(server.queue, await server.queue.lease());
  const [before] = await server.store.scan('message', null, 1);
  await server.store.commit([{ table: 'message', before: before!, after: null }], []);
  const queue = await server.start();
  await queue.redrive('a');
  expect(await queue.task('a', id!)).toMatchObject({ state: 'ready' });
});

test("the leases of a quarantined topic leave their key's share", async () => {
  const [server, key] = [await started(), { id: '0123456789ab', share: 0.5, limit: 10 }];
  for (const topic of ['a', 'b']) await server.queue.enqueue(topic, Array(6).fill({ payload: 1 }));
  expect(await server.queue.lease({ topics: ['a'], max: 6, key })).toHaveLength(5);
  await server.store.commit([], [{ topic: 'a', tier: 5, from: 5, to: 6 }]);
  const queue = await server.start();
  await expect(queue.lease({ topics: ['a'] })).rejects.toMatchObject(damaged);
  expect(await queue.lease({ key })).toMatchObject([{ topic: 'b' }]);
});
