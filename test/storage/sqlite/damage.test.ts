import { copyFileSync, readFileSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { describe, expect, it } from 'vitest';
import { PAGE_BYTES, SCHEMA } from '../../../src/storage/sqlite/format.ts';
import { SqliteStore } from '../../../src/storage/sqlite/store.ts';
import { tempDir, tempFile } from '../../support/temp.ts';
import { fill, idsOf, range } from './fill.ts';
import { contents, opened } from './support.ts';

const PAGE = PAGE_BYTES;

/** A cleanly closed store with 500 tasks. */
async function closedStore(): Promise<{ directory: string; path: string }> {
  const directory = tempDir();
  const path = join(directory, 'store.db');
  const store = opened(path);
  for (let n = 0; n < 500; n += 100) await fill(store, n, 100, 150);
  await store.close();
  return { directory, path };
}

/** A store as a crash leaves it: the file, and a WAL with several transactions. */
async function killedStore(): Promise<{ directory: string; path: string }> {
  const { path: closed } = await closedStore();
  const store = opened(closed);
  for (let n = 500; n < 600; n += 20) await fill(store, n, 20);
  const directory = tempDir();
  const path = join(directory, 'store.db');
  for (const end of ['', '-wal']) copyFileSync(`${closed}${end}`, `${path}${end}`);
  return { directory, path };
}

/** Changes bytes of a file; a negative offset counts from its end. */
function spoil(path: string, offset: number, bytes = 64): void {
  const content = readFileSync(path);
  const at = offset < 0 ? content.length + offset : offset;
  for (let i = at; i < Math.min(at + bytes, content.length); i++) content[i]! ^= 0xa5;
  writeFileSync(path, content);
}

function expectRefused(directory: string, path: string, text: RegExp | string, name = 'StoreDamagedError'): void {
  const before = contents(directory);
  for (let i = 0; i < 2; i++) {
    const open = () => new SqliteStore(path);
    expect(open).toThrow(expect.objectContaining({ name }));
    expect(open).toThrow(text);
    expect(open).toThrow(path);
    expect(contents(directory)).toEqual(before);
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
    const directory = tempDir();
    const path = join(directory, 'store.db');
    writeFileSync(path, content);
    expectRefused(directory, path, 'is not an Ebbmark store');
  });

  it('the first bytes of a header', async () => {
    const directory = tempDir();
    const path = join(directory, 'store.db');
    writeFileSync(path, 'SQLite format 3\0 and then');
    expectRefused(directory, path, 'cut off after 25 bytes');
  });

  it("another application's file, also with a log beside it", async () => {
    const directory = tempDir();
    const path = join(directory, 'other.db');
    sqliteFile(path, 77, 3);
    expectRefused(directory, path, 'another application (application_id 77)');
    const db = new Database(path);
    db.pragma('journal_mode = WAL');
    db.exec('INSERT INTO mine VALUES (1)');
    const copy = tempDir();
    for (const end of ['', '-wal']) copyFileSync(`${path}${end}`, join(copy, `other.db${end}`));
    db.close();
    expectRefused(copy, join(copy, 'other.db'), 'another application');
  });

  it('a store of a newer version', async () => {
    const { directory, path } = await closedStore();
    const db = new Database(path);
    db.pragma(`user_version = ${SCHEMA + 1}`);
    db.close();
    expectRefused(directory, path, `schema ${SCHEMA + 1}; this version knows up to ${SCHEMA}`);
  });

  it('a store of a newer version that was killed while it migrated', async () => {
    const { path: original } = await closedStore();
    const db = new Database(original);
    db.pragma(`user_version = ${SCHEMA + 1}`);
    const directory = tempDir();
    const path = join(directory, 'store.db');
    for (const end of ['', '-wal']) copyFileSync(`${original}${end}`, `${path}${end}`);
    db.close();
    expectRefused(directory, path, 'newer Ebbmark');
  });

  it.each([1, 3, 20])('a store without its last %i pages', async (pages) => {
    const { directory, path } = await closedStore();
    truncateSync(path, statSync(path).size - pages * PAGE);
    expectRefused(directory, path, /damaged: it is cut off after \d+ of \d+ bytes/);
  });

  it('a store cut in the middle of a page', async () => {
    const { directory, path } = await closedStore();
    truncateSync(path, statSync(path).size - 100);
    expectRefused(directory, path, 'damaged');
  });

  it.each([
    ['the page size', 16, 2],
    ['the schema', 100, 60],
    ['the schema text', PAGE - 300, 300],
    ['the head of a page', PAGE * 12, 12],
    ['the head of the last page', -PAGE, 12],
    ['whole pages', PAGE * 10, PAGE * 3],
  ])('a store with other bytes in %s', async (_, offset, bytes) => {
    const { directory, path } = await closedStore();
    spoil(path, offset, bytes);
    expectRefused(directory, path, path);
  });

  it('a SQLite file of ours without a table', async () => {
    const { directory, path } = await closedStore();
    const db = new Database(path);
    db.exec('DROP TABLE message');
    db.close();
    expectRefused(directory, path, 'the table message is missing');
  });

  it.each([1, 7])('a store of a development version, with schema %i', (schema) => {
    const directory = tempDir();
    const path = join(directory, 'store.db');
    sqliteFile(path, Buffer.from('Ebbn').readUInt32BE(), schema);
    expectRefused(directory, path, 'has a format that this version cannot read');
  });

  it('a store with the same schema version, but other columns', async () => {
    const { directory, path } = await closedStore();
    const db = new Database(path);
    db.exec('ALTER TABLE checkpoint RENAME COLUMN scan_cursor TO scan');
    db.close();
    expectRefused(directory, path, 'cannot read: it lacks checkpoint.scan_cursor');
  });
});

