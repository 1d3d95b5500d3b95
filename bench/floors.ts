import Database from 'better-sqlite3';
import { monotonicFactory } from 'ulid';
import { createTables, sqlName } from '../src/storage/sqlite/format.ts';
import type { TaskRow } from '../src/storage/tables.ts';
import { PAYLOAD } from './payload.ts';

/** The least that storing tasks can cost: writes `count` rows, `batch` a transaction, and tells how long it took. */
export interface Floor {
  /** Times each transaction, in milliseconds. */
  write(count: number, batch: number): readonly number[];
  close(): void;
}

/** A row as an enqueue writes it; its other columns are null. */
type NewRow = Pick<TaskRow, 'topic' | 'tier' | 'id' | 'version' | 'uid' | 'status' | 'priority' | 'attempt'> &
  Pick<TaskRow, 'enqueuedAt' | 'changedAt' | 'payload'>;

/**
 * The same rows in the same table, written by better-sqlite3 and nothing else, with the store's settings: without them
 * (the log's size above all) it would be slower, and no floor. Uids and rows are made beforehand.
 */
export function sqliteInsertFloor(path: string): Floor {
  const db = new Database(path);
  for (const pragma of [
    'locking_mode = EXCLUSIVE',
    'journal_mode = WAL',
    'synchronous = FULL',
    'wal_autocheckpoint = 4000',
    'cache_size = -32768',
  ]) {
    db.pragma(pragma);
  }
  createTables(db);
  const text = JSON.stringify(PAYLOAD);
  const ulid = monotonicFactory();
  let next = 0;
  const row = (at: number): NewRow => ({
    ...{ topic: 'bench', tier: 5, id: next++, version: 1, uid: ulid(), status: 'ready', priority: 5, attempt: 0 },
    ...{ era: 0, enqueuedAt: at, changedAt: at, payload: text },
  });
  const columns = Object.keys(row(0)).map(sqlName);
  const insert = db.prepare(`INSERT INTO task (${columns.join(', ')}) VALUES (${columns.map(() => '?').join(', ')})`);
  const insertAll = db.transaction((rows: readonly (readonly unknown[])[]) => {
    for (const row of rows) insert.run(row);
  });
  return {
    write: (count, batch) => {
      const at = Date.now();
      const groups = Array.from({ length: Math.ceil(count / batch) }, () =>
        Array.from({ length: batch }, () => Object.values(row(at))),
      );
      return groups.map((rows) => {
        const start = performance.now();
        insertAll(rows);
        return performance.now() - start;
      });
    },
    close: () => void db.close(),
  };
}
