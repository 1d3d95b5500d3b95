/**
 * Deletes trimmed tasks and expired rows in bulk: many rows per statement, without checking their versions.
 *
 * Avoid `(a, b) IN (SELECT …)` here, because SQLite 3.55 may scan the whole table for it. Use the rowid instead.
 */
import type { Database, Statement } from 'better-sqlite3';
import type { FittedTrim, TrimmedRange } from '../store.ts';
import { LIMIT } from './table-rows.ts';

/**
 * In `fit`, a large task counts as one more row for each this many bytes. It costs more to delete, because SQLite must
 * read all of its pages to free them.
 */
const BYTES_PER_ROW = 8 * 1024;

/** Builds the SQL expression for the size of a column's value, like `contentBytes` in `../tables.ts`. */
const bytesOf = (column: string): string =>
  `iif(substr(${column}, 1, 1) = '#', CAST(substr(${column}, 2) AS INTEGER), ifnull(octet_length(${column}), 0))`;

export class BulkDeletes {
  /** Whether the table `content` may have rows. If not, a trim skips it. */
  hasContent: boolean;
  readonly #tasks: Statement;
  readonly #content: Statement;
  readonly #largeTasks: Statement<unknown[], { readonly id: number; readonly bytes: number }>;
  readonly #messages: Statement;
  readonly #producers: Statement;

  constructor(db: Database) {
    const inRange = 'WHERE topic = ? AND tier = ? AND id >= ? AND id < ?';
    const isLarge = "(substr(payload, 1, 1) = '#' OR substr(result, 1, 1) = '#')";
    const expire = (table: string): Statement =>
      db.prepare(`DELETE FROM ${table} WHERE keep_until <= ? ORDER BY keep_until ${LIMIT}`);
    const bytes = ['metadata', 'history', 'progress', 'result', 'payload'].map(bytesOf).join(' + ');
    this.#largeTasks = db.prepare(
      `SELECT id, ${bytes} AS bytes FROM task ${inRange} AND bytes >= ${BYTES_PER_ROW} ORDER BY id`,
    );
    this.#tasks = db.prepare(`DELETE FROM task ${inRange}`);
    // CROSS JOIN makes SQLite begin with the tasks.
    const content = `SELECT content.rowid FROM task CROSS JOIN content USING (topic, uid) ${inRange} AND ${isLarge}`;
    this.#content = db.prepare(`DELETE FROM content WHERE rowid IN (${content})`);
    this.#messages = expire('message');
    this.#producers = expire('producer');
    this.hasContent = db.prepare('SELECT 1 FROM content LIMIT 1').get() !== undefined;
  }

  /** See `Store.fitTrim`. */
  fit({ topic, tier, from, to }: TrimmedRange, maxRows: number): FittedTrim {
    let extraRows = 0;
    for (const { id, bytes } of this.#largeTasks.iterate(topic, tier, from, to)) {
      extraRows += Math.floor(bytes / BYTES_PER_ROW);
      const rows = id + 1 - from + extraRows;
      if (rows >= maxRows) return { to: id + 1, rows };
    }
    return { to, rows: to - from + extraRows };
  }

  /** Deletes a range of tasks, and their rows in `content`. */
  trim({ topic, tier, from, to }: TrimmedRange): void {
    if (this.hasContent) this.#content.run(topic, tier, from, to);
    this.#tasks.run(topic, tier, from, to);
  }

  /** Deletes at most `limit` message ids whose dedup window is over. @returns how many it deleted */
  expireMessages(now: number, limit: number): number {
    return this.#messages.run(now, limit).changes;
  }

  /** Deletes at most `limit` expired receipts of producers. @returns how many it deleted */
  expireProducers(now: number, limit: number): number {
    return this.#producers.run(now, limit).changes;
  }
}
