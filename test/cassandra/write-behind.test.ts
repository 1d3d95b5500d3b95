import { expect, test } from 'vitest';
import { FencedError } from '../../src/storage/store.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { delayed, insertAll } from '../storage/rows.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

test('reads that wait for the tables fail when the server is fenced, not after their time-out', async () => {
  const { keyspace, store } = await memoryKeyspace();
  keyspace.database.write = () => Promise.reject(new FencedError('fenced'));
  await insertAll(store, 'delayed', [delayed('t')]);
  setKnobs({ unwrittenBytes: 0 });
  await expect(store.read('delayed', [delayed('t')])).rejects.toThrow('no longer writes');
  await expect(store.scan('apiKey', null, 1)).rejects.toThrow('no longer writes');
});

test.each([{ backlogPartitions: 1 }, { unwrittenBytes: 900 }])('the store is behind beyond %o', async (limit) => {
  setKnobs({ ...limit, writeBehindMs: 4 });
  const [{ keyspace, store }, writable] = [await memoryKeyspace(), Promise.withResolvers<void>()];
  const write = keyspace.database.write.bind(keyspace.database);
  keyspace.database.write = (mutations) => writable.promise.then(() => write(mutations));
  await insertAll(store, 'delayed', [delayed('a'), delayed('b')]);
  await expect.poll(store.isBehind).toBe(true);
  writable.resolve();
  await expect.poll(store.isBehind).toBe(false);
});
