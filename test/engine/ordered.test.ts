/** An ordered topic leases a task only after all earlier tasks are settled. */
import { expect, test, vi } from 'vitest';
import type { LeaseRequest, SettingsPatch } from '../../src/api/queue.ts';
import { State } from '../../src/engine/state/state.ts';
import { leasesOf, payloadsOf, withPayloads } from '../support/queue.ts';
import { auditStore } from './support/audit.ts';
import { type Server, started } from './support/server.ts';

const SEVERAL = { max: 10, maxPerTopic: 10 } as const;

async function withOrders(patch: SettingsPatch = {}) {
  const { server, queue } = await started();
  await queue.configure('orders/*', { ordered: true, backoffMs: 1_000, leaseMs: 30_000, ...patch });
  return server;
}

const put = async (server: Server, ...payloads: number[]): Promise<readonly string[]> =>
  (await server.queue.enqueue('orders/1', withPayloads(payloads))).map(({ id }) => id!);

const lease = (server: Server, request: LeaseRequest = {}) => server.queue.lease(request);
const codes = async (server: Server) => (await server.queue.why('orders/1')).blockers.map(({ code }) => code);

/** Leases and acks until the topic is empty. Returns the payloads in the order of delivery. */
async function drain(server: Server): Promise<readonly unknown[]> {
  const done: unknown[] = [];
  for (;;) {
    const tasks = await lease(server, { max: 10 });
    if (tasks.length === 0) return done;
    done.push(...payloadsOf(tasks));
    await server.queue.settle({ ack: leasesOf(tasks) });
  }
}

test.each([
  ['an ack', (leaseId: string) => ({ ack: [{ leaseId, ranMs: -1 }] })],
  ['a nack', (leaseId: string) => ({ ack: [], nack: [{ leaseId, delayMs: -1 }] })],
])('no ack overtakes %s that the same call has refused', async (_, refused) => {
  const server = await withOrders();
  await put(server, 1, 2, 3);
  const [first, ...later] = await lease(server, SEVERAL);
  const request = refused(first!.leaseId);
  const { ack } = await server.queue.settle({ ...request, ack: [...leasesOf(later), ...request.ack] });
  expect(ack.slice(0, 2)).toMatchObject([{ code: 'lease-lost' }, { code: 'lease-lost' }]);
  await server.queue.settle({ release: leasesOf([first!]) });
  expect(await drain(server)).toEqual([1, 2, 3]);
});

test('gives one task after the other, whatever their priorities, also to a long poll', async () => {
  const server = await withOrders();
  for (const [index, priority] of [1, 9, 5].entries()) {
    await server.queue.enqueue('orders/1', { payload: index, priority });
    await server.queue.enqueue('orders/2', { payload: index, priority });
  }
  const first = await lease(server, { max: 10 });
  expect(first.map(({ topic, payload }) => [topic, payload])).toEqual([
    ['orders/1', 0],
    ['orders/2', 0],
  ]);
  expect(await lease(server, { max: 10, order: 'priority' })).toEqual([]);
  expect(await codes(server)).toEqual(['in-order']);
  const next = lease(server, { topics: ['orders/1'], priorities: [5], waitMs: 10_000 });
  await server.queue.settle({ ack: leasesOf(first) });
  expect(payloadsOf(await next)).toEqual([1]);
  expect(payloadsOf(await lease(server, { order: 'priority' }))).toEqual([1]);
});

test('one call cannot complete a task behind one that it fails', async () => {
  const server = await withOrders();
  await put(server, 1, 2, 3);
  const [first, second, third] = leasesOf(await lease(server, SEVERAL));
  const { ack } = await server.queue.settle({ ack: [third!, first!], nack: [{ ...second!, delayMs: 0 }] });
  expect(ack).toMatchObject([{ ok: false, code: 'lease-lost' }, { ok: true }]);
  expect(await drain(server)).toEqual([2, 3]);
});

test('a failed task keeps its place, also after a restart', async () => {
  const server = await withOrders();
  const [id] = await put(server, 1, 2);
  const [held] = await lease(server);
  await server.queue.settle({ nack: [{ leaseId: held!.leaseId, delayMs: 7_200_000 }] });
  for (let times = 0; times < 2; times++) {
    expect(await lease(server)).toEqual([]);
    const { blockers } = await server.queue.why('orders/1');
    expect(blockers).toMatchObject([{ code: 'in-order', until: expect.any(Number) }]);
    await server.restart();
  }
  await server.queue.reschedule('orders/1', id!, { delayMs: 0 });
  const [again] = await lease(server);
  expect(again).toMatchObject({ payload: 1, attempt: 2 });
  // The lease expires.
  await server.pass(31_000);
  expect(await drain(server)).toEqual([1, 2]);
  expect(await auditStore(server.store)).toEqual([]);
});

