/** No call can make a commit larger than a journal record, which would fail the calls of all other tenants (Q10). */
import { expect, onTestFinished, test, vi } from 'vitest';
import { systemEnvironment } from '../../src/api/environment.ts';
import { silentLogger } from '../../src/api/logger.ts';
import { KNOBS } from '../../src/core/knobs.ts';
import { EngineQueue } from '../../src/engine/engine-queue.ts';
import { LeaseIndex } from '../../src/engine/scheduling/lease-index.ts';
import { Journal } from '../../src/storage/cassandra/journal.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

/** JSON escapes each quote, and the record escapes it again. */
const QUOTES = '"'.repeat(4_000);

async function start(isTenantActive = false): Promise<EngineQueue> {
  const { store } = await memoryKeyspace();
  const env = { ...systemEnvironment(), soon: setImmediate, isTenantActive: () => isTenantActive };
  const queue = await EngineQueue.start(store, env, silentLogger);
  onTestFinished(() => queue.stop());
  return queue;
}

const many = <T>(count: number, item: T): T[] => Array.from({ length: count }, () => item);

test.each([
  [1, 900],
  [9, 100],
])('%i enqueues of %i tasks with large metadata succeed, and so does a small one beside them', async (calls, count) => {
  const queue = await start();
  for (const topic of ['large', 'small']) await queue.resume(topic);
  const large = many(calls, many(count, { payload: 1, metadata: { k: QUOTES } }));
  await Promise.all([...large.map((tasks) => queue.enqueue('large', tasks)), queue.enqueue('small', { payload: 1 })]);
  expect((await queue.topic('*')).counts.ready).toBe(901);
});

test('message ids of control characters count with their escapes', async () => {
  const queue = await start();
  const tasks = Array.from({ length: 600 }, (_, index) => ({
    payload: 1,
    messageId: `${index}${'\x01'.repeat(2_040)}`,
  }));
  expect(await queue.enqueue('t', tasks)).toHaveLength(600);
});

test('a thousand nacks with large errors succeed', async () => {
  const queue = await start();
  await queue.enqueue('t', many(1_000, { payload: 1 }));
  const error = { name: 'Error', stack: QUOTES, causes: many(4, { name: QUOTES, message: QUOTES }) };
  const tasks = await queue.lease({ max: 1_000, maxPerTopic: 1_000 });
  const { nack } = await queue.settle({
    nack: tasks.map(({ leaseId }) => ({ leaseId, error, reason: QUOTES.slice(0, 1_000) })),
  });
  expect(nack.filter(({ ok }) => ok)).toHaveLength(1_000);
});

/** Enqueues tasks whose message ids take six times their length in a commit. */
async function enqueueWithEscapes(queue: EngineQueue, count: number): Promise<void> {
  const tasks = many(count, null).map((_, index) => ({ payload: 1, messageId: String(index).padEnd(2_048, '\x01') }));
  await queue.enqueue('t', tasks);
}

async function leaseAll(queue: EngineQueue, count: number): Promise<readonly { readonly leaseId: string }[]> {
  const leases = [];
  while (leases.length < count) leases.push(...(await queue.lease({ max: count })).map(({ leaseId }) => ({ leaseId })));
  return leases;
}

test('settlements that write long message ids again succeed', async () => {
  const queue = await start();
  await enqueueWithEscapes(queue, 500);
  const error = { name: 'Error', stack: '\x01'.repeat(2_048) };
  const nack = (await leaseAll(queue, 500)).map((lease) => ({ ...lease, error, dead: true }));
  await queue.settle({ nack });
  expect((await queue.topic('t')).counts.dead).toBe(500);
});

/** Runs calls, and returns the size of the largest journal record that they have caused. */
async function largestRecordOf(calls: () => Promise<unknown>): Promise<number> {
  using append = vi.spyOn(Journal.prototype, 'append');
  await calls();
  return Math.max(...append.mock.calls.map(([record]) => record?.length ?? 0));
}

test('commits whose keys are long do not share a record', async () => {
  const queue = await start();
  await enqueueWithEscapes(queue, 600);
  const leases = await leaseAll(queue, 600);
  const calls = Object.values(Object.groupBy(leases, (_, index) => index % 6));
  const bytes = await largestRecordOf(() => Promise.all(calls.map((ack) => queue.settle({ ack: ack! }))));
  expect(bytes).toBeLessThan(2 * KNOBS.recordBytes);
});

test('beside a tenant, a large settlement writes small records', async () => {
  const queue = await start(true);
  await enqueueWithEscapes(queue, 200);
  const release = (await leaseAll(queue, 200)).map((lease) => ({ ...lease, priority: 1 }));
  expect(await largestRecordOf(() => queue.settle({ release }))).toBeLessThan(2 * KNOBS.recordBytes);
});

test.each(['before', 'after'])(
  'a release writes a small record, if a topic with long histories is ordered %s the lease',
  async (when) => {
    const queue = await start();
    await queue.enqueue('t', many(100, { payload: 1 }));
    const error = { name: 'Error', stack: QUOTES, causes: many(4, { name: QUOTES, message: QUOTES }) };
    for (let attempt = 0; attempt < 2; attempt++)
      await queue.settle({ nack: (await leaseAll(queue, 100)).map((lease) => ({ ...lease, error, delayMs: 0 })) });
    await queue.configure('t', { ordered: when === 'before' });
    const [first] = await queue.lease({ max: 100, maxPerTopic: 100 });
    await queue.configure('t', { ordered: true });
    const release = [{ leaseId: first!.leaseId }];
    expect(await largestRecordOf(() => queue.settle({ release }))).toBeLessThan(KNOBS.recordBytes);
  },
);

test('beside a tenant, the small reports after large ones share commits', async () => {
  const queue = await start(true);
  await enqueueWithEscapes(queue, 100);
  const nack = (await leaseAll(queue, 100)).map((lease) => ({ ...lease, dead: true }));
  await queue.enqueue('t', many(900, { payload: 1 }));
  const release = await leaseAll(queue, 900);
  using append = vi.spyOn(Journal.prototype, 'append');
  await queue.settle({ nack, release });
  expect(append.mock.calls.length).toBeLessThan(30);
});

test('a thousand refused reports look for their followers once', async () => {
  const queue = await start();
  await queue.configure('t', { ordered: true });
  await queue.enqueue('t', many(2, { payload: 1 }));
  const [first, second] = (await queue.lease({ max: 2, maxPerTopic: 2 })).map(({ leaseId }) => ({ leaseId }));
  using searches = vi.spyOn(LeaseIndex.prototype, 'of');
  await queue.settle({ nack: many(999, { ...first!, priority: 50 }), ack: [second!] });
  expect(searches.mock.calls.length).toBeLessThan(10);
});

test('the steps of long work count texts with their size in a commit', async () => {
  const queue = await start();
  await enqueueWithEscapes(queue, 200);
  const text = '語'.repeat(2_048);
  const error = { name: text, stack: text, causes: many(4, { name: text, code: text, message: text }) };
  for (const dead of [false, false, true]) {
    const leases = await leaseAll(queue, 200);
    await queue.settle({ nack: leases.map((lease) => ({ ...lease, error, reason: text, delayMs: 0, dead })) });
  }
  expect(await queue.redrive('t')).toEqual({ redriven: 200, refused: [] });
});

test('sixty large schedules can be set at once', async () => {
  const queue = await start();
  const schedule = { topic: 't', pattern: '0 0 1 1 *', payload: 'x'.repeat(250_000) };
  await Promise.all(many(60, schedule).map((one, index) => queue.setSchedule(`s${index}`, one)));
});
