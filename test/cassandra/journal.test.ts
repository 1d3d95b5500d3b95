import { expect, test, vi } from 'vitest';
import { systemRuntime } from '../../src/storage/cassandra/cql/system-runtime.ts';
import { closeJournal, Journal, readRevisions } from '../../src/storage/cassandra/journal.ts';
import { JOURNAL } from '../../src/storage/cassandra/wide-tables.ts';
import { FencedError, OutcomeUnknownError, StoreUnavailableError } from '../../src/storage/store.ts';
import { MemoryDatabase } from '../simulation/wide-column/memory-database.ts';
import { connectTo, memoryKeyspace } from './memory-keyspace.ts';

test('a journal expires after a day, unless it has had a commit', async () => {
  let now = Date.now();
  const database = connectTo(new MemoryDatabase(() => now));
  const connection = { database, runtime: systemRuntime, log: { info() {}, warn() {} } };
  const [used, unused] = [await Journal.open(connection, () => now), await Journal.open(connection, () => now)];
  await used.append(null, used.nextTime(), 0);
  now += 2 * 86_400_000;
  expect([...(await readRevisions(connection, [used.name, unused.name])).keys()]).toEqual([used.name]);
});

test('a journal that is closed without a commit still expires', async () => {
  let now = Date.now();
  const data = new MemoryDatabase(() => now);
  const connection = { database: connectTo(data), runtime: systemRuntime, log: { info() {}, warn() {} } };
  await (await Journal.open(connection, () => now)).close();
  now += 2 * 86_400_000;
  expect(data.rowsOf(JOURNAL)).toEqual([]);
});

test('an unanswered commit does not count as refused if the connection is closed', async () => {
  const database = connectTo(new MemoryDatabase(Date.now));
  const journal = await Journal.open({ database, runtime: systemRuntime, log: { info() {}, warn() {} } }, Date.now);
  database.writeIf = async () => {
    Object.assign(database, { isClosed: true, read: () => Promise.reject(new StoreUnavailableError('closed')) });
    return { kind: 'unknown', error: new Error('timed out') };
  };
  await expect(journal.append('[]', journal.nextTime(), 0)).rejects.toThrow(OutcomeUnknownError);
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

async function newJournal() {
  const { keyspace } = await memoryKeyspace();
  const clock = { ms: 0 };
  const journal = await Journal.open({ ...keyspace, runtime: { ...keyspace.runtime, wall: () => clock.ms } }, Date.now);
  await journal.append(null, journal.nextTime(), 0);
  return { journal, clock, fence: () => closeJournal(keyspace, journal.name) };
}

type World = Awaited<ReturnType<typeof newJournal>>;
const DOUBTS: readonly (readonly [string, (world: World) => unknown])[] = [
  ['a day of silence', ({ clock }) => (clock.ms += 86_400_000)],
  [
    'a failed write',
    ({ journal }) => journal.whileOpen(() => Promise.reject(new StoreUnavailableError('reset'))).catch(() => {}),
  ],
];

test.each(DOUBTS)('after %s, a server writes to the tables only if it is not fenced', async (_, doubt) => {
  const world = await newJournal();
  const write = vi.fn(async () => {});
  await doubt(world);
  await world.journal.whileOpen(write);
  await world.fence();
  await doubt(world);
  await expect(world.journal.whileOpen(write)).rejects.toThrow(FencedError);
  expect(write).toHaveBeenCalledOnce();
});

test.each([
  ['arrives', (appending: Promise<void>) => appending],
  ['is fenced', (appending: Promise<void>) => expect(appending).rejects.toThrow(FencedError)],
])('a record that always times out, but %s, is sent only once', async (what, check) => {
  const { keyspace, data } = await memoryKeyspace();
  const database = { ...keyspace.database };
  const journal = await Journal.open({ ...keyspace, database }, Date.now);
  if (what === 'is fenced') await closeJournal(keyspace, journal.name);
  const writeIf = vi.spyOn(database, 'writeIf').mockImplementation(async (mutations) => {
    data.writeIf(mutations);
    return { kind: 'unknown', error: new Error('timed out') };
  });
  await check(journal.append('[]', journal.nextTime(), 0));
  expect(writeIf).toHaveBeenCalledOnce();
});
