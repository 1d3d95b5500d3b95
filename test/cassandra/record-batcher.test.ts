/** A journal record stays within Cassandra's limit while writes to the tables fail. */
import { isDeepStrictEqual } from 'node:util';
import { expect, onTestFinished, test, vi } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { systemRuntime } from '../../src/storage/cassandra/cql/system-runtime.ts';
import { Journal } from '../../src/storage/cassandra/journal.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import type { DelayedRow } from '../../src/storage/tables.ts';
import { delayed, insertAll } from '../storage/rows.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

const MIB = 1024 * 1024;
const TIMED_OUT = new StoreUnavailableError('timed out');

/** Starts a store whose tables refuse all writes until `recover` is called. Its journal works. */
async function withFailingTables() {
  const clock = { aheadMs: 0 };
  const { keyspace, store } = await memoryKeyspace({
    ...systemRuntime,
    monotonic: () => systemRuntime.monotonic() + clock.aheadMs,
  });
  const { database } = keyspace;
  const { write } = database;
  const recover = (): void => void Object.assign(database, { write });
  const failWith = (then: () => void): void => {
    database.write = async () => {
      setImmediate(then);
      throw TIMED_OUT;
    };
  };
  failWith(() => {});
  onTestFinished(recover);
  const insert = (rows: readonly DelayedRow[]) => insertAll(store, 'delayed', rows);
  /** Whether the tables have these rows after a flush. Vitest's own comparison is slow for megabytes. */
  const areStored = async (rows: readonly DelayedRow[]): Promise<boolean> => {
    await store.scan('apiKey', null, 1);
    return isDeepStrictEqual(await store.read('delayed', rows), rows);
  };
  return { store, keyspace, clock, recover, failWith, insert, areStored };
}

const withPayload = (topic: string, bytes: number): DelayedRow => ({
  ...delayed(topic),
  payload: `"${'a'.repeat(bytes)}"`,
});

test('large content whose write fails goes into the record, if it fits', async () => {
  const { recover, insert, areStored } = await withFailingTables();
  const rows = [withPayload('t', MIB)];
  await insert(rows);
  recover();
  expect(await areStored(rows)).toBe(true);
});

test('large content that does not fit into the record is written again', async () => {
  const { recover, failWith, insert, areStored } = await withFailingTables();
  const rows = [withPayload('a', 7 * MIB), withPayload('b', 7 * MIB)];
  failWith(recover);
  await insert(rows);
  expect(await areStored(rows)).toBe(true);
});

test('a commit that never fits fails with the error of the tables, and later commits succeed', async () => {
  const { clock, failWith, insert } = await withFailingTables();
  failWith(() => (clock.aheadMs += 20_000));
  await expect(insert([withPayload('a', 13 * MIB)])).rejects.toMatchObject({ cause: TIMED_OUT });
  failWith(() => {});
  await insert([delayed('b')]);
});

test('a record waits for the tables if it cannot carry the rows of the record that it overwrites', async () => {
  const { recover, insert, areStored } = await withFailingTables();
  const rows = Array.from({ length: KNOBS.journalRecords + 1 }, (_, index) => ({
    ...withPayload('t', MIB / 5),
    dueAt: index,
  }));
  for (const row of rows.slice(0, -1)) await insert([row]);
  const overwriting = insert(rows.slice(-1));
  recover();
  await overwriting;
  expect(await areStored(rows)).toBe(true);
});

test('a scan waits for slow tables for as long as they take writes, but not for failing ones', async () => {
  const { store, keyspace, clock, insert, recover } = await withFailingTables();
  await insert([delayed('a')]);
  const scan = store.scan('apiKey', null, 1);
  const ticks = setInterval(() => (clock.aheadMs += 4_000), 5);
  onTestFinished(() => clearInterval(ticks));
  await expect(scan).rejects.toThrow('failed to write to the tables');
  recover();
  await expect.poll(() => store.scan('apiKey', null, 1)).toEqual([]);

  const { write } = keyspace.database;
  keyspace.database.write = async (mutations) => {
    const until = clock.aheadMs + 8_000;
    await vi.waitUntil(() => clock.aheadMs >= until, { interval: 1, timeout: 30_000 });
    return write(mutations);
  };
  await insert(Array.from({ length: 5 * KNOBS.batchRows }, (_, index) => ({ ...delayed('b'), uid: `${index}` })));
  expect(await store.scan('apiKey', null, 1)).toEqual([]);
});

test.each(['a', 'あ'])('commits share a record if their content was written ahead: 390 KB of %s', async (letter) => {
  const { store } = await memoryKeyspace();
  const payload = `"${letter.repeat(390_000 / Buffer.byteLength(letter))}"`;
  const commits = Array.from({ length: 20 }, (_, index) => [
    { table: 'delayed' as const, before: null, after: { ...delayed(`t${index}`), payload } },
  ]);
  await Promise.all(commits.map((changes) => store.writeAhead(changes)?.written));
  const append = vi.spyOn(Journal.prototype, 'append');
  await Promise.all(commits.map((changes) => store.commit(changes, [])));
  // The first commit may start a record of its own.
  expect(append.mock.calls.length).toBeLessThanOrEqual(2);
});
