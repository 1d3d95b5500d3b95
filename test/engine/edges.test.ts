/** Edge cases in which two features interact, and calls whose cost must stay bounded for any input. */

import { expect, vi } from 'vitest';
import { Engine } from '../../src/engine/engine.ts';
import { State } from '../../src/engine/state/state.ts';
import { ackNext, nackNext } from '../support/queue.ts';
import { test } from './support/fixtures.ts';
import { Server, started } from './support/server.ts';

const DAY_MS = 86_400_000;
const LARGE = 'x'.repeat(5_000);

test('a cursor beyond the end of a log is clamped, and one of another log is refused', async ({ queue }) => {
  await queue.enqueue('a', { payload: 1 });
  const list = (after: string) => queue.tasks('a', { order: 'newest', after });
  expect((await list('4-999999999999999')).tasks).toHaveLength(1);
  await expect(list(`4-1.${'0'.repeat(27)}`)).rejects.toMatchObject({ code: 'invalid-input' });
});

test('a replacement sets a new time to live, which no delay may exceed', async ({ server, queue }) => {
  const task = { payload: 2, messageId: 'm', onDuplicate: 'replace' } as const;
  const { id } = await queue.enqueue('a', { ...task, payload: 1, ttlMs: 1_000 });
  await queue.enqueue('a', { ...task, delayMs: 1_500, ttlMs: 600_000 });
  await expect(queue.enqueue('a', { ...task, ttlMs: 1_000 })).rejects.toMatchObject({ code: 'invalid-input' });
  await expect(queue.reschedule('a', id!, { delayMs: DAY_MS })).rejects.toMatchObject({ code: 'invalid-input' });
  await server.pass(2_000);
  expect(await queue.lease()).toMatchObject([{ payload: 2 }]);
});

// A long back-off moves the task to the delayed tasks, and a short one does not.
test.each([5_000, DAY_MS])('a replacement keeps a back-off of %i ms', async (delayMs) => {
  const { server, queue } = await started();
  const task = { messageId: 'm', onDuplicate: 'replace' } as const;
  await queue.enqueue('a', { ...task, payload: 1 });
  await queue.settle({ nack: [{ leaseId: (await queue.lease())[0]!.leaseId, delayMs }] });
  await queue.enqueue('a', { ...task, payload: 2 });
  expect(await queue.lease()).toEqual([]);
  await server.pass(delayMs + 1_000);
  expect(await queue.lease()).toMatchObject([{ payload: 2, attempt: 2 }]);
});

test('the advice to enqueue a task anew works although its message id is still taken', async ({ server, queue }) => {
  const mail = { payload: 1, messageId: 'welcome', ttlMs: 1_000 };
  const { id } = await queue.enqueue('mail', mail);
  await nackNext(queue, { dead: true });
  await server.pass(2_000);
  expect((await queue.redrive('mail')).refused[0]!.detail).toContain('onDuplicate "again"');
  await queue.enqueue('mail', { ...mail, onDuplicate: 'again' });
  await queue.cancel('mail', id!);
  expect((await queue.topic('mail')).counts).toMatchObject({ ready: 1, dead: 0 });
  expect((await queue.why('mail', { task: id! })).blockers[0]!.remedy).toContain('onDuplicate "again"');
});

test('a dead letter past its time to live stays, and uses none of the redrive limit', async ({ server, queue }) => {
  await queue.enqueue('a', [{ payload: 1, ttlMs: 500 }, { payload: 2 }]);
  await nackNext(queue, { dead: true });
  await nackNext(queue, { dead: true });
  await server.pass(700);
  expect(await queue.redrive('a', { limit: 1 })).toMatchObject({ redriven: 1, refused: [{ code: 'task-settled' }] });
  expect(queue.status().dead).toBe(1);
});

test('both forms of a task id find the task after its message id was reused', async ({ server, queue }) => {
  const enqueue = async () => (await queue.enqueue('a', { payload: 1, messageId: 'm', onDuplicate: 'again' })).id!;
  const dead = await enqueue();
  await nackNext(queue, { dead: true });
  await server.pass(2 * 3_600_000);
  const done = await enqueue();
  await queue.settle({ ack: [{ leaseId: (await queue.lease())[0]!.leaseId, result: 42 }] });
  await enqueue();
  expect(await queue.task('a', done)).toMatchObject({ result: 42 });
  expect(await queue.task('a', `${dead.slice(0, 26)}.5.0`)).toMatchObject({ id: dead, state: 'dead' });
  expect((await queue.why('a', { task: dead })).blockers[0]!.remedy).toContain('ebbmark cancel');
  expect(await queue.cancel('a', dead)).toMatchObject({ state: 'cancelled' });
});

test('a dead letter that expires does not take its message id again', async ({ server, queue }) => {
  await queue.configure('a', { dedupWindowMs: 200_000, deadRetentionMs: 300_000 });
  await queue.enqueue('a', { payload: 1, messageId: 'm' });
  await nackNext(queue, { dead: true });
  await server.pass(301_000);
  expect(await queue.enqueue('a', { payload: 1, messageId: 'm' })).toMatchObject({ deduplicated: false });
});

