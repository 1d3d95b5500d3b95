/** One tenant's large rows must not fill the connections to Cassandra, which commits use too (Q10). */
import { expect, test, vi } from 'vitest';
import { SCHEDULE_PAYLOAD_BYTES } from '../../src/core/bounds.ts';
import { KNOBS } from '../../src/core/knobs.ts';
import { formatLeaseToken } from '../../src/core/lease-token.ts';
import { GroupCommit } from '../../src/engine/writing/group-commit.ts';
import { CassandraStore } from '../../src/storage/cassandra/store.ts';
import { TableWriter } from '../../src/storage/cassandra/table-writer.ts';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { times } from '../support/times.ts';
import { inCluster } from './story.ts';

const TOPICS = times(30, (index) => `large/${index}`);
const payload = 'x'.repeat(300_000);
const CLUSTER = { servers: 1, shards: 2, topicBytes: 2 ** 30, budgets: { cacheBytes: 0, spareTopics: 1_000 } };
/** How many payloads can be in transfer at once. Rounds up, because the last one may overshoot `transferBytes`. */
const FITTING = Math.ceil(KNOBS.transferBytes / payload.length);

/** Records the highest number of concurrent calls of a method. */
function watchConcurrency<T extends object>(target: T, method: keyof T, matches = (_first: unknown) => true) {
  const original = target[method] as (...args: unknown[]) => Promise<unknown>;
  const calls = { running: 0, peak: 0 };
  const spy = vi.spyOn(target as Record<string, typeof original>, method as string);
  spy.mockImplementation(function (this: T, ...args) {
    if (!matches(args[0])) return original.apply(this, args);
    calls.peak = Math.max(calls.peak, ++calls.running);
    return original.apply(this, args).finally(() => calls.running--);
  });
  return calls;
}

test('large tasks that fall due together are written a few at a time', () =>
  inCluster(CLUSTER, async ({ queue, loop, servers }) => {
    const runAt = Math.ceil(servers.clock) + 20_000;
    for (const topic of TOPICS) await queue.enqueue(topic, { payload, runAt });
    const writes = watchConcurrency(TableWriter.prototype, 'writePart');
    await loop.sleep(30_000);
    expect((await queue.topic('large/*')).counts.ready).toBe(TOPICS.length);
    expect(writes.peak).toBe(FITTING);
  }));

test("throttled calls that hold the read budget do not delay another tenant's large read", () =>
  inCluster(CLUSTER, async ({ queue, loop }) => {
    const topics = times(120, (index) => `evil/${index}`);
    const enqueue = async (topic: string) => (await queue.enqueue(topic, { payload, delayMs: 3_600_000 })).id!;
    const [ids, goodId] = [await Promise.all(topics.map(enqueue)), await enqueue('good/t')];
    await loop.sleep(10_000);
    const backlog = vi.spyOn(GroupCommit.prototype, 'isBehind', 'get').mockReturnValue(true);
    const cancels = Promise.all(topics.map((topic, index) => queue.cancelTasks(topic, { ids: [ids[index]!] })));
    await loop.sleep(3_000);
    const first = await Promise.race([queue.task('good/t', goodId), loop.sleep(500)]);
    backlog.mockRestore();
    await cancels;
    expect(first).toMatchObject({ id: goodId });
  }));

test('a call that saves the progress of one task many times writes few values ahead', () =>
  inCluster(CLUSTER, async ({ queue }) => {
    await queue.enqueue('t', { payload: 1 });
    const { leaseId } = (await queue.lease())[0]!;
    const writes = vi.spyOn(TableWriter.prototype, 'writePart');
    await queue.settle({ progress: times(500, (at) => ({ leaseId, position: `${at}`.padEnd(30_000) })) });
    expect(writes.mock.calls.length).toBeLessThan(20);
  }));

