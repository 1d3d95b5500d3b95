/** Bulk deletes remove many rows with one statement, and check no versions: trimmed ranges of a log, and expired message ids. */
import type { Database, Statement } from 'better-sqlite3';
import type { TrimmedRange } from '../store.ts';
import { LIMIT } from './table-rows.ts';

export class BulkDeletes {
  /** Whether the table `content` may have rows. If not, a trim skips it. */
  hasContent: boolean;
  readonly #tasks: Statement;
  readonly #content: Statement;
  readonly #messages: Statement;

  constructor(db: Database) {
    const inRange = 'FROM task WHERE topic = ? AND tier = ? AND id >= ? AND id < ?';
    const isLarge = "(substr(payload, 1, 1) = '#' OR substr(result, 1, 1) = '#')";
    const expired = `SELECT topic, key FROM message WHERE keep_until <= ? ORDER BY keep_until ${LIMIT}`;
    this.#tasks = db.prepare(`DELETE ${inRange}`);
    this.#content = db.prepare(
      `DELETE FROM content WHERE (topic, uid) IN (SELECT topic, uid ${inRange} AND ${isLarge})`,
    );
    this.#messages = db.prepare(`DELETE FROM message WHERE (topic, key) IN (${expired})`);
    this.hasContent = db.prepare('SELECT 1 FROM content LIMIT 1').get() !== undefined;
  }

  /** Deletes a range of tasks, and their large content. */
  trim({ topic, tier, from, to }: TrimmedRange): void {
    if (this.hasContent) this.#content.run(topic, tier, from, to);
    this.#tasks.run(topic, tier, from, to);
  }

  /** Deletes at most `limit` message ids whose dedup window is over. @returns how many it deleted */
  expireMessages(now: number, limit: number): number {
    return this.#messages.run(now, limit).changes;
  }
}