test('after a restart, `why` and `workers` name a lease without reading all retries', async ({ server, queue }) => {
  await queue.enqueue('a', Array(500).fill({ payload: 1 }));
  const leased = await queue.lease({ max: 500, worker: 'w' });
  await queue.settle({ nack: leased.slice(0, -1).map(({ leaseId }) => ({ leaseId, delayMs: 600_000 })) });
  await queue.configure('a', { maxInFlight: 1 });
  await server.start();
  const { id } = leased.at(-1)!;
  expect((await server.queue.workers()).leases).toMatchObject([{ id, worker: 'w' }]);
  const decisions = vi.spyOn(State.prototype, 'attempt');
  expect((await server.queue.why('a')).blockers[0]!.leases).toMatchObject([{ id }]);
  expect(decisions.mock.calls.length).toBeLessThan(5);
});

test('limits and a paused schedule go on after the clock was corrected', async ({ server, queue }) => {
  const schedule = { topic: 'b', pattern: '* * * * *', payload: 1 };
  await queue.setSchedule('s', { ...schedule, paused: true });
  await queue.configure('a', { minIntervalMs: 1_000, cooldownMs: 1_000, rate: { tasks: 1, perMs: 1_000, burst: 1 } });
  await queue.enqueue('a', [{ payload: 1 }, { payload: 2 }]);
  await ackNext(queue);
  const corrected = new Server(server.clock.now - DAY_MS, server.tables);
  await (await corrected.start()).setSchedule('s', { ...schedule, paused: false });
  await corrected.pass(60_000);
  expect((await corrected.queue.lease({ max: 2 })).map(({ topic }) => topic).sort()).toEqual(['a', 'b']);
});

test('a pattern that names only times which summer time skips is refused', async ({ queue }) => {
  const schedule = { topic: 'a', pattern: '* * 2 25-31 3 +0', timeZone: 'Europe/Berlin', payload: 1 };
  await expect(queue.setSchedule('s', schedule)).rejects.toMatchObject({ code: 'invalid-input' });
});

test('the quota counts bytes of UTF-8, also those of a replacement', async ({ queue }) => {
  await queue.configure('a', { maxWaitingBytes: 20_000 });
  await queue.enqueue('a', [{ payload: '漢'.repeat(5_000) }, { payload: 0, messageId: 'm' }]);
  const larger = queue.enqueue('a', { payload: LARGE, messageId: 'm', onDuplicate: 'replace' });
  await expect(larger).rejects.toMatchObject({ code: 'topic-full' });
});

test('a read beside a replacement gets the payload that belongs to its version of the task', async ({ queue }) => {
  const replace = (payload: string, priority: number) =>
    queue.enqueue('a', { payload, priority, messageId: 'm', onDuplicate: 'replace' });
  await replace(LARGE, 1);
  const [task, page] = await Promise.all([queue.taskByMessageId('a', 'm'), queue.tasks('a'), replace('short', 2)]);
  for (const { payload, priority } of [task, ...page.tasks]) expect(payload).toBe(priority === 1 ? LARGE : 'short');
});

test('a search includes large payloads', async ({ queue }) => {
  await queue.enqueue('a', [{ payload: `${LARGE}needle` }, { payload: LARGE }]);
  expect((await queue.tasks('a', { contains: 'needle', preview: true })).tasks).toHaveLength(1);
});

test('a search includes payloads of bytes, as UTF-8', async ({ queue }) => {
  const texts = ['{"to":"Müller"}', `${'x'.repeat(300_000)} müller`, 'Meier'];
  const inputs = texts.map((text) => ({ payload: new TextEncoder().encode(text) }));
  await queue.enqueue('a', inputs);
  expect((await queue.tasks('a', { contains: 'MÜLLER', preview: true })).tasks).toHaveLength(2);
});

test('settings that conflict with a prefix allow a pause, and blockedUntil must be a valid date', async ({ queue }) => {
  await queue.configure('a/1', { maxBackoffMs: 2_000, buckets: 2 });
  await queue.configure('a/*', { backoffMs: 5_000, ordered: true });
  expect((await queue.pause('a/1')).settings.paused).toBe(true);
  const blocked = queue.configure('b', { blockedUntil: Number.MAX_SAFE_INTEGER });
  await expect(blocked).rejects.toMatchObject({ code: 'invalid-input' });
});

test.each([
  [{}, 300_000, "a schedule's payload holds at most 262144 bytes"],
  [{ maxPayloadBytes: 1_024 }, 2_000, 'the limit of 1024'],
])('a schedule is refused if it or its tasks cannot hold the payload', async (options, bytes, rule) => {
  const { queue } = await started(options);
  const input = { topic: 'a', pattern: '* * * * *', payload: new Uint8Array(bytes) };
  const refusal = { code: 'payload-too-large', detail: expect.stringContaining(rule) };
  await expect(queue.setSchedule('s', input)).rejects.toMatchObject(refusal);
});