test.each([
  ['nack', 2],
  ['release', 1],
] as const)('a %s also requeues the later tasks of the same lease call', async (kind, attempt) => {
  const server = await withOrders({ backoffMs: 0 });
  await put(server, 1, 2, 3, 4, 5);
  const tasks = await lease(server, { max: 4, maxPerTopic: 4 });
  expect(payloadsOf(tasks)).toEqual([1, 2, 3, 4]);
  const [first, second, third, fourth] = leasesOf(tasks);
  await server.queue.settle({ ack: [first!, third!] });
  expect((await server.queue.settle({ [kind]: [second!] }))[kind]).toMatchObject([{ ok: true }]);
  expect((await server.queue.settle({ ack: [fourth!] })).ack).toMatchObject([{ code: 'lease-lost' }]);
  const again = await lease(server, SEVERAL);
  expect(again).toMatchObject([
    { payload: 2, attempt },
    { payload: 4, attempt: 1 },
    { payload: 5, attempt: 1 },
  ]);
  // All leases expire. Only the first task uses up an attempt.
  await server.pass(31_000);
  const suspects = await lease(server, SEVERAL);
  expect(suspects).toMatchObject([{ attempt: attempt + 1 }]);
  await server.queue.settle({ ack: leasesOf(suspects) });
  expect(await lease(server, SEVERAL)).toMatchObject([{ attempt: 1 }, { attempt: 1 }]);
});

test.each([
  ['nack', { dead: true }],
  ['nack', { payload: 'changed' }],
  ['nack', { priority: 9 }],
  ['release', { delayMs: 60_000 }],
] as const)('a %s with %j is refused for a task that was requeued with an earlier one', async (kind, more) => {
  const server = await withOrders();
  await put(server, 1, 2);
  const [first, second] = leasesOf(await lease(server, SEVERAL));
  const { [kind]: answers } = await server.queue.settle({ [kind]: [first!, { ...second!, ...more }] });
  expect(answers).toMatchObject([{ ok: true }, { code: 'lease-lost' }]);
  expect((await server.queue.settle({ [kind]: [second!] }))[kind]).toMatchObject([{ ok: true }]);
});

test('with stopAtDead, a dead letter stops the topic, and comes first after a redrive', async () => {
  const server = await withOrders({ stopAtDead: true, maxAttempts: 1 });
  const [, id] = await put(server, 1, 2, 3, 4);
  const tasks = await lease(server, { max: 3, maxPerTopic: 3 });
  const [first, second, third] = leasesOf(tasks);
  await server.queue.settle({ ack: [first!], nack: [second!] });
  expect((await server.queue.settle({ ack: [third!] })).ack).toMatchObject([{ code: 'lease-lost' }]);
  expect(await lease(server)).toEqual([]);
  expect(await codes(server)).toEqual(['in-order']);
  await server.queue.redrive('orders/1');
  expect(payloadsOf(await lease(server))).toEqual([2]);
  await server.pass(31_000);
  expect(await lease(server)).toEqual([]);
  await server.queue.cancel('orders/1', id!);
  expect(await drain(server)).toEqual([3, 4]);
});

test('a topic goes on without its dead letters', async () => {
  const server = await withOrders({ maxAttempts: 1 });
  await put(server, 1, 2, 3);
  const tasks = await lease(server, { max: 2, maxPerTopic: 2 });
  const [first, second] = leasesOf(tasks);
  await server.queue.settle({ nack: [first!] });
  expect((await server.queue.settle({ ack: [second!] })).ack).toMatchObject([{ ok: true }]);
  await server.queue.redrive('orders/1');
  expect(await drain(server)).toEqual([1, 3]);
});

test('tasks keep their places when they change, and delayed ones come in when they are due', async () => {
  const { server, queue } = await withOrders();
  await queue.enqueue('orders/1', { payload: 'later', delayMs: 10_000 });
  const { id } = await queue.enqueue('orders/1', { payload: 1, messageId: 'a' });
  await put(server, 2, 3);
  await queue.enqueue('orders/1', { payload: 'new', messageId: 'a', onDuplicate: 'replace' });
  await queue.reschedule('orders/1', id!, { priority: 0 });
  await server.pass(10_100);
  await put(server, 4);
  expect(await drain(server)).toEqual(['new', 2, 3, 'later', 4]);
});