test('a read of a task with many parts does not fetch the tasks behind it', () =>
  inCluster(CLUSTER, async ({ queue, loop, data }) => {
    for (let count = 0; count < 3; count++) await queue.enqueue('t', { payload: 'x'.repeat(1_000_000) });
    await loop.sleep(10_000);
    const pages = vi.spyOn(data, 'readRange');
    expect((await queue.tasks('t', { limit: 1 })).tasks).toHaveLength(1);
    const acrossTasks = pages.mock.calls.filter(([{ table, key }]) => table.name === 'task' && key.id === undefined);
    expect(Math.max(...acrossTasks.map(([{ limit }]) => limit))).toBe(KNOBS.leastReadRows);
  }));

test('forged reports read large tasks a few at a time', () =>
  inCluster(CLUSTER, async ({ queue, loop }) => {
    for (const topic of TOPICS) await queue.enqueue(topic, { payload });
    await loop.sleep(10_000);
    const reads = watchConcurrency(CassandraStore.prototype, 'read', (table) => table === 'task');
    const forged = TOPICS.map((topic) => formatLeaseToken('A'.repeat(22), { topic, tier: 5, id: 0 }));
    await Promise.all(forged.map((leaseId) => queue.settle({ ack: [{ leaseId }] })));
    expect(reads.peak).toBe(FITTING);
  }));

test('callers read large schedules a few at a time, and lists fetch no payloads', () =>
  inCluster(CLUSTER, async ({ queue, loop, data }) => {
    const schedule = { topic: 't', pattern: '0 0 1 1 *', payload: payload.slice(0, 250_000) };
    for (const name of TOPICS) await queue.setSchedule(name, schedule);
    await loop.sleep(10_000);
    const pages = vi.spyOn(data, 'readRange');
    const reads = watchConcurrency(CassandraStore.prototype, 'read', (table) => table === 'schedule');
    await Promise.all(TOPICS.flatMap((name) => [queue.schedule(name), queue.schedules({ prefix: name })]));
    expect(reads.peak).toBe(KNOBS.transferBytes / SCHEDULE_PAYLOAD_BYTES);
    const queries = pages.mock.calls.flatMap(([query]) => (query.table.name === 'schedule' ? query : []));
    expect(new Set(queries.map(({ columns }) => columns?.includes('payload')))).toEqual(new Set([false]));
  }));

test('one large task does not make the reads of the small tasks before it take turns', () =>
  inCluster(CLUSTER, async ({ queue, loop }) => {
    const topics = TOPICS.slice(0, 10);
    for (const topic of topics) await queue.enqueue(topic, [...times(100, () => ({ payload: 1 })), { payload }]);
    await loop.sleep(10_000);
    const reads = watchConcurrency(CassandraStore.prototype, 'readRange', (table) => table === 'task');
    await Promise.all(topics.map((topic) => queue.lease({ topics: [topic], max: 10 })));
    expect(reads.peak).toBeGreaterThan(FITTING);
  }));

test.each(['fair', 'priority'] as const)(
  'a lease in %s order ends after a few short reads, and skips no task',
  (order) =>
    inCluster(CLUSTER, async ({ queue, loop }) => {
      await queue.enqueue('t', [...times(500, (index) => ({ payload: index, priority: 9 })), { payload, priority: 9 }]);
      await queue.enqueue('t', { payload: 'less urgent', priority: 0 });
      await loop.sleep(10_000);
      const reads = vi.spyOn(CassandraStore.prototype, 'readRange');
      const tasks = await queue.lease({ topics: ['t'], max: 1_000, order });
      expect(reads.mock.calls.filter(([table]) => table === 'task')).toHaveLength(KNOBS.leaseLoads);
      expect(tasks.map((task) => task.payload)).toEqual(times(tasks.length, (index) => index));
    }),
);

test('the scanner reads the large tasks of other owners too', () =>
  inCluster({ ...CLUSTER, servers: 2, timeScale: 1 }, async ({ queue, loop, servers, data }) => {
    await Promise.all(TOPICS.slice(0, 8).map((topic) => queue.enqueue(topic, { payload, delayMs: 3_600_000 })));
    await loop.sleep(60_000);
    const slices = data.rowsOf(wideTableOf('scanner'));
    expect(slices.filter(({ lastFinishedAt }) => Number(lastFinishedAt) > servers.clock - 30_000)).toHaveLength(2);
  }));
