import { randomUUID } from 'node:crypto';
import {
  isolatedTransaction,
  lend,
  type SqliteDatabase,
  type SqliteStatement,
  serialized,
} from '../transaction/sqlite.ts';
import { type OutboxDatabase, WAITING_BYTES, type Waiting } from './database.ts';

const TABLES = /* sql */ `
  CREATE TABLE IF NOT EXISTS ebbmark_outbox ( -- tasks on their way to Ebbmark
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    key TEXT NOT NULL,
    topic TEXT NOT NULL,
    task TEXT NOT NULL,
    error TEXT -- why the queue refuses the task; set it to null to try again
  ) STRICT;
  CREATE TABLE IF NOT EXISTS ebbmark_done ( -- results of tasks whose effects are committed
    task TEXT PRIMARY KEY,
    result TEXT NOT NULL,
    ended_at INTEGER NOT NULL
  ) STRICT, WITHOUT ROWID;
  CREATE INDEX IF NOT EXISTS ebbmark_done_ended ON ebbmark_done (ended_at);
  CREATE TABLE IF NOT EXISTS ebbmark_relay (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    name TEXT NOT NULL,
    until INTEGER NOT NULL
  ) STRICT;`;

const SQL = {
  add: `INSERT INTO ebbmark_outbox (key, topic, task) VALUES (?, json_extract(?, '$.topic'), ?)`,
  leader: 'SELECT name, until FROM ebbmark_relay',
  lead: `INSERT INTO ebbmark_relay (id, name, until) VALUES (1, ?, ?)
    ON CONFLICT (id) DO UPDATE SET name = excluded.name, until = excluded.until`,
  waiting: `SELECT CAST(id AS TEXT) AS id, key, topic, task FROM ebbmark_outbox WHERE id IN (
      SELECT id FROM (
        SELECT id, sum(bytes) OVER (ORDER BY id) - bytes AS bytes_before FROM (
          SELECT id, octet_length(task) AS bytes FROM ebbmark_outbox
          WHERE error IS NULL AND topic NOT IN (SELECT value FROM json_each(?)) ORDER BY id LIMIT ?)
      ) WHERE bytes_before < ${WAITING_BYTES}
    ) ORDER BY ebbmark_outbox.id`,
  remove: 'DELETE FROM ebbmark_outbox WHERE id IN (SELECT CAST(value AS INTEGER) FROM json_each(?))',
  markRejected: 'UPDATE ebbmark_outbox SET error = ? WHERE id = CAST(? AS INTEGER)',
  result: 'SELECT result FROM ebbmark_done WHERE task = ?',
  end: 'INSERT INTO ebbmark_done (task, result, ended_at) VALUES (?, ?, ?)',
  prune: 'DELETE FROM ebbmark_done WHERE task IN (SELECT task FROM ebbmark_done WHERE ended_at < ? LIMIT ?)',
};

/**
 * The outbox in a SQLite database. A `publish` outside a transaction is committed at once.
 *
 * A handler of `once` may be async, but should not wait for anything slow. While it waits, other writes on the same
 * connection fail with SQLITE_READONLY, and writes on another connection block the event loop.
 */
export function sqlite<D extends SqliteDatabase>(database: D): OutboxDatabase<D, void> {
  return new SqliteOutbox(database);
}

class SqliteOutbox<D extends SqliteDatabase> implements OutboxDatabase<D, void> {
  readonly #database: D;
  readonly #statements = new WeakMap<SqliteDatabase, Map<string, SqliteStatement>>();

  constructor(database: D) {
    this.#database = database;
  }

  async prepare(): Promise<void> {
    this.#database.exec(TABLES);
  }

  add(connection: D, task: string): void {
    this.#sql(SQL.add, connection).run(randomUUID(), task, task);
  }

  lead(relay: string, leadMs: number): Promise<boolean> {
    return serialized(this.#database, () => {
      const leader = this.#sql(SQL.leader).get() as { readonly name: string; readonly until: number } | undefined;
      const now = Date.now();
      if (leader !== undefined && leader.name !== relay && leader.until > now) return false;
      this.#sql(SQL.lead).run(relay, now + leadMs);
      return true;
    });
  }

  waiting(limit: number, except: readonly string[]): Promise<readonly Waiting[]> {
    return serialized(this.#database, () => {
      // Returns no tasks while the user has a transaction open, because its tasks could still be rolled back.
      if (this.#database.inTransaction) return [];
      return this.#sql(SQL.waiting).all(JSON.stringify(except), limit) as Waiting[];
    });
  }

  remove(ids: readonly string[]): Promise<void> {
    return serialized(this.#database, () => void this.#sql(SQL.remove).run(JSON.stringify(ids)));
  }

  markRejected(id: string, error: string): Promise<void> {
    return serialized(this.#database, () => void this.#sql(SQL.markRejected).run(error, id));
  }

  once(task: string, timeoutMs: number, work: (transaction: D) => Promise<string>): Promise<string> {
    return isolatedTransaction(this.#database, async () => {
      const known = this.#sql(SQL.result).get(task) as { readonly result: string } | undefined;
      if (known !== undefined) return known.result;
      const result = await lend(this.#database, timeoutMs, work);
      this.#sql(SQL.end).run(task, result, Date.now());
      return result;
    });
  }

  prune(keepMs: number, limit: number): Promise<number> {
    return serialized(this.#database, () => Number(this.#sql(SQL.prune).run(Date.now() - keepMs, limit).changes));
  }

  #sql(text: string, database: SqliteDatabase = this.#database): SqliteStatement {
    const statements = this.#statements.getOrInsertComputed(database, () => new Map<string, SqliteStatement>());
    return statements.getOrInsertComputed(text, () => database.prepare(text));
  }
}
