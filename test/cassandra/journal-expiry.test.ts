import { expect, test } from 'vitest';
import { systemRuntime } from '../../src/storage/cassandra/cql/system-runtime.ts';
import { Journal, readRevisions } from '../../src/storage/cassandra/journal.ts';
import { MemoryDatabase } from '../simulation/wide-column/memory-database.ts';
import { connectTo } from './memory-keyspace.ts';

test('a journal expires after a day, unless it has had a commit', async () => {
  let now = Date.now();
  const database = connectTo(new MemoryDatabase(() => now));
  const connection = { database, runtime: systemRuntime, log: { info() {}, warn() {} } };
  const [used, unused] = [await Journal.open(connection, () => now), await Journal.open(connection, () => now)];
  await used.append(null, used.nextTime(), 0);
  now += 2 * 86_400_000;
  expect([...(await readRevisions(connection, [used.name, unused.name])).keys()]).toEqual([used.name]);
});
