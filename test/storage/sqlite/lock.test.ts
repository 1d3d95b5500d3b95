import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdirSync, openSync, readdirSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import Database from 'better-sqlite3';
import { expect, it, onTestFinished, vi } from 'vitest';
import { stageSqliteStore } from '../../../src/storage/sqlite/replace-file.ts';
import { SqliteStore } from '../../../src/storage/sqlite/store.ts';
import { tempDir, tempFile } from '../../support/temp.ts';
import { idsOf } from './fill.ts';
import { contents, opened } from './support.ts';

const WRITER = fileURLToPath(new URL('writer.ts', import.meta.url));

function spawnWriter(path: string): ChildProcess {
  const child = spawn(process.execPath, ['--import', 'tsx', WRITER, path], { stdio: ['ignore', 'pipe', 'pipe'] });
  onTestFinished(() => void child.kill('SIGKILL'));
  return child;
}

/** Starts a process that has the store open and writes to it; `lines` are its acknowledgements. */
async function startWriter(path: string): Promise<{ child: ChildProcess; lines: string[]; line(): Promise<unknown> }> {
  const child = spawnWriter(path);
  child.stderr!.pipe(process.stderr);
  const reader = createInterface({ input: child.stdout! });
  const lines: string[] = [];
  reader.on('line', (line) => lines.push(line));
  const line = () => once(reader, 'line');
  await line();
  return { child, lines, line };
}

it('refuses a file that another process has open, and says what to do', async () => {
  const path = tempFile();
  await startWriter(path);
  const open = () => new SqliteStore(path);
  expect(open).toThrow(expect.objectContaining({ name: 'StoreInUseError' }));
  expect(open).toThrow(`${path} is already open in another process`);
  expect(open).toThrow(/EBBMARK_URL/);
});

it('unlocks the file however the process ends, and keeps acknowledged commits', async () => {
  const path = tempFile();
  const { child, lines, line } = await startWriter(path);
  while (lines.length < 200) await line();
  child.kill('SIGKILL');
  await once(child, 'close');
  const store = opened(path);
  const acknowledged = lines.slice(1).map((text) => text.split(' ').map(Number) as [number, number]);
  for (let tier = 0; tier < 5; tier++) {
    const ids = await idsOf(store, tier);
    expect(ids).toEqual(ids.map((_, i) => i));
    const last = Math.max(...acknowledged.filter(([of]) => of === tier).map(([, id]) => id));
    expect(ids.length).toBeGreaterThan(last);
  }
  await store.close();
  expect(readdirSync(join(path, '..'))).toEqual(['queue.db']);
});

it('a restore refuses a running store as its source, although its WAL is empty', async () => {
  const path = tempFile();
  await opened(path).close();
  const server = new Database(path);
  onTestFinished(() => void server.close());
  server.exec('PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE; COMMIT');
  expect(statSync(`${path}-wal`).size).toBe(0);
  await expect(stageSqliteStore(path, tempFile())).rejects.toMatchObject({ name: 'StoreInUseError' });
});

it('refuses a file that this process has open, under any name, and keeps the lock', async () => {
  const directory = tempDir();
  const path = join(directory, 'store.db');
  const link = join(directory, 'link.db');
  const store = opened(path);
  symlinkSync(path, link);
  for (const name of [path, link, join(directory, '.', 'store.db')]) {
    expect(() => new SqliteStore(name)).toThrow('already open in this process');
  }
  // A thread, or a second copy of the package, has its own modules.
  vi.resetModules();
  const copy = await import('../../../src/storage/sqlite/store.ts');
  expect(() => new copy.SqliteStore(path)).toThrow('already open in this process');
  const other = spawnWriter(path);
  const errors = await other.stderr!.setEncoding('utf8').toArray();
  expect(errors.join('')).toContain('already open in another process');
  await store.close();
  await opened(path).close();
});

it('refuses a path in a missing directory', async () => {
  const directory = tempDir();
  expect(() => new SqliteStore(join(directory, 'a', 'store.db'))).toThrow(
    `the directory ${join(directory, 'a')} does not exist: create it, or correct the path`,
  );
  expect(readdirSync(directory)).toEqual([]);
});

it('takes an empty file for a new store', async () => {
  const path = tempFile();
  closeSync(openSync(path, 'w'));
  opened(path);
});

it('follows a symbolic link to the file', async () => {
  const directory = tempDir();
  mkdirSync(join(directory, 'elsewhere'));
  const target = join(directory, 'elsewhere', 'store.db');
  await opened(target).close();
  symlinkSync(target, join(directory, 'link.db'));
  const store = opened(join(directory, 'link.db'));
  expect(readdirSync(join(directory, 'elsewhere'))).toContain('store.db');
  await store.close();
  expect(readdirSync(directory)).toEqual(['elsewhere', 'link.db']);
});

it.each([
  ['a directory', (directory: string) => directory],
  ['a file below a file', (directory: string) => join(directory, 'file', 'store.db')],
])('says that %s cannot be a store', async (_, name) => {
  const directory = tempDir();
  writeFileSync(join(directory, 'file'), 'text');
  const before = contents(directory);
  expect(() => new SqliteStore(name(directory))).toThrow(expect.objectContaining({ name: 'StoreUnavailableError' }));
  expect(contents(directory)).toEqual(before);
});

it('lets only the owner read a new store and its WAL', () => {
  const path = tempFile();
  opened(path);
  expect([path, `${path}-wal`].map((file) => statSync(file).mode & 0o777)).toEqual([0o600, 0o600]);
});
