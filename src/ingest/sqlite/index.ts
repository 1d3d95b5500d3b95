/** `ebbmark/ingest/sqlite` stores records and positions in the user's SQLite database. */
import { UnrecoverableError } from '../../client/errors.ts';
import {
  fileOf,
  isolatedTransaction,
  lend,
  type SqliteDatabase,
  serialized,
  transaction,
} from '../../transaction/sqlite.ts';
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
import { codeOf } from '../rejects.ts';
import { type Statements, statementsOf, TABLES } from './sql.ts';

export type { SqliteDatabase };

export interface SqliteOptions {
  /** The clock, in milliseconds since 1970. Default: the clock of this machine. */
  readonly now?: () => number;
}

/**
 * Stores records in a SQLite database. `write` gets the connection with an open transaction. It may be async, but it
 * must not wait for anything except the database. Otherwise other code could join its transaction, because a SQLite
 * connection has only one. Prepare statements through the argument of `write`. A statement that was prepared directly
 * on the connection could still write after the transaction has ended.
 *
 * Give the pipeline its own connection, with `PRAGMA journal_mode = WAL` and `PRAGMA synchronous = FULL`. Then
 * acknowledged records survive a power failure.
 */
export function sqlite<D extends SqliteDatabase>(database: D, options: SqliteOptions = {}): SinkPort<D> {
  return new SqliteSink(database, options.now ?? Date.now);
}

class SqliteSink<D extends SqliteDatabase> implements SinkPort<D> {
  readonly #database: D;
  readonly #now: () => number;
  #statements: Statements | null = null;

  constructor(database: D, now: () => number) {
    this.#database = database;
    this.#now = now;
  }

