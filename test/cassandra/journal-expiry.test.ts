import { expect, test } from 'vitest';
import { systemRuntime } from '../../src/storage/cassandra/cql/system-runtime.ts';
import { Journal, readRevisions } from '../../src/storage/cassandra/journal.ts';
import { JOURNAL } from '../../src/storage/cassandra/wide-tables.ts';
import { OutcomeUnknownError } from '../../src/storage/store.ts';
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

test('an unanswered commit does not count as refused if its journal has been deleted (Q2)', async () => {
  const data = new MemoryDatabase(Date.now);
  const database = connectTo(data);
  const journal = await Journal.open({ database, runtime: systemRuntime, log: { info() {}, warn() {} } }, Date.now);
  database.writeIf = async (mutations) => {
    if (!data.writeIf(mutations)) return { kind: 'refused' };
    data.write([{ kind: 'delete', table: JOURNAL, key: { server: journal.name }, time: Number.MAX_SAFE_INTEGER }]);
    return { kind: 'unknown', error: new Error('timed out') };
  };
  await expect(journal.append('[]', journal.nextTime(), 0)).rejects.toThrow(OutcomeUnknownError);
});
