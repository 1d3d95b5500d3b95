/** The chunks of large content, on the simulator's database in memory. */
import { expect, test, vi } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { TableWriter } from '../../src/storage/cassandra/table-writer.ts';
import { JOURNAL, SERVER, wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import type { DelayedRow, TaskRow } from '../../src/storage/tables.ts';
import { type MemoryDatabase, tokenOfRow } from '../simulation/wide-column/memory-database.ts';
import { inCalmCluster } from '../simulation/world/calm-cluster.ts';
import { delayed, insertAll, log, put, task } from '../storage/rows.ts';
import { times } from '../support/times.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

const chunksIn = (data: MemoryDatabase) =>
  data.rowsOf(wideTableOf('delayed')).filter(({ part, version }) => part !== '' && version !== 0);

async function start() {
  const { data, keyspace, store } = await memoryKeyspace();
  let row: DelayedRow | null = null;
  return {
    store,
    keyspace,
    change: async (after: DelayedRow | null) => {
      await store.commit([{ table: 'delayed', before: row, after }], []);
      row = after;
    },
    /** Flushes the row buffer. Returns the stored row, and the number of stored chunks. */
    stored: async () => {
      await store.scan('apiKey', null, 1);
      const [found = null] = await keyspace.reader.find('delayed', [delayed('t')]);
      return [found, chunksIn(data).length];
    },
  };
}

const large = (letter: string, version: number): DelayedRow => ({
  ...delayed('t'),
  version,
  payload: `"${letter.repeat(20_000)}"`,
});

test.each([true, false])('only the last value of a column keeps its chunks (flushed between: %s)', async (flushes) => {
  const { change, stored } = await start();
  for (const [index, letter] of ['a', 'b', 'c', 'a'].entries()) {
    await change(large(letter, index + 1));
    if (flushes || index === 0) await stored();
  }
  expect(await stored()).toEqual([large('a', 4), 1]);
  await change({ ...large('a', 5), payload: '1' });
  expect(await stored()).toEqual([{ ...large('a', 5), payload: '1' }, 0]);
});

test('a row that is deleted before the tables have it leaves no chunks', async () => {
  const { change, stored } = await start();
  await change(large('a', 1));
  await change(null);
  expect(await stored()).toEqual([null, 0]);
});

test('a row that is deleted and stored again between two flushes is whole', async () => {
  const { change, stored } = await start();
  await change(large('a', 1));
  await stored();
  await change(null);
  await change(large('a', 1));
  expect(await stored()).toEqual([large('a', 1), 1]);
});

test('a value that comes back inline survives the deletion of its former chunks', async () => {
  const { store, stored } = await start();
  const row = { ...delayed('t'), payload: `"${'a'.repeat(2_000)}"` };
  // In a large commit, even small values go into chunks.
  const others = Array.from({ length: 600 }, (_, index) => put('delayed', null, { ...row, topic: `other/${index}` }));
  await store.commit([put('delayed', null, row), ...others], []);
  expect(await stored()).toEqual([row, 601]);
  const [between, back] = [
    { ...row, version: 2, payload: '1' },
    { ...row, version: 3 },
  ];
  await store.commit([put('delayed', row, between)], []);
  await store.commit([put('delayed', between, back)], []);
  expect(await stored()).toEqual([back, 600]);
});

test('a large value that its own decision replaces is not written ahead', async () => {
  const { store } = await start();
  const first = { ...delayed('t'), payload: `"${'a'.repeat(200_000)}"` };
  const changes = [put('delayed', null, first), put('delayed', first, { ...first, version: 2, payload: '1' })];
  expect(store.writeAhead(changes)).toBeNull();
});

test.each([
  ['small', '1'],
  ['large', `"${'a'.repeat(KNOBS.chunkCharacters - 2)}😀${'a'.repeat(KNOBS.chunkCharacters - 3)}"`],
])('reads of a task with a %s payload pass few of the deleted chunks under its key (Q10)', async (_, payload) => {
  const { store, keyspace, change, stored } = await start();
  const row = { ...delayed('t'), payload };
  await change(row);
  await stored();
  const { database } = keyspace;
  const deletePart = vi.spyOn(TableWriter.prototype, 'deletePart');
  for (let count = 0; count < 200; count++) {
    const unused = store.writeAhead([
      put('delayed', row, { ...row, payload: `"${'b'.repeat(KNOBS.writeAheadBytes)}"` }),
    ])!;
    await unused.written;
    unused.release();
  }
  await vi.waitFor(() => expect(deletePart).toHaveResolvedTimes(200));
  const reads = [vi.spyOn(database, 'read'), vi.spyOn(database, 'readRange')];
  expect(await keyspace.reader.find('delayed', [row])).toEqual([row]);
  expect((await keyspace.reader.range('delayed', row, '>=', row, 1)).rows).toEqual([row]);
  expect(reads.flatMap(({ mock }) => mock.settledResults.flatMap(({ value }) => value)).length).toBeLessThan(20);
});

test('a read of many tasks passes few of the deleted chunks under their keys (Q10)', async () => {
  const { data, keyspace, store } = await memoryKeyspace();
  const rows = times(60, (index) => task('t', KNOBS.segmentSize - 30 + index));
  await insertAll(store, 'task', rows);
  await insertAll(store, 'checkpoint', [{ ...log('t', 5), nextId: rows.at(-1)!.id + 1 }]);
  await store.scan('apiKey', null, 1);
  for (const { topic, tier, id } of rows) {
    const cells = { topic, tier, id, segment: Math.floor(id / KNOBS.segmentSize), version: 0 };
    const table = wideTableOf('task');
    data.write(times(40, (name) => ({ kind: 'put', table, cells: { ...cells, part: `payload/${name}.9` }, time: 1 })));
  }
  const pages = vi.spyOn(keyspace.database, 'readRange');
  expect(await store.readRange('task', rows[0]!, 50)).toEqual(rows.slice(0, 50));
  expect(pages.mock.calls.length).toBeLessThanOrEqual(3);
});

test('chunks that were written ahead go if their commit brings another value', async () => {
  const { store, change, stored } = await start();
  const ahead = store.writeAhead([put('delayed', null, { ...delayed('t'), payload: `"${'a'.repeat(200_000)}"` })]);
  await ahead!.written;
  expect(await stored()).toEqual([null, 4]);
  await change(delayed('t'));
  ahead!.release();
  await vi.waitFor(async () => expect(await stored()).toEqual([delayed('t'), 0]));
});

test('content that was written ahead for a duplicate goes when its call ends', () =>
  inCalmCluster({ servers: 1, shards: 2 }, async (loop, { running }, { cassandra: { data } }) => {
    const input = { messageId: 'm', payload: 'a'.repeat(200_000), delayMs: 60_000 };
    await Promise.all([1, 2, 3].map(() => running[0]!.queue.enqueue('t', input)));
    await loop.sleep(100);
    expect(chunksIn(data)).toHaveLength(4);
  }));

test.each([20_000, 200_000])('refused commits leave no chunks of %i characters under a key (Q10)', (length) =>
  inCalmCluster({ servers: 1, shards: 2 }, async (loop, servers, { cassandra: { data } }) => {
    const { queue } = servers.running[0]!;
    await queue.enqueue('t', { payload: 1, delayMs: 600_000 });
    const journal = tokenOfRow(JOURNAL, { server: data.rowsOf(SERVER)[0]!.server! });
    const written = vi.spyOn(TableWriter.prototype, 'writePart');
    for (let tries = 0; tries < 3; tries++) {
      data.hasQuorum = (token) => token !== journal;
      await expect(queue.enqueue('t', { payload: 'a'.repeat(length), delayMs: 600_000 })).rejects.toThrow();
      data.hasQuorum = () => true;
      await servers.untilHealthy();
    }
    await loop.sleep(100);
    expect(written).toHaveBeenCalled();
    expect(chunksIn(data)).toEqual([]);
  }),
);

test('an inline payload and an inline result reach the tables, although no single write can hold both', async () => {
  const { keyspace, store } = await memoryKeyspace();
  const write = vi.spyOn(keyspace.database, 'write').mockRejectedValue(new StoreUnavailableError('timed out'));
  // While this row's write is retried, the later changes of its partition merge in the row buffer.
  await store.commit([put('task', null, task('t', 1))], []);
  await vi.waitUntil(() => write.mock.calls.length > 0, { timeout: 20_000 });
  const content = `"${'a'.repeat(9_000_000)}"`;
  const ready = { ...task('t', 0), payload: content };
  const done = { ...ready, version: 2, result: content };
  await Promise.all([store.commit([put('task', null, ready)], []), store.commit([put('task', ready, done)], [])]);
  write.mockRestore();
  await store.scan('apiKey', null, 1);
  const [found] = (await keyspace.reader.find('task', [ready])) as TaskRow[];
  expect([found?.version, found?.payload === content, found?.result === content]).toEqual([2, true, true]);
});