  prepare(pipeline: string): Promise<void> {
    return serialized(this.#database, () => {
      this.#database.exec(TABLES);
      this.#checkDurability();
      this.#statements = statementsOf(this.#database);
      this.#statements.register.run(pipeline);
    });
  }

  open(owner: Owner, keys: readonly string[], revive: boolean): Promise<Opened> {
    return serialized(this.#database, () => {
      const now = this.#now();
      // Tries a read-only lookup first. Most inputs are new, and need no write transaction.
      const standings =
        this.#lookUp(owner, keys, revive, now, false) ??
        transaction(this.#database, () => this.#lookUp(owner, keys, revive, now, true)!);
      return { at: now, standings: standings as ReadonlyMap<string, Standing> };
    });
  }

  async commit(owner: Owner, moves: readonly Move[], write: WriteMoves<D>): Promise<ReadonlySet<string>> {
    const work = (): ReadonlySet<string> | Promise<ReadonlySet<string>> => {
      const passed = this.#guard(owner, moves);
      if (passed.size === 0) return passed;
      const written = callWrite(() => lend(this.#database, owner.commitTimeoutMs, (handle) => write(handle, passed)));
      return written === null ? passed : written.then(() => passed);
    };
    try {
      return await isolatedTransaction(this.#database, work);
    } catch (error) {
      // SQLite checks deferred foreign keys only at COMMIT. So a violation there counts as an error of `write`.
      throw codeOf(error) === FOREIGN_KEY && !(error instanceof WriteError) ? new WriteError(error) : error;
    }
  }

  prune(pipeline: string, { keepMs, keepInputs, leastMs }: Keep, limit: number): Promise<number> {
    const { countDone, lastOfOldest, deleteOldest, forgetTo } = this.#sql;
    return serialized(this.#database, () =>
      transaction(this.#database, () => {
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
    return serialized(this.#database, () => {
      const { list, listOf } = this.#sql;
      const rows = state === undefined ? list.all(pipeline, after, limit) : listOf.all(pipeline, after, state, limit);
      return rows.map(infoOf);
    });
  }

  partlyStored(pipeline: string, names: readonly string[]): Promise<readonly InputInfo[]> {
    const values = [pipeline, JSON.stringify(names)];
    return serialized(this.#database, () => this.#sql.partlyStored.all(...values, pipeline, ...values).map(infoOf));
  }

  /**
   * Looks up inputs, and takes over those without a live owner.
   * @returns null if a row needs an update and `mayWrite` is false
   */
  #lookUp(
    { pipeline, token, commitTimeoutMs }: Owner,
    keys: readonly string[],
    revive: boolean,
    now: number,
    mayWrite: boolean,
  ): ReadonlyMap<string, Standing> | null {
    const standings = new Map<string, Standing>();
    const { get, take, renew } = this.#sql;
    for (const key of keys) {
      const row = get.get(pipeline, key) as Row | undefined;
      if (row === undefined) standings.set(key, { is: 'new' });
      else if (row.state === 'dead' && !revive) standings.set(key, { is: 'dead' });
      else {
        const staleInMs = row.updatedAt + 2 * commitTimeoutMs - now;
        if (row.state === 'done') {
          if (staleInMs <= 0 && !mayWrite) return null;
          if (staleInMs <= 0) renew.run(now, pipeline, key);
          standings.set(key, { is: 'done' });
          continue;
        }
        if (row.state === 'reading' && row.owner !== token && staleInMs > 0) {
          standings.set(key, { is: 'taken', staleInMs });
          continue;
        }
        if (!mayWrite) return null;
        take.run(token, now, pipeline, key);
        const { position, failingSince } = row;
        standings.set(key, {
          is: 'mine',
          position,
          ...(failingSince !== null && { failingMs: now - failingSince }),
          ...(row.state === 'dead' && { wasDead: true }),
        });
      }
    }
    return standings;
  }

  #guard({ pipeline, token, commitTimeoutMs }: Owner, moves: readonly Move[]): Set<string> {
    const { insert, move, reject } = this.#sql;
    const now = this.#now();
    const { forgottenTo } = this.#sql.forgottenTo.get(pipeline) as { readonly forgottenTo: number };
    const passed = new Set<string>();
    for (const { key, input, from, since, to, state, error, failingMs, records, rejects } of moves) {
      const kept = state === 'done' ? null : JSON.stringify(input);
      const failingSince = failingMs === undefined ? null : Math.floor(now - failingMs);
      const columns = [to, records, error, failingSince, kept, now];
      let changes: number | bigint = 0;
      if (from.is === 'mine') {
        ({ changes } = move.run(state, ...columns, pipeline, key, token, from.position));
      } else if (since > forgottenTo + 2 * commitTimeoutMs) {
        ({ changes } = insert.run(pipeline, key, input.name, state, token, ...columns, now));
      }
      if (Number(changes) === 0) continue;
      passed.add(key);
      for (const bad of rejects) reject.run(pipeline, key, input.name, bad.next, bad.error, bad.data, now);
    }
    return passed;
  }

  /** Warns unless commits are synced. In WAL mode, better-sqlite3 defaults to `synchronous = NORMAL`. */
  #checkDurability(): void {
    const { synchronous } = this.#database.prepare('PRAGMA synchronous').get() as { readonly synchronous: number };
    const file = fileOf(this.#database);
    if (synchronous >= FULL || file === '') return;
    process.emitWarning(
      `${file}: a power failure can lose acknowledged records. Use: PRAGMA synchronous = FULL`,
      'EbbmarkIngestWarning',
    );
  }

  get #sql(): Statements {
    if (this.#statements === null) throw new Error('prepare() was not called');
    return this.#statements;
  }
}

function infoOf(row: unknown): InputInfo {
  const info = row as InputInfo & { readonly input: string | null };
  return { ...info, input: info.input === null ? null : (JSON.parse(info.input) as Input) };
}

const FOREIGN_KEY = 'SQLITE_CONSTRAINT_FOREIGNKEY';

/**
 * Wraps an error of `write`. A foreign key violation does not count as bad data, because the referenced row may still
 * arrive.
 */
function writeError(error: unknown): WriteError {
  const code = codeOf(error);
  return new WriteError(error, code !== FOREIGN_KEY && /^SQLITE_(?:CONSTRAINT|MISMATCH|TOOBIG)/.test(code));
}

/** Calls `write`, and wraps its errors in WriteError. Returns a promise if `write` is asynchronous, otherwise null. */
function callWrite(write: () => unknown): Promise<void> | null {
  let written: unknown;
  try {
    written = write();
  } catch (error) {
    throw writeError(error);
  }
  return written instanceof Promise ? settled(written) : null;
}

/**
 * Awaits the user's async `write`. Throws if `write` yielded to the event loop, because unrelated code could then have
 * run statements inside the open transaction.
 */
async function settled(written: Promise<unknown>): Promise<void> {
  let hasYielded = false;
  const turn = setImmediate(() => {
    hasYielded = true;
  });
  try {
    await written;
  } catch (error) {
    throw writeError(error);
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
  readonly failingSince: number | null;
  readonly updatedAt: number;
}
