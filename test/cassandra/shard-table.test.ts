import { expect, onTestFinished, test, vi } from 'vitest';
import { closeJournal, readJournal, readRecords } from '../../src/storage/cassandra/journal.ts';
import { startKeyspace } from '../../src/storage/cassandra/keyspace.ts';
import { joinKeyspace, takeIdleKeyspace } from '../../src/storage/cassandra/open-store.ts';
import { serversOf } from '../../src/storage/cassandra/shard-table.ts';
import { SERVER, SHARD } from '../../src/storage/cassandra/wide-tables.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

const PREFIX = {
  slot: 1,
  incarnation: 1,
  purgeKey: null,
  prefix: 'a/*',
  version: 1,
  settings: '{}',
  generation: 0,
  revision: 1,
  recent: '',
};
const ROUND = { shard: 0, slot: 0, version: 1, selection: '*', nextTopic: 'a', startedAt: 1, storedAt: 1 };

/** The stores of two servers. The first owns all shards. */
async function twoStores() {
  const { keyspace, store } = await memoryKeyspace();
  const other = await joinKeyspace(keyspace);
  onTestFinished(() => other.close());
  return { keyspace, store, other };
}

test('a poll reads one row of the shard table, and all rows only after a change', async () => {
  const { keyspace, store, other } = await twoStores();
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
  const released = store.shardTable.release([1]);
  await store.flushShards(released);
  await store.shardTable.give(released, second);
  expect((await poll()).owners).toEqual([first, second]);
  expect(await poll()).toEqual({ owners: [first, second], rows: 1 });
});

test.each([0, 1])("a poll does not cache a read that has %i of a batch's two shards", async (seen) => {
  const { keyspace, store, other } = await twoStores();
  const { database } = keyspace;
  const { read } = database;
  const formerRows = (await other.shardTable.view()).shards.slice(0, 2 - seen);
  const released = store.shardTable.release([0, 1]);
  await store.flushShards(released);
  await store.shardTable.give(released, other.shardTable.name);
  database.read = async (query) => {
    const found = await read(query);
    return query.table === SHARD ? found.map((row) => ({ ...row, ...formerRows[row.shard as number] })) : found;
  };
  const accept = async () => other.shardTable.accept(await other.shardTable.view());
  expect(await accept()).toHaveLength(seen);
  database.read = read;
  expect(await accept()).toHaveLength(2 - seen);
});

test.each([2, 8])('a keyspace of 4 shards refuses the snapshot of one with %i', async (shards) => {
  const [old, { keyspace }] = [await memoryKeyspace(undefined, shards), await memoryKeyspace(undefined, 4)];
  const open = () => startKeyspace(keyspace, { shards: null, consistency: 'global', isNew: false });
  await (await open()).close();
  const snapshot = await old.keyspace.database.scan({ table: SHARD, after: null, limit: 100 });
  await keyspace.database.write(snapshot.map((cells) => ({ kind: 'put', table: SHARD, cells, time: 1 })));
  await expect(open()).rejects.toThrow(`create it with the snapshot's number, such as shards=${shards}`);
});

test('a command that only reads sends heartbeats, so that no other command takes its keyspace', async () => {
  const { keyspace, store: first } = await memoryKeyspace();
  await first.close();
  const reopened = await startKeyspace(keyspace, { shards: null, consistency: 'global', isNew: false });
  const store = await takeIdleKeyspace(reopened);
  onTestFinished(() => store.close());
  const revision = async () =>
    (await serversOf(reopened)).servers.find(({ name }) => name === store.shardTable.name)!.revision!;
  const atOpen = await revision();
  await vi.waitUntil(async () => (await revision()) > atOpen, { timeout: 20_000 });
});

test("the periodic clean-up reads no record of a dead server's journal", async () => {
  const { keyspace, store, other: dead } = await twoStores();
  await dead.shardTable.announce(null, 'secret');
  await dead.commit([{ table: 'prefix', before: null, after: PREFIX }], []);
  await closeJournal(keyspace, dead.shardTable.name);
  const read = vi.spyOn(keyspace.database, 'read');
  await store.shardTable.cleanUp();
  expect(read.mock.settledResults.flatMap(({ value }) => value).flatMap(({ record }) => record ?? [])).toEqual([]);
  expect((await store.shardTable.view()).servers).toHaveLength(2);
});

test('a failover fetches only the records that the tables may lack', async () => {
  const { keyspace, store } = await memoryKeyspace();
  for (const slot of [1, 2, 3]) {
    // A scan flushes the row buffer.
    await store.scan('apiKey', null, 1);
    await store.commit([{ table: 'prefix', before: null, after: { ...PREFIX, slot } }], []);
  }
  const read = vi.spyOn(keyspace.database, 'read');
  const { heads } = await readJournal(keyspace, store.shardTable.name);
  expect(await readRecords(keyspace, store.shardTable.name, [...heads])).toMatchObject([{ cells: { slot: 3 } }]);
  expect(read.mock.settledResults.flatMap(({ value }) => value).filter(({ record }) => record)).toHaveLength(1);
});

test.each(['before', 'after'])('a hand-over %s a partial replay restores no deleted row (Q2)', async (when) => {
  const { keyspace, store, other } = await twoStores();
  // The write-behind skips this row, so only the journal has it.
  await store.commit([{ table: 'round', before: null, after: ROUND }], []);
  await store.commit([{ table: 'round', before: ROUND, after: null }], []);
  const released = store.shardTable.release([0]);
  await store.flushShards(released);
  const give = () => store.shardTable.give(released, other.shardTable.name);
  const { write } = keyspace.database;
  keyspace.database.write = async (mutations) => {
    await write(mutations.slice(0, 1));
    throw new Error('the replay ends here');
  };
  if (when === 'before') await give();
  await other.shardTable.take(released).catch(() => {});
  if (when === 'after') await give();
  keyspace.database.write = write;
  const view = await other.shardTable.view();
  if (other.shardTable.accept(view).length === 0) await other.shardTable.take([view.shards[0]!]);
  expect(other.owns(0)).toBe(true);
  expect(await other.read('round', [ROUND])).toEqual([null]);
});

test('a slow clean-up keeps the journal of a server that has taken a shard meanwhile (Q1)', async () => {
  const { keyspace, store, other } = await twoStores();
  const { shards } = await other.shardTable.view();
  const { read } = keyspace.database;
  keyspace.database.read = async (query) => {
    if (query.table !== SERVER) return read(query);
    await other.shardTable.take(shards);
    await other.commit([{ table: 'round', before: null, after: ROUND }], []);
    await closeJournal(keyspace, other.shardTable.name);
    await other.shardTable.announce(null, '');
    return read(query);
  };
  keyspace.clock.now = () => Date.now() + 1_000;
  await store.shardTable.cleanUp();
  expect((await readJournal(keyspace, other.shardTable.name)).heads).toHaveLength(1);
});
