import { readFileSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import Database from 'better-sqlite3';
import { describe, expect, it } from 'vitest';
import { PAGE_BYTES, SCHEMA } from '../../../src/storage/sqlite/file-format.ts';
import { SqliteStore } from '../../../src/storage/sqlite/store.ts';
import { tempFile } from '../../support/temp.ts';
import { fill, idsOf, range } from './fill.ts';
import { afterCrash, contents, opened } from './support.ts';

const PAGE = PAGE_BYTES;

/** A cleanly closed store with 500 tasks. */
async function closedStore(): Promise<string> {
  const path = tempFile();
  const store = opened(path);
  for (let n = 0; n < 500; n += 100) await fill(store, n, 100, 150);
  await store.close();
  return path;
}

/** A store as a crash leaves it: the file, and a WAL with several transactions. */
async function killedStore(): Promise<string> {
  const closed = await closedStore();
  const store = opened(closed);
  for (let n = 500; n < 600; n += 20) await fill(store, n, 20);
  return afterCrash(closed);
}

/** Changes bytes of a file; a negative offset counts from its end. */
function spoil(path: string, offset: number, bytes = 64): void {
  const content = readFileSync(path);
  const at = offset < 0 ? content.length + offset : offset;
  for (let i = at; i < Math.min(at + bytes, content.length); i++) content[i]! ^= 0xa5;
  writeFileSync(path, content);
}

function expectRefused(path: string, text: RegExp | string, name = 'StoreDamagedError'): void {
  const before = contents(dirname(path));
  for (let i = 0; i < 2; i++) {
    const open = () => new SqliteStore(path);
    expect(open).toThrow(expect.objectContaining({ name }));
    expect(open).toThrow(text);
    expect(open).toThrow(path);
    expect(contents(dirname(path))).toEqual(before);
  }
}

const sqliteFile = (path: string, applicationId: number, schema: number): void => {
  const db = new Database(path);
  db.exec('CREATE TABLE mine (a)');
  db.pragma(`application_id = ${applicationId}`);
  db.pragma(`user_version = ${schema}`);
  db.close();
};

describe('a file that is not a whole store is refused and left as it is', () => {
  it.each([
    ['text', Buffer.from('This is a text file, not a database.\n'.repeat(500))],
    ['one byte', Buffer.from('S')],
    ['zeros', Buffer.alloc(8192)],
  ])('%s', async (_, content) => {
    const path = tempFile();
    writeFileSync(path, content);
    expectRefused(path, 'is not an Ebbmark store');
  });

  it('the first bytes of a header', async () => {
    const path = tempFile();
    writeFileSync(path, 'SQLite format 3\0 and then');
    expectRefused(path, 'cut off after 25 bytes');
  });

  it("another application's file, also with a log beside it", async () => {
    const path = tempFile();
    sqliteFile(path, 77, 3);
    expectRefused(path, 'another application (application_id 77)');
    const db = new Database(path);
    db.pragma('journal_mode = WAL');
    db.exec('INSERT INTO mine VALUES (1)');
    const copy = afterCrash(path);
    db.close();
    expectRefused(copy, 'another application');
  });

  it.each([
    [`PRAGMA user_version = ${SCHEMA + 1}`, `schema ${SCHEMA + 1}; this version knows up to ${SCHEMA}`],
    ['DROP TABLE message', 'the table message is missing'],
    ['ALTER TABLE checkpoint RENAME COLUMN scan_cursor TO scan', 'cannot read: it lacks checkpoint.scan_cursor'],
  ])('a store with another schema: %s', async (sql, text) => {
    const path = await closedStore();
    new Database(path).exec(sql).close();
    expectRefused(path, text);
  });

  it('a store of a newer version that was killed while it migrated', async () => {
    const original = await closedStore();
    const db = new Database(original);
    db.pragma(`user_version = ${SCHEMA + 1}`);
    const path = afterCrash(original);
    db.close();
    expectRefused(path, 'newer Ebbmark');
  });

  it.each([1, 3, 20])('a store without its last %i pages', async (pages) => {
    const path = await closedStore();
    truncateSync(path, statSync(path).size - pages * PAGE);
    expectRefused(path, /damaged: it is cut off after \d+ of \d+ bytes/);
  });

  it('a store cut in the middle of a page', async () => {
    const path = await closedStore();
    truncateSync(path, statSync(path).size - 100);
    expectRefused(path, 'damaged');
  });

  it.each([
    ['the page size', 16, 2],
    ['the schema', 100, 60],
    ['the schema text', PAGE - 300, 300],
    ['the head of a page', PAGE * 12, 12],
    ['the head of the last page', -PAGE, 12],
    ['whole pages', PAGE * 10, PAGE * 3],
  ])('a store with other bytes in %s', async (_, offset, bytes) => {
    const path = await closedStore();
    spoil(path, offset, bytes);
    expectRefused(path, path);
  });

  it.each([1, 7])('a store of a development version, with schema %i', (schema) => {
    const path = tempFile();
    sqliteFile(path, Buffer.from('Ebbn').readUInt32BE(), schema);
    expectRefused(path, 'has a format that this version cannot read');
  });
});

describe('after a crash', () => {
  it('the log is read, and nothing is left over', async () => {
    const path = await killedStore();
    const store = opened(path);
    expect(await idsOf(store)).toHaveLength(600);
    await store.close();
    expect(Object.keys(contents(dirname(path)))).toEqual(['queue.db']);
  });

  it('a log that was cut off in its last transaction loses that one alone', async () => {
    const path = await killedStore();
    truncateSync(`${path}-wal`, statSync(`${path}-wal`).size - 1000);
    expect(await idsOf(opened(path))).toEqual(range(0, 580));
  });

  it('a bad sector across the border of the last two transactions is found', async () => {
    const path = await killedStore();
    const [wal, frame] = [readFileSync(`${path}-wal`), 24 + PAGE];
    let border = wal.length - frame;
    while (wal.readUInt32BE(border - frame + 4) === 0) border -= frame;
    spoil(`${path}-wal`, border - 256, 512);
    expectRefused(path, 'of its log (-wal) is wrong');
  });

  it('the remains of transactions whose fsync failed are no damage', async () => {
    const closed = await closedStore();
    const [path, other] = [tempFile(), tempFile()];
    const store = opened(closed);
    await fill(store, 500, 20);
    afterCrash(closed, path);
    // Each transaction begins at the same frame, and overwrites only the start of the one before.
    for (const pages of [30, 20, 19, 10]) {
      afterCrash(closed, other);
      const db = new Database(other);
      db.prepare('INSERT INTO journal (number, record) VALUES (1, ?)').run('{}'.padEnd(pages * PAGE));
      writeFileSync(`${path}-wal`, readFileSync(`${other}-wal`), { flag: 'r+' });
      db.close();
    }
    expect(await idsOf(opened(path))).toEqual(range(0, 520));
  });

  it.each([
    ['the file', '', PAGE * 12, /damaged/],
    ['the header of the log', '-wal', 8, 'the header of its log (-wal) is wrong'],
    ['the first frame of the log', '-wal', 32 + 24 + 100, 'frame 0 of its log (-wal) is wrong'],
    ['the head of a frame', '-wal', 32 + (24 + PAGE) * 5, 'frame 5 of its log (-wal) is wrong'],
    ['a frame in the middle', '-wal', 32 + (24 + PAGE) * 6 + 500, 'frame 6 of its log (-wal) is wrong'],
  ])('other bytes in %s are found, and both are left as they are', async (_, end, offset, text) => {
    const path = await killedStore();
    spoil(`${path}${end}`, offset, 8);
    expectRefused(path, text);
  });

  it('a log whose file is empty or gone is not thrown away', async () => {
    const path = await killedStore();
    truncateSync(path, 0);
    expectRefused(path, 'the file is missing or empty, but its log (-wal) is not');
  });

  it('a creation that was cut off is begun again', async () => {
    const path = await closedStore();
    const file = readFileSync(path);
    // The file is not in WAL mode yet, and its rollback journal truncates it to no pages.
    file.fill(1, 18, 20);
    writeFileSync(path, file);
    const journal = Buffer.alloc(512);
    journal.write('d9d505f920a163d7', 'hex');
    journal.writeUInt32BE(512, 20);
    journal.writeUInt32BE(PAGE, 24);
    writeFileSync(`${path}-journal`, journal);
    const store = opened(path);
    expect(await idsOf(store)).toEqual([]);
    await fill(store, 0, 1);
  });
});

describe('damage met at run time', () => {
  it('is reported, and nothing more is written', async () => {
    const path = tempFile();
    const before = opened(path);
    // More than SQLite keeps in memory.
    for (let n = 0; n < 500; n += 50) await fill(before, n, 50, 150_000);
    await before.close();
    const store = opened(path);
    spoil(path, PAGE, statSync(path).size - PAGE);
    await expect(idsOf(store)).rejects.toMatchObject({ name: 'StoreDamagedError' });
    await expect(fill(store, 500, 1)).rejects.toMatchObject({ name: 'StoreDamagedError' });
    await expect(store.ping()).rejects.toMatchObject({ name: 'StoreDamagedError' });
  });
});
