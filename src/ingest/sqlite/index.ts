/** `ebbmark/ingest/sqlite` stores records and positions in the user's SQLite database. */
import { UnrecoverableError } from '../../client/errors.ts';
import {
  type Input,
  type InputInfo,
  type InputState,
  type Keep,
  type ListInputs,
  type Move,
  type Opened,
  type Owner,
  type SinkPort,
  type Standing,
  WriteError,
  type WriteMoves,
} from '../ports.ts';

/** A connection of better-sqlite3, or of another library with the same methods. */
export interface SqliteDatabase {
  readonly inTransaction: boolean;
  exec(sql: string): unknown;
  prepare(sql: string): {
    run(...values: unknown[]): { readonly changes: number | bigint };
    get(...values: unknown[]): unknown;
    all(...values: unknown[]): unknown[];
  };
}

export interface SqliteOptions {
  /** The clock, in milliseconds since 1970. Default: the clock of this machine. */
  readonly now?: () => number;
}

const TABLES = /* sql */ `
  CREATE TABLE IF NOT EXISTS ebbmark_pipelines (
    name TEXT NOT NULL PRIMARY KEY,
    forgotten_to INTEGER NOT NULL DEFAULT 0 -- the latest end of a forgotten input
  ) STRICT, WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS ebbmark_inputs (
    pipeline TEXT NOT NULL,
    id TEXT NOT NULL,       -- SHA-256 of the input's identity
    name TEXT NOT NULL,
    state TEXT NOT NULL,    -- reading, waiting, done, dead
    owner TEXT NOT NULL,    -- the token of the last worker
    position TEXT,          -- records are stored up to this position. Null: none
    records INTEGER NOT NULL,
    error TEXT,
    input TEXT,             -- the input as JSON. Null: it is done
    opened_at INTEGER NOT NULL,
    updated_at INTEGER NOT NULL,
    PRIMARY KEY (pipeline, id)
  ) STRICT; -- With row ids. Without them, each row would change a page of its own, because the keys are random.
  CREATE INDEX IF NOT EXISTS ebbmark_inputs_done ON ebbmark_inputs (pipeline, updated_at) WHERE state = 'done';
  CREATE INDEX IF NOT EXISTS ebbmark_inputs_open ON ebbmark_inputs (pipeline, state, id) WHERE state <> 'done';`;

/**
 * Stores records in a SQLite database. `write` gets the connection with an open transaction. It may be async, but it must not wait
 * for anything except the database. Otherwise other code could join its transaction, because a SQLite connection has only one.
 *
 * Give the pipeline its own connection, with `PRAGMA journal_mode = WAL` and `PRAGMA synchronous = FULL`. Then acknowledged
 * records survive a power failure.
 */
export function sqlite<D extends SqliteDatabase>(database: D, options: SqliteOptions = {}): SinkPort<D> {
  return new SqliteSink(database, options.now ?? Date.now);
}

class SqliteSink<D extends SqliteDatabase> implements SinkPort<D> {
  readonly #database: D;
  readonly #now: () => number;
  #statements: Statements | null = null;
  /** Serialises calls, because a call during an async `write` would join its transaction. */
  #lastCall: Promise<unknown> = Promise.resolve();

  constructor(database: D, now: () => number) {
    this.#database = database;
    this.#now = now;
  }

