/** The chunks of large content, on the simulator's database in memory. */
import { expect, onTestFinished, test } from 'vitest';
import { systemRuntime } from '../../src/storage/cassandra/cql/system-runtime.ts';
import { startKeyspace } from '../../src/storage/cassandra/keyspace.ts';
import { takeKeyspace } from '../../src/storage/cassandra/open-store.ts';
import type { WideColumnDatabase } from '../../src/storage/cassandra/wide-column.ts';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import type { DelayedRow } from '../../src/storage/tables.ts';
import { allOf, MemoryDatabase } from '../simulation/wide-column/memory-database.ts';
import { delayed } from '../storage/rows.ts';

async function start() {
  const data = new MemoryDatabase(Date.now);
  const database: WideColumnDatabase = {
    ...{ name: 'memory', isClosed: false, warn() {}, close: async () => {} },
    read: async (query) => allOf(data.read(query)),
    readRange: async (query) => allOf(data.readRange(query)),
    scan: async (query) => allOf(data.scan(query)),
    write: async (mutations) => void data.write(mutations),
    writeIf: async (mutations) => ({ kind: data.writeIf(mutations) ? 'applied' : 'refused' }),
    readClocks: async () => [{ theirs: Date.now(), sentAt: performance.now(), answeredAt: performance.now() }],
  };
  const connection = { database, runtime: systemRuntime, log: { info() {}, warn() {} } };
  const keyspace = await startKeyspace(connection, { shards: 2, consistency: 'global', isNew: true });
  const store = await takeKeyspace(keyspace);
  onTestFinished(() => store.close());
  let row: DelayedRow | null = null;
  return {
    change: async (after: DelayedRow | null) => {
      await store.commit([{ table: 'delayed', before: row, after }], []);
      row = after;
    },
    /** Flushes the row buffer. Returns the stored row, and the number of stored chunks. */
    stored: async () => {
      await store.scan('apiKey', null, 1);
      const [found = null] = await keyspace.reader.find('delayed', [delayed('t')]);
      return [found, data.rowsOf(wideTableOf('delayed')).filter(({ part }) => part !== '').length];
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