test('a delay for a task that was taken back does not hold up the task before it', async () => {
  const { server, queue } = await withOrders();
  const [, second] = await put(server, 1, 2, 3);
  const [first] = await lease(server, SEVERAL);
  await queue.settle({ nack: [{ leaseId: first!.leaseId, delayMs: 0 }] });
  await queue.reschedule('orders/1', second!, { delayMs: 60_000 });
  expect(await drain(server)).toEqual([1, 3]);
  await server.pass(60_100);
  expect(await drain(server)).toEqual([2]);
});

test('a snoozed task keeps its place when it is delayed further', async () => {
  const { server, queue } = await withOrders();
  const [id] = await put(server, 1, 2);
  const [first] = await lease(server);
  await queue.settle({ release: [{ leaseId: first!.leaseId, delayMs: 1_000 }] });
  await queue.reschedule('orders/1', id!, { delayMs: 60_000 });
  expect(await drain(server)).toEqual([]);
  await server.pass(60_100);
  expect(await drain(server)).toEqual([1, 2]);
});

test('tasks that a topic had before it became ordered come first', async () => {
  const { server, queue } = await started();
  for (const priority of [0, 9, 5]) await queue.enqueue('a', { payload: priority, priority });
  await queue.configure('a', { ordered: true });
  await queue.enqueue('a', { payload: 'new', priority: 9 });
  expect(await drain(server)).toEqual([9, 0, 5, 'new']);
});

test('a nack reads no other lease in a topic that became ordered with many leases', async () => {
  const server = await withOrders({ ordered: false });
  const tasks = [];
  for (let call = 0; call < 2; call++) {
    await put(server, ...Array(1_000).keys());
    tasks.push(...(await lease(server, { max: 1_000 })));
  }
  await server.queue.configure('orders/*', { ordered: true });
  const peek = vi.spyOn(State.prototype, 'peek');
  const { nack } = await server.queue.settle({ nack: leasesOf(tasks.slice(0, 50).reverse()) });
  const reads = peek.mock.calls.length;
  peek.mockRestore();
  expect(nack.filter(({ ok }) => ok)).toHaveLength(50);
  expect(reads).toBeLessThan(500);
});

test('a suspect comes without the tasks that follow it, because its worker may give it back', async () => {
  const server = await withOrders();
  await put(server, 1, 2, 3);
  await lease(server, SEVERAL);
  await server.pass(40_000);
  const suspects = await lease(server, SEVERAL);
  expect(suspects).toMatchObject([{ payload: 1, lapses: 1 }]);
  await server.queue.settle({ ack: leasesOf(suspects) });
  expect(payloadsOf(await lease(server, SEVERAL))).toEqual([2, 3]);
});

test('a crash of the worker uses up the last attempt of only the first task of a lease', async () => {
  const server = await withOrders();
  await server.queue.configure('t', { ordered: true, maxAttempts: 1 });
  await server.queue.enqueue('t', Array(5).fill({ payload: 1 }));
  await server.queue.lease({ max: 5, maxPerTopic: 5, leaseMs: 1_000 });
  await server.pass(5_000);
  expect((await server.queue.topic('t')).counts).toMatchObject({ dead: 1, ready: 4 });
});

test('one settle call releases the followers of many topics in several steps (Q10)', async () => {
  const { queue, store } = await withOrders();
  const topics = Array.from({ length: 20 }, (_, index) => `orders/${index}`);
  const ack = [];
  for (const topic of topics) {
    await queue.enqueue(topic, withPayloads(Array.from({ length: 100 }, (_, index) => index)));
    const [first, second] = leasesOf(await queue.lease({ topics: [topic], max: 100, maxPerTopic: 100 }));
    ack.push({ ...first!, result: 'x'.repeat(2 ** 20) }, second!);
  }
  const commits = vi.spyOn(store, 'commit');
  expect((await queue.settle({ ack })).ack.filter(({ ok }) => ok)).toEqual([]);
  expect((await queue.topic('orders/*')).counts).toMatchObject({ leased: 20, ready: 1_980 });
  expect(Math.max(...commits.mock.calls.map(([changes]) => changes.length))).toBeLessThan(500);
});
