/** The replay of a large journal takes bounded memory (Q10). Otherwise each server that tries a failover would crash. */
import { expect, test, vi } from 'vitest';
import { shardOf } from '../../src/core/message-keys.ts';
import { Journal } from '../../src/storage/cassandra/journal.ts';
import { difference, toRecord } from '../../src/storage/cassandra/record.ts';
import { TableWriter, WRITE_BYTES } from '../../src/storage/cassandra/table-writer.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { task } from '../storage/rows.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

const MAX_WRITES = 4;
const TASKS = Array.from({ length: 300 }, (_, index) => task(`t${index}`, 0));

/** A keyspace whose shards belong to a dead server. Only its three records have the tasks. */
async function afterCrash() {
  setKnobs({ unwrittenBytes: MAX_WRITES * WRITE_BYTES });
  const { keyspace, store } = await memoryKeyspace();
  const journal = await Journal.open(keyspace, Date.now);
  await store.shardTable.give(store.shardTable.release([0, 1]), journal.name);
  journal.advancePast((await store.shardTable.view()).shards[0]!.since!);
  for (const from of [0, 100, 200]) {
    const time = journal.nextTime();
    const rows = TASKS.slice(from, from + 100).map((row) => difference('task', null, row));
    await journal.append(toRecord(rows.map((cells) => ({ kind: 'row', table: 'task', cells, time }))), time, 0);
  }
  const take = async (waitMs?: number) =>
    store.shardTable.take((await store.shardTable.view()).shards, undefined, waitMs);
  return { database: keyspace.database, store, take };
}

test('a replay that waits for the tables holds few records and few writes', async () => {
  const { database, store, take } = await afterCrash();
  const [{ write }, recovery] = [database, Promise.withResolvers<void>()];
  database.write = (mutations) => recovery.promise.then(() => write(mutations));
  const [reads, writes] = [vi.spyOn(database, 'read'), vi.spyOn(TableWriter.prototype, 'write')];
  expect([await take(1), await take(1)]).toEqual([[], []]);
  expect(writes.mock.calls.length).toBe(MAX_WRITES);
  expect(reads.mock.settledResults.flatMap(({ value }) => value).filter(({ record }) => record).length).toBe(1);
  recovery.resolve();
  expect(await take()).toEqual([0, 1]);
  expect(await store.read('task', TASKS)).toEqual(TASKS);
});

test('a failover leaves out only the shard whose write has failed in an early part', async () => {
  const { database, take } = await afterCrash();
  const { write } = database;
  database.write = async (mutations) => {
    if (mutations.some((one) => one.kind === 'put' && one.cells.topic === 't0'))
      throw new StoreUnavailableError('no quorum');
    await write(mutations);
  };
  expect(await take()).toEqual([1 - shardOf('t0', 2)]);
});
