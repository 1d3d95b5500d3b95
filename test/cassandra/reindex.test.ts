import { expect, test } from 'vitest';
import { shardOf } from '../../src/core/message-keys.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

test('a reindex writes nothing if its shard has left and returned during its read', async () => {
  const { store } = await memoryKeyspace();
  const { shardTable } = store;
  const view = await shardTable.view();
  const reindexing = store.checkpoints.reindex({ topic: 't', tier: 5 });
  shardTable.keep(shardTable.release([shardOf('t', store.shards)]));
  expect(shardTable.accept(view)).toHaveLength(1);
  await expect(reindexing).rejects.toThrow('has had another owner');
});
