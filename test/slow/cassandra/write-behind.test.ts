/** Reads and writes between the journal and the tables: races, tombstones, old records, and the end of a server. */
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { openKeyspace } from '../../../src/storage/cassandra/cql/connect.ts';
import { Statements } from '../../../src/storage/cassandra/cql/statements.ts';
import { readJournal, readRecords, readRevisions } from '../../../src/storage/cassandra/journal.ts';
import { joinKeyspace } from '../../../src/storage/cassandra/open-store.ts';
import { type Change, pagesOf } from '../../../src/storage/store.ts';
import { delayed, message, put, task } from '../../storage/rows.ts';
import { keyspaceOf } from '../../support/cassandra/database.ts';
import { until } from '../../support/server-process.ts';
import { database, newKeyspace, openStore, queueOn, sharedKeyspace } from './support/keyspace.ts';

describe.skipIf(database === null)('the tables behind the journal', () => {
  const address = sharedKeyspace();

  async function joined() {
    const keyspace = await openKeyspace({ address });
    const store = await joinKeyspace(keyspace);
    onTestFinished(() => store.close().then(keyspace.close));
    // A scan first waits until the tables have all rows.
    return { keyspace, store, written: () => store.scan('apiKey', null, 1) };
  }

  it('return a row that leaves memory during the read', async () => {
    const { keyspace, store, written } = await joined();
    const find = keyspace.reader.find.bind(keyspace.reader);
    const resumes: (() => void)[] = [];
    keyspace.reader.find = async (table, keys) => {
      if (resumes.length < 2) await new Promise<void>((resolve) => resumes.push(resolve));
      return find(table, keys);
    };
    const row = message('mknown');
    await store.commit([put('message', null, row)], []);
    const older = store.read('message', [message('mother')]);
    await written();
    const newer = store.read('message', [row, message('mnew')]);
    resumes[0]!();
    await older;
    resumes[1]!();
    expect(await newer).toEqual([row, null]);
  });

  it('are not written again from records that they already have', async () => {
    const { keyspace, store, written } = await joined();
    const { name } = store.shardTable;
    const replayed = async () => readRecords(keyspace, name, [...(await readJournal(keyspace, name)).heads]);
    await store.commit([put('message', null, message('mold'))], []);
    await written();
    await store.commit([put('message', null, message('mnew'))], []);
    expect(await replayed()).toMatchObject([{ cells: { key: 'mnew' } }]);
    await written();
    await store.commit([], []);
    expect(await replayed()).toEqual([]);
  });

  it('have all rows when a store closes, also with writes under way, and no batch draws a warning', async () => {
    const { keyspace, store } = await joined();
    const write = keyspace.database.write.bind(keyspace.database);
    const statements = new Statements(keyspaceOf(address));
    const warnings: string[] = [];
    const client = await database!.connect();
    onTestFinished(() => client.shutdown());
    keyspace.database.write = async (mutations) => {
      const batch = mutations
        .map((mutation) => statements.write(mutation))
        .map(({ query, params }) => ({ query, params: [...params] }));
      warnings.push(...((await client.batch(batch, { prepare: true, logged: false })).info.warnings ?? []));
      await write(mutations);
    };
    const rows = Array.from({ length: 300 }, (_, index) =>
      task(`b/${index}`, 0, { payload: `"${'é'.repeat(index * 30)}"` }),
    );
    await store.commit(
      rows.map((row) => put('task', null, row)),
      [],
    );
    const scanning = store.scan('apiKey', null, 1);
    await store.close();
    await scanning;
    expect(await readRevisions(keyspace, [store.shardTable.name])).toEqual(new Map());
    expect(await keyspace.reader.find('task', rows)).toHaveLength(rows.length);
    expect(warnings).toEqual([]);
  });

  it('list rows in a few reads, however many were deleted between them', async () => {
    const store = await openStore(newKeyspace());
    const rows = Array.from({ length: 20_000 }, (_, index) => ({ id: `${100_000 + index}`, version: 1, value: '{}' }));
    const live = rows.filter((_, index) => index % 7_000 === 3_000);
    for (let at = 0; at < rows.length; at += 2_000) {
      const changeOf = (row: (typeof rows)[number]): Change =>
        live.includes(row) ? put('apiKey', null, row) : { table: 'apiKey', before: row, after: null };
      await store.commit(rows.slice(at, at + 2_000).map(changeOf), []);
      await store.scan('apiKey', null, 1);
    }
    await until(30_000, async () => {
      const pages = await Array.fromAsync(pagesOf(store, 'apiKey'));
      expect(pages.flat()).toEqual(live);
      expect(pages.length).toBeLessThanOrEqual(2 * (live.length + 1));
    });
    expect(await store.scan('apiKey', null, 10)).toEqual(live);
  });

  it('can be read after more deletions than Cassandra allows tombstones in a read', async () => {
    const store = await openStore(address);
    const dueAt = Date.now() + 86_400_000;
    const gone = (index: number): Change => {
      const before = { ...delayed('remind'), dueAt, uid: String(index).padStart(26, '0') };
      return { table: 'delayed', before, after: null };
    };
    for (let at = 0; at < 52_000; at += 2_000) {
      await store.commit(
        Array.from({ length: 2_000 }, (_, index) => gone(at + index)),
        [],
      );
      await store.scan('apiKey', null, 1);
    }
    expect(await store.readRange('delayed', { topic: 'remind', dueAt: 0, uid: '' }, 500)).toEqual([]);
    for await (const { topic } of store.logsOfTasks()) expect(topic).not.toBe('remind');
    await store.close();

    const queue = await queueOn(address);
    await queue.enqueue('remind', [
      { payload: 'soon', delayMs: 500 },
      { payload: 'last', runAt: dueAt + 1 },
    ]);
    expect(await queue.lease({ topics: ['remind'], waitMs: 20_000 })).toMatchObject([{ payload: 'soon' }]);
    // One page of a list does not pass all deleted tasks.
    const page = await queue.tasks('remind', { state: 'delayed' });
    expect(page).toEqual({ tasks: [], after: expect.any(String) });
    expect(await queue.tasks('remind', { state: 'delayed', after: page.after! })).not.toEqual(page);
    await queue.purge('remind');
    await vi.waitFor(async () => expect((await queue.topic('remind')).counts.delayed).toBe(0));
  }, 300_000);
});