describe('after a crash', () => {
  it('the log is read, and nothing is left over', async () => {
    const { directory, path } = await killedStore();
    const store = opened(path);
    expect(await idsOf(store)).toHaveLength(600);
    await store.close();
    expect(Object.keys(contents(directory))).toEqual(['store.db']);
  });

  it('a log that was cut off in its last transaction loses that one alone', async () => {
    const { path } = await killedStore();
    truncateSync(`${path}-wal`, statSync(`${path}-wal`).size - 1000);
    expect(await idsOf(opened(path))).toEqual(range(0, 580));
  });

  it('a bad sector across the border of the last two transactions is found', async () => {
    const { directory, path } = await killedStore();
    const [wal, frame] = [readFileSync(`${path}-wal`), 24 + PAGE];
    let border = wal.length - frame;
    while (wal.readUInt32BE(border - frame + 4) === 0) border -= frame;
    spoil(`${path}-wal`, border - 256, 512);
    expectRefused(directory, path, 'of its log (-wal) is wrong');
  });

  it('the remains of transactions whose fsync failed are no damage', async () => {
    const { path: closed } = await closedStore();
    const [path, other] = [tempFile(), tempFile()];
    const store = opened(closed);
    await fill(store, 500, 20);
    for (const end of ['', '-wal']) copyFileSync(`${closed}${end}`, `${path}${end}`);
    // Each transaction begins at the same frame, and overwrites only the start of the one before.
    for (const pages of [30, 20, 19, 10]) {
      for (const end of ['', '-wal']) copyFileSync(`${closed}${end}`, `${other}${end}`);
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
    const { directory, path } = await killedStore();
    spoil(`${path}${end}`, offset, 8);
    expectRefused(directory, path, text);
  });

  it('a log whose file is empty or gone is not thrown away', async () => {
    const { directory, path } = await killedStore();
    truncateSync(path, 0);
    expectRefused(directory, path, 'the file is missing or empty, but its log (-wal) is not');
  });

  it('a creation that was cut off is begun again', async () => {
    const { path } = await closedStore();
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