  prepare(pipeline: string): Promise<void> {
    return this.#serialized(() => {
      this.#database.exec(TABLES);
      this.#checkDurability();
      this.#statements = statementsOf(this.#database);
      this.#statements.register.run(pipeline);
    });
  }

  open(owner: Owner, keys: readonly string[], revive: boolean): Promise<Opened> {
    return this.#serialized(() => {
      const now = this.#now();
      // Tries a read-only lookup first. Most inputs are new, and need no write transaction.
      const standings =
        this.#lookUp(owner, keys, revive, now, false) ??
        this.#transaction(() => this.#lookUp(owner, keys, revive, now, true)!);
      return { at: now, standings: standings as ReadonlyMap<string, Standing> };
    });
  }

  commit(owner: Owner, moves: readonly Move[], write: WriteMoves<D>): Promise<ReadonlySet<string>> {
    return this.#serialized(() =>
      this.#transaction(() => {
        const passed = this.#guard(owner, moves);
        if (passed.size === 0) return passed;
        const written = callWrite(() => write(this.#database, passed));
        return written === null ? passed : written.then(() => passed);
      }),
    );
  }

  prune(pipeline: string, { keepMs, keepInputs, leastMs }: Keep, limit: number): Promise<number> {
    const { countDone, lastOfOldest, deleteOldest, forgetTo } = this.#sql;
    return this.#serialized(() =>
      this.#transaction(() => {
        const remove = (olderMs: number, max: number): number => {
          if (max <= 0) return 0;
          const upTo = this.#now() - olderMs;
          const last = lastOfOldest.get(pipeline, upTo, max) as { readonly at: number | null };
          if (last.at === null) return 0;
          forgetTo.run(last.at, pipeline);
          return Number(deleteOldest.run(pipeline, pipeline, upTo, max).changes);
        };
        const aged = remove(keepMs, limit);
        const left = keepInputs === Number.POSITIVE_INFINITY ? 0 : (countDone.get(pipeline) as { n: number }).n;
        return aged + remove(leastMs, Math.min(left - keepInputs, limit - aged));
      }),
    );
  }

  list(pipeline: string, { state, after = '', limit }: ListInputs): Promise<readonly InputInfo[]> {
    return this.#serialized(() => {
      const { list, listOf } = this.#sql;
      const rows = state === undefined ? list.all(pipeline, after, limit) : listOf.all(pipeline, after, state, limit);
      return (rows as (InputInfo & { readonly input: string | null })[]).map((row) => ({
        ...row,
        input: row.input === null ? null : (JSON.parse(row.input) as Input),
      }));
    });
  }

  /** Looks up inputs, and takes over the free ones. @returns null if that needs a write, and `mayWrite` is false */
  #lookUp(
    { pipeline, token, commitTimeoutMs }: Owner,
    keys: readonly string[],
    revive: boolean,
    now: number,
    mayWrite: boolean,
  ): ReadonlyMap<string, Standing> | null {
    const standings = new Map<string, Standing>();
    const { get, take } = this.#sql;
    for (const key of keys) {
      const row = get.get(pipeline, key) as Row | undefined;
      if (row === undefined) standings.set(key, { is: 'new' });
      else if (row.state === 'done' || (row.state === 'dead' && !revive)) standings.set(key, { is: row.state });
      else {
        const staleInMs = row.updatedAt + 2 * commitTimeoutMs - now;
        if (row.state === 'reading' && row.owner !== token && staleInMs > 0) {
          standings.set(key, { is: 'taken', staleInMs });
          continue;
        }
        if (!mayWrite) return null;
        take.run(token, now, pipeline, key);
        standings.set(key, { is: 'mine', position: row.position });
      }
    }
    return standings;
  }

  #guard({ pipeline, token, commitTimeoutMs }: Owner, moves: readonly Move[]): Set<string> {
    const { insert, move } = this.#sql;
    const now = this.#now();
    const { forgottenTo } = this.#sql.forgottenTo.get(pipeline) as { readonly forgottenTo: number };
    const passed = new Set<string>();
    for (const { key, input, from, since, to, state, error, records } of moves) {
      const kept = state === 'done' ? null : JSON.stringify(input);
      let changes: number | bigint = 0;
      if (from.is === 'mine') {
        ({ changes } = move.run(state, to, records, error, kept, now, pipeline, key, token, from.position));
      } else if (since > forgottenTo + 2 * commitTimeoutMs) {
        ({ changes } = insert.run(pipeline, key, input.name, state, token, to, records, error, kept, now, now));
      }
      if (changes > 0) passed.add(key);
    }
    return passed;
  }

  /** Warns unless commits are synced. In WAL mode, better-sqlite3 defaults to `synchronous = NORMAL`. */
  #checkDurability(): void {
    const { synchronous } = this.#database.prepare('PRAGMA synchronous').get() as { readonly synchronous: number };
    const [main] = this.#database.prepare('PRAGMA database_list').all() as { readonly file: string | null }[];
    if (synchronous >= FULL || !main?.file) return;
    process.emitWarning(
      `${main.file}: a power failure can lose acknowledged records. Use: PRAGMA synchronous = FULL`,
      'EbbmarkIngestWarning',
    );
  }

  get #sql(): Statements {
    if (this.#statements === null) throw new Error('prepare() was not called');
    return this.#statements;
  }

  #serialized<R>(call: () => R | Promise<R>): Promise<R> {
    const answer = this.#lastCall.then(call);
    this.#lastCall = answer.catch(() => {});
    return answer;
  }

  /** Runs a transaction. If `work` is synchronous, so is this method, and no other code can join the transaction. */
  #transaction<R>(work: () => R | Promise<R>): R | Promise<R> {
    this.#database.exec('BEGIN IMMEDIATE');
    const commit = (answer: R): R => {
      this.#database.exec('COMMIT');
      return answer;
    };
    const rollBack = (error: unknown): never => {
      if (this.#database.inTransaction) this.#database.exec('ROLLBACK');
      throw error;
    };
    try {
      const answer = work();
      return answer instanceof Promise ? answer.then(commit).catch(rollBack) : commit(answer);
    } catch (error) {
      return rollBack(error);
    }
  }
}