test('topics whose delayed tasks are due together share their commits, also on a busy server', async () => {
  // Each turn of the event loop has time for only a few topics, and a commit uses up its turn.
  let ms = 0;
  const { server } = await started();
  const topics = Array.from({ length: 200 }, (_, index) => `t${index}`);
  await Promise.all(topics.map((topic) => server.queue.enqueue(topic, { payload: 1, delayMs: 1_000 })));
  const queue = await server.restart({ soon: setImmediate, monotonic: () => (ms += 0.05) });
  const commit = server.store.commit.bind(server.store);
  server.store.commit = (changes, trimmed) => {
    ms += 5;
    return commit(changes, trimmed);
  };
  await server.pass(2_000);
  await expect.poll(() => queue.status().ready, { timeout: 30_000 }).toBe(topics.length);
  expect(server.store.commits).toBeLessThan(20);
});

test('a debounced task runs if its purged predecessor falls due mid-purge', async ({ server, queue, store }) => {
  const debounced = { messageId: 'm', onDuplicate: 'debounce' } as const;
  await queue.enqueue('t', { payload: 'running', ...debounced });
  const [task] = await queue.lease();
  await queue.enqueue('t', { payload: 'held', ...debounced });
  await queue.settle({ nack: [{ leaseId: task!.leaseId, priority: 9, delayMs: 1_000 }] });
  const { readRange } = store;
  store.readRange = () => new Promise(() => {});
  void queue.purge('t');
  await server.settle();
  store.readRange = readRange;
  await queue.enqueue('t', { payload: 'new', delayMs: 5_000, ...debounced });
  await server.pass(6_000);
  expect(await queue.lease()).toMatchObject([{ payload: 'new' }]);
});

test('a rescheduled debounced task waits for its predecessor, then for its new time', async ({ server, queue }) => {
  const debounced = { messageId: 'm', onDuplicate: 'debounce' } as const;
  await queue.enqueue('t', { payload: 'running', ...debounced });
  const [task] = await queue.lease();
  const { id } = await queue.enqueue('t', { payload: 'held', ...debounced });
  await queue.reschedule('t', id!, { delayMs: 0 });
  expect(await queue.lease()).toEqual([]);
  await queue.reschedule('t', id!, { delayMs: 5_000, priority: 9 });
  await queue.settle({ ack: [{ leaseId: task!.leaseId }] });
  expect(await queue.lease()).toEqual([]);
  await server.pass(6_000);
  expect(await queue.lease()).toMatchObject([{ payload: 'held', priority: 9 }]);
});

test('a misspelt option of a reschedule is refused', async ({ queue }) => {
  const { id } = await queue.enqueue('t', { payload: 1 });
  const change = { priority: 9, ifstate: 'delayed' };
  await expect(queue.reschedule('t', id!, change)).rejects.toMatchObject({ code: 'invalid-input' });
});

test.each([
  ['an expiry', (server: Server) => server.pass(2_000)],
  ['a purge', ({ queue }: Server) => void queue.purge('t')],
])('a stop does not wait for the end of %s', async (_, begin) => {
  const { server, queue } = await started();
  const tasks = Array.from({ length: 1_000 }, () => ({ payload: 1, ttlMs: 1_000 }));
  for (let call = 0; call < 10; call++) await queue.enqueue('t', tasks);
  const { store } = server;
  const { commit } = store;
  const { promise: stopped, resolve } = Promise.withResolvers<Promise<void>>();
  store.commit = (...args) => {
    resolve(queue.stop());
    return commit.apply(store, args);
  };
  const before = store.commits;
  await Promise.all([begin(server), stopped]);
  expect(store.commits - before).toBeLessThan(4);
});

test.each([
  { onDuplicate: 'replace', delayMs: 0 },
  { onDuplicate: 'debounce', runAt: 1 },
] as const)('a replacement that is due at once ends the old delay: %o', async (options) => {
  const { queue } = await started();
  await queue.enqueue('t', { payload: 'old', messageId: 'm', delayMs: 3_600_000 });
  await queue.enqueue('t', { payload: 'new', messageId: 'm', ...options });
  expect(await queue.lease({})).toMatchObject([{ payload: 'new' }]);
});

// The task expirer reads a block of tasks in steps, and calls change those tasks in between.
test('a task expires although it got its time to live right after the expirer had passed it', async () => {
  const { shrinkingStep } = Engine.prototype;
  const { server, queue } = await started({ isTenantActive: () => true });
  await queue.enqueue('t', [{ payload: 1, messageId: 'm' }, ...Array(100).fill({ payload: 2, ttlMs: 1_000 })]);
  vi.spyOn(Engine.prototype, 'shrinkingStep').mockImplementationOnce(function (this: Engine, ...args) {
    const replace = () => queue.enqueue('t', { payload: 3, messageId: 'm', onDuplicate: 'replace', ttlMs: 5_000 });
    return shrinkingStep.apply(this, args).finally(replace);
  });
  await server.pass(10_000);
  expect((await queue.topic('t')).counts.ready).toBe(0);
});
