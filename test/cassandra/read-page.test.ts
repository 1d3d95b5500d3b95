import { expect, test, vi } from 'vitest';
import { pagesOf } from '../../src/storage/store.ts';
import { log, put, task } from '../storage/rows.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

test('a page walks a bounded number of deleted rows (Q10)', async () => {
  const { store, data } = await memoryKeyspace();
  const keys = Array.from({ length: 3_000 }, (_, index) => ({ id: `z/${index}`, version: 1, value: '{}' }));
  await store.commit(
    keys.map((before) => ({ table: 'apiKey', before, after: null })),
    [],
  );
  // A scan first waits until the tables have all rows.
  await store.scan('apiKey', null, 1);
  const reads = vi.spyOn(data, 'readRange');
  expect(await store.readPage('apiKey', null, 10)).toMatchObject({ rows: [], last: { id: expect.any(String) } });
  expect(reads).toHaveBeenCalledTimes(3);
});

test('pages pass thousands of deleted rows in a few reads, and miss no row between them', async () => {
  const { store, data } = await memoryKeyspace();
  const keys = Array.from({ length: 3_000 }, (_, index) => ({ id: `${1_000 + index}`, version: 1, value: '{}' }));
  const live = [11, 500, 501, 2_999].map((index) => keys[index]!);
  await store.commit(
    keys.map((row) => ({
      table: 'apiKey',
      ...(live.includes(row) ? { before: null, after: row } : { before: row, after: null }),
    })),
    [],
  );
  await store.scan('apiKey', null, 1);
  const reads = vi.spyOn(data, 'readRange');
  const found = [];
  for await (const page of pagesOf(store, 'apiKey')) found.push(...page);
  expect(found).toEqual(live);
  expect(reads.mock.calls.length).toBeLessThan(20);
});

test('a read of a range of ids walks no trimmed segments beyond it', async () => {
  const { store, data } = await memoryKeyspace();
  const row = task('t', 9_999);
  await store.commit([put('task', null, row), put('checkpoint', null, { ...log('t', 5), nextId: 1_000_000 })], []);
  const reads = vi.spyOn(data, 'readRange');
  expect(await store.readRange('task', row, 200, row.id + 200)).toEqual([row]);
  expect(await store.readTaskHeads(row, 200)).toEqual([row]);
  expect(reads).toHaveBeenCalledTimes(4);
});
