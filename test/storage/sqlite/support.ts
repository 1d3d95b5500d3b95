import { createHash } from 'node:crypto';
import { copyFileSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { onTestFinished } from 'vitest';
import { type SqliteOptions, SqliteStore } from '../../../src/storage/sqlite/store.ts';
import { tempFile } from '../../support/temp.ts';

/** Opens a store that is closed when the test ends, if it isn't by then. */
export function opened(path: string, options?: SqliteOptions): SqliteStore {
  const store = new SqliteStore(path, options);
  onTestFinished(() => store.close());
  return store;
}

/** The hash of each file in a directory, by name. */
export function contents(directory: string): Readonly<Record<string, string>> {
  const hash = (name: string) =>
    createHash('sha256')
      .update(readFileSync(join(directory, name)))
      .digest('hex');
  return Object.fromEntries(
    readdirSync(directory)
      .sort()
      .map((name) => [name, hash(name)]),
  );
}

/** Copies a file and its WAL, as a crash would leave them now. @returns the path of the copy */
export function afterCrash(path: string, copy = tempFile()): string {
  for (const end of ['', '-wal']) copyFileSync(path + end, copy + end);
  return copy;
}

/** Counts rows in a file that no store has open. @param rows a table, with an optional `WHERE` clause */
export function countIn(path: string, rows: string): number {
  const db = new Database(path);
  const count = db.prepare<[], number>(`SELECT count(*) FROM ${rows}`).pluck().get()!;
  db.close();
  return count;
}
