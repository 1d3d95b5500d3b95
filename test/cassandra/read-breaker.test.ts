/** After a read has timed out, reads of its partition fail at once, until a probe gets an answer. */
import { expect, test, vi } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import { ReadBreaker } from '../../src/storage/cassandra/read-breaker.ts';
import type { RowsQuery } from '../../src/storage/cassandra/wide-column.ts';
import { WIDE_TABLES, wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { PartitionTimeoutError, StoreUnavailableError } from '../../src/storage/store.ts';
import { MemoryDatabase } from '../simulation/wide-column/memory-database.ts';
import { manualEnvironment } from '../support/manual-environment.ts';
import { connectTo, memoryKeyspace } from './memory-keyspace.ts';

/** A breaker whose first read, of these topics, has timed out. The partition of `a` hangs. */
async function afterTimeOut(...topics: readonly string[]) {
  const env = manualEnvironment();
  const node = { isHanging: true, reads: 0 };
  const readNode = async ({ key }: RowsQuery) => {
    node.reads++;
    if (node.isHanging && [key.topic].flat().includes('a')) throw new PartitionTimeoutError('no answer');
    return [];
  };
  const database = { ...connectTo(new MemoryDatabase(env.now)), read: readNode };
  const breaker = new ReadBreaker({
    database,
    runtime: { ...env, wall: env.now, soon: setImmediate },
    log: silentLogger,
  });
  const read = (...topic: string[]) => breaker.read({ table: wideTableOf('checkpoint'), key: { topic, segment: 0 } });
  await expect(read(...topics)).rejects.toThrow(PartitionTimeoutError);
  return { env, node, read };
}

test('only reads of the hanging partition are refused, and only until a probe succeeds', async () => {
  const { env, node, read } = await afterTimeOut('a');
  node.isHanging = false;
  await expect(read('b', 'a')).rejects.toThrow(PartitionTimeoutError);
  expect(await read('b')).toEqual([]);
  await env.advance(200);
  expect(await read('a')).toEqual([]);
});

test('a time-out of several partitions opens no breaker', async () => {
  const { read } = await afterTimeOut('b', 'a');
  expect(await read('b')).toEqual([]);
});

test('probes end a minute after the last read', async () => {
  const { env, node } = await afterTimeOut('a');
  await env.advance(61_000);
  node.reads = 0;
  await env.advance(10_000);
  expect(node.reads).toBe(0);
});

test('a store fails its ping while a table is unreadable, unless tasks do not need that table', async () => {
  const { keyspace, store } = await memoryKeyspace();
  const { database, breaker } = keyspace;
  const { read } = database;
  const tolerated: string[] = [];
  for (const table of WIDE_TABLES) {
    const outage = vi
      .spyOn(database, 'read')
      .mockImplementation((query) =>
        query.table === table ? Promise.reject(new StoreUnavailableError('no such table')) : read(query),
      );
    await expect(breaker.read({ table, key: {} })).rejects.toThrow('no such table');
    await store.ping().then(
      () => tolerated.push(table.name),
      () => {},
    );
    outage.mockRestore();
    await store.ping();
  }
  expect(tolerated).toEqual(['scanner', 'prefix_walk', 'history', 'schedule']);
});
