/** The table writer bounds its requests, because they share the connection with the commits. */
import { setImmediate } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { entryWrites } from '../../src/storage/cassandra/index-tables.ts';
import { Journal } from '../../src/storage/cassandra/journal.ts';
import { TableWriter } from '../../src/storage/cassandra/table-writer.ts';
import { TIMER } from '../../src/storage/cassandra/wide-tables.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import { log } from '../storage/rows.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

test('the retries of many topics do not pile up requests at a silent index', async () => {
  const { keyspace } = await memoryKeyspace();
  const writer = new TableWriter(keyspace, await Journal.open(keyspace, Date.now));
  const answer = Promise.withResolvers<void>();
  const write = vi.spyOn(keyspace.database, 'write').mockReturnValue(answer.promise);
  const retries: Promise<number>[] = [];
  for (let index = 0; index < 3 * KNOBS.concurrentBatches; index++) {
    const unwritten = new Set(entryWrites(null, { ...log(`t${index}`, 5), timerAt: null }, 1));
    retries.push(writer.write(unwritten, true).then(() => unwritten.size));
    // The back-off is random, so retries rarely share a turn of the event loop.
    await setImmediate();
  }
  expect(write.mock.calls.length).toBeLessThanOrEqual(KNOBS.concurrentBatches);
  answer.resolve();
  expect(new Set(await Promise.all(retries))).toEqual(new Set([0]));
});

test('timers in a thousand different hours leave room for commits on the connection', async () => {
  const { database, indexes } = (await memoryKeyspace()).keyspace;
  const answer = Promise.withResolvers<void>();
  const write = vi.spyOn(database, 'write').mockReturnValue(answer.promise);
  const logs = Array.from({ length: 1_000 }, (_, at) => ({ ...log(`t${at}`, 5), timerAt: at * KNOBS.timerPeriodMs }));
  const writing = Promise.all(logs.flatMap((row) => entryWrites(null, row, 1)).map((entry) => indexes.write(entry)));
  await expect.poll(() => write.mock.calls.length).toBeGreaterThan(0);
  expect(write.mock.calls.length).toBeLessThanOrEqual(4 * KNOBS.concurrentBatches);
  answer.resolve();
  await writing;
  expect(write.mock.calls.length).toBeGreaterThan(1_000);
});

test('an index write does not fail with another partition of its shard', async () => {
  const { database, indexes } = (await memoryKeyspace()).keyspace;
  vi.spyOn(database, 'write').mockImplementation(async ([first]) => {
    if (first!.table === TIMER) throw new StoreUnavailableError('no quorum');
  });
  const outcomes = await Promise.allSettled(entryWrites(null, log('t', 5), 1).map((write) => indexes.write(write)));
  expect(outcomes.map(({ status }) => status)).toEqual(['fulfilled', 'rejected']);
});