/** Calls `write`, and wraps its errors in WriteError. Returns a promise if `write` is asynchronous, otherwise null. */
function callWrite(write: () => unknown): Promise<void> | null {
  let written: unknown;
  try {
    written = write();
  } catch (error) {
    throw new WriteError(error);
  }
  // Some query builders return objects that are not promises, but run when they are awaited.
  const isAsync = typeof (written as PromiseLike<unknown> | null | undefined)?.then === 'function';
  return isAsync ? settled(written as PromiseLike<unknown>) : null;
}

/**
 * Waits for an async `write`. Fails it if the event loop ran meanwhile, because other code could have joined its
 * transaction.
 */
async function settled(written: PromiseLike<unknown>): Promise<void> {
  let hasYielded = false;
  const turn = setImmediate(() => {
    hasYielded = true;
  });
  try {
    await written;
  } catch (error) {
    throw new WriteError(error);
  } finally {
    clearImmediate(turn);
  }
  if (hasYielded) {
    throw new WriteError(
      new UnrecoverableError(
        'write waited for something else than the database, so other code could join its transaction. Do such work in `read`',
      ),
    );
  }
}

/** The value of `PRAGMA synchronous` for FULL. */
const FULL = 2;

interface Row {
  readonly state: InputState;
  readonly owner: string;
  readonly position: string | null;
  readonly updatedAt: number;
}

type Statements = ReturnType<typeof statementsOf>;

const COLUMNS = 'id, name, state, position, records, error, input, opened_at AS openedAt, updated_at AS updatedAt';

function statementsOf(database: SqliteDatabase) {
  const sql = (text: string) => database.prepare(text);
  return {
    register: sql('INSERT INTO ebbmark_pipelines (name) VALUES (?) ON CONFLICT DO NOTHING'),
    forgottenTo: sql('SELECT forgotten_to AS forgottenTo FROM ebbmark_pipelines WHERE name = ?'),
    forgetTo: sql('UPDATE ebbmark_pipelines SET forgotten_to = max(forgotten_to, ?) WHERE name = ?'),
    get: sql(
      'SELECT state, owner, position, updated_at AS updatedAt FROM ebbmark_inputs WHERE pipeline = ? AND id = ?',
    ),
    take: sql(`UPDATE ebbmark_inputs SET state = 'reading', owner = ?, error = NULL, updated_at = ?
      WHERE pipeline = ? AND id = ?`),
    insert: sql(`INSERT INTO ebbmark_inputs
        (pipeline, id, name, state, owner, position, records, error, input, opened_at, updated_at)
      VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING`),
    move: sql(`UPDATE ebbmark_inputs
      SET state = ?, position = ?, records = records + ?, error = ?, input = ?, updated_at = ?
      WHERE pipeline = ? AND id = ? AND owner = ? AND position IS ? AND state = 'reading'`),
    countDone: sql(`SELECT count(*) AS n FROM ebbmark_inputs WHERE pipeline = ? AND state = 'done'`),
    lastOfOldest: sql(`SELECT max(updated_at) AS at FROM (SELECT updated_at FROM ebbmark_inputs
      WHERE pipeline = ? AND state = 'done' AND updated_at <= ? ORDER BY updated_at, id LIMIT ?)`),
    deleteOldest: sql(`DELETE FROM ebbmark_inputs WHERE pipeline = ? AND id IN (
      SELECT id FROM ebbmark_inputs WHERE pipeline = ? AND state = 'done' AND updated_at <= ?
      ORDER BY updated_at, id LIMIT ?)`),
    list: sql(`SELECT ${COLUMNS} FROM ebbmark_inputs WHERE pipeline = ? AND id > ? ORDER BY id LIMIT ?`),
    listOf: sql(`SELECT ${COLUMNS} FROM ebbmark_inputs
      WHERE pipeline = ? AND id > ? AND state = ? ORDER BY id LIMIT ?`),
  };
}
