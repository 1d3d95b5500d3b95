import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { joinKeyspace } from '../../src/storage/cassandra/open-store.ts';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { pagesOf, type Store } from '../../src/storage/store.ts';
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

describe('the placeholders of deleted rows', () => {
  const keyRow = (id: string) => ({ id, version: 1, value: '{}' });
  const DELETED = Array.from({ length: 2_500 }, (_, index) => keyRow(`${10_000 + index}`));

  async function withPlaceholders() {
    const parts = await memoryKeyspace();
    await parts.store.commit(
      DELETED.map((before) => ({ table: 'apiKey', before, after: null })),
      [],
    );
    await parts.store.scan('apiKey', null, 1);
    return { ...parts, storedRows: () => parts.data.rowsOf(wideTableOf('apiKey')).length };
  }

  const list = async (store: Store) => (await Array.fromAsync(pagesOf(store, 'apiKey'))).flat();

  test('shrink to about one page after a few lists, and later lists write nothing', async () => {
    const { store, data, storedRows } = await withPlaceholders();
    for (let pass = 0; pass < 3; pass++) expect(await list(store)).toEqual([]);
    expect(storedRows()).toBeLessThanOrEqual(KNOBS.sharedPageRows + 2);
    const writes = vi.spyOn(data, 'write');
    await list(store);
    expect(writes).not.toHaveBeenCalled();
  });

  test('are merged without a row among them that the tables still lack', async () => {
    const { store, storedRows } = await withPlaceholders();
    const unwritten = [keyRow('10500'), keyRow('11500a')];
    for (const row of unwritten) await store.commit([put('apiKey', null, row)], []);
    expect(await list(store)).toEqual(unwritten);
    expect(storedRows()).toBeLessThan(DELETED.length / 2);
    expect(await store.scan('apiKey', null, 10)).toEqual(unwritten);
  });

  test('are merged without a row that the tables get during the read', async () => {
    const { store, keyspace } = await withPlaceholders();
    const late = keyRow('10500a');
    const placeholderRun = keyspace.reader.placeholderRun.bind(keyspace.reader);
    vi.spyOn(keyspace.reader, 'placeholderRun').mockImplementationOnce(async (...args) => {
      const run = await placeholderRun(...args);
      await store.commit([put('apiKey', null, late)], []);
      await store.scan('apiKey', null, 1);
      return run;
    });
    await list(store);
    expect(await store.scan('apiKey', null, 10)).toEqual([late]);
  });

  test('are not merged by a server that does not own them', async () => {
    const { keyspace, storedRows } = await withPlaceholders();
    const peer = await joinKeyspace(keyspace);
    onTestFinished(() => peer.close());
    await peer.commit([], []);
    await list(peer);
    expect(storedRows()).toBe(DELETED.length);
  });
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
