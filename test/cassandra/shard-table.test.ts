import { expect, onTestFinished, test } from 'vitest';
import { joinKeyspace } from '../../src/storage/cassandra/open-store.ts';
import { SHARD } from '../../src/storage/cassandra/wide-tables.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

test('a poll reads one row of the shard table, and all rows only after a change', async () => {
  const { keyspace, store } = await memoryKeyspace();
  const other = await joinKeyspace(keyspace);
  onTestFinished(() => other.close());
  const { database } = keyspace;
  const { read } = database;
  let rows = 0;
  database.read = async (query) => {
    const found = await read(query);
    if (query.table === SHARD) rows += found.length;
    return found;
  };
  const poll = async () => {
    rows = 0;
    return { owners: (await other.shardTable.view()).shards.map(({ owner }) => owner), rows };
  };
  const [first, second] = [store.shardTable.name, other.shardTable.name];
  await poll();
  expect(await poll()).toEqual({ owners: [first, first], rows: 1 });
  await store.give(store.shardTable.release([1]), second);
  expect((await poll()).owners).toEqual([first, second]);
  expect(await poll()).toEqual({ owners: [first, second], rows: 1 });
});
