/** Transactions on the user's SQLite database. A connection has only one transaction, so all calls on it take turns. */
import { setImmediate } from 'node:timers/promises';
import { checkStatement, checkText, intercepted, transactionEnded, within } from './handle.ts';

export interface SqliteStatement {
  run(...values: unknown[]): { readonly changes: number | bigint };
  get(...values: unknown[]): unknown;
  all(...values: unknown[]): unknown[];
  /** Chooses between bigints and numbers for integers, in better-sqlite3. */
  safeIntegers?(isOn: boolean): unknown;
}

/** A connection of better-sqlite3, or of another library with the same methods. */
export interface SqliteDatabase {
  readonly inTransaction: boolean;
  exec(sql: string): unknown;
  prepare(sql: string): SqliteStatement;
}

/** The latest unfinished call on each database. The key is its path, or its connection if it is in memory. */
const lastCalls = new Map<string | SqliteDatabase, Promise<unknown>>();
const files = new WeakMap<SqliteDatabase, string>();

/** The path of a connection's database. Empty if it is in memory. */
export function fileOf(database: SqliteDatabase): string {
  if (!files.has(database)) {
    const [main] = database.prepare('PRAGMA database_list').all() as { readonly file: string | null }[];
    files.set(database, main?.file ?? '');
  }
  return files.get(database)!;
}

/**
 * Runs `call` after all earlier calls of this process on the same database. Overlapping calls on one connection would
 * share a transaction. On two connections, one call would block the event loop while it waits for the other's lock.
 */
export async function serialized<R>(database: SqliteDatabase, call: () => R | Promise<R>): Promise<R> {
  const key = fileOf(database) || database;
  const answer = (lastCalls.get(key) ?? Promise.resolve()).then(call);
  const ended: Promise<unknown> = answer
    .catch(() => {})
    .then(() => lastCalls.get(key) === ended && lastCalls.delete(key));
  lastCalls.set(key, ended);
  return answer;
}

/**
 * Runs user code in a transaction. It first lets earlier calls and pending promise callbacks finish. Otherwise an
 * unrelated callback could write inside the transaction, and a rollback would undo that write.
 */
export const isolatedTransaction = <R>(database: SqliteDatabase, work: () => R | Promise<R>): Promise<R> =>
  serialized(database, () => setImmediate().then(() => transaction(database, work)));

/** Runs a transaction. If `work` is synchronous, so is this function, and no other code can join the transaction. */
export function transaction<R>(database: SqliteDatabase, work: () => R | Promise<R>): R | Promise<R> {
  database.exec('BEGIN IMMEDIATE');
  const commit = (answer: R): R => {
    database.exec('COMMIT');
    return answer;
  };
  const rollBack = (error: unknown): never => {
    rollBackWhenFree(database);
    throw error;
  };
  try {
    const answer = work();
    return answer instanceof Promise ? answer.then(commit).catch(rollBack) : commit(answer);
  } catch (error) {
    return rollBack(error);
  }
}

/** How soon a rollback is tried again. */
const ROLLBACK_RETRY_MS = 1;

/**
 * Rolls back the open transaction, and ends its `WriteLock`. Both fail while other code has an open iterator on the
 * connection. Without a retry, the connection would stay read-only, and keep the file locked. A write between the end
 * of the iterator and the retry can still join the transaction, unless the `WriteLock` has made the connection
 * read-only.
 */
function rollBackWhenFree(database: SqliteDatabase): void {
  try {
    if (database.inTransaction) database.exec('PRAGMA query_only = OFF; ROLLBACK');
  } catch {
    setTimeout(rollBackWhenFree, ROLLBACK_RETRY_MS, database).unref();
  }
}

/**
 * Makes a connection read-only while its open transaction waits for I/O. Otherwise unrelated code could write into that
 * transaction, and a rollback would lose those writes.
 */
class WriteLock {
  readonly #database: SqliteDatabase;
  #state: 'open' | 'locking' | 'locked' | 'ended' = 'open';

  constructor(database: SqliteDatabase) {
    this.#database = database;
  }

  /** Allows writes now, and locks the connection again once all pending promise callbacks have run. */
  openBriefly(): void {
    if (this.#state === 'locking') return;
    this.#open('locking');
    queueMicrotask(() => process.nextTick(() => this.#lock()));
  }

  end(): void {
    this.#open('ended');
  }

  #open(next: 'locking' | 'ended'): void {
    if (this.#state === 'locked') this.#database.exec('PRAGMA query_only = OFF');
    this.#state = next;
  }

  #lock(): void {
    if (this.#state !== 'locking') return;
    try {
      this.#database.exec('PRAGMA query_only = ON');
      this.#state = 'locked';
    } catch {
      // The PRAGMA fails if the connection is closed or has an open iterator. In both cases the connection already
      // refuses writes, so it needs no lock.
      this.#state = 'open';
    }
  }
}

const isNamedParameters = (value: unknown): value is object =>
  typeof value === 'object' && value !== null && !ArrayBuffer.isView(value);

/**
 * Runs user code with a handle (a proxy of the connection) in the open transaction. The handle and its statements
 * refuse all calls once the code has returned or thrown, or after `timeoutMs`.
 * @returns a promise only if `work` is asynchronous
 */
export function lend<D extends SqliteDatabase, A>(
  database: D,
  timeoutMs: number,
  work: (handle: D) => A | PromiseLike<A>,
): A | Promise<A> {
  let isLent = true;
  /**
   * The iterators that the user's code has opened. `takeBack` closes them, because an open iterator blocks COMMIT and
   * ROLLBACK.
   */
  const iterators = new Set<Iterator<unknown>>();
  const lock = new WriteLock(database);
  const takeBack = (): void => {
    isLent = false;
    for (const iterator of iterators) iterator.return?.();
    lock.end();
  };
  const enter = (): void => {
    // Checks `inTransaction` too, because SQLite rolls back by itself on some errors, such as RAISE(ROLLBACK).
    if (!isLent || !database.inTransaction) throw transactionEnded();
    lock.openBriefly();
  };
  const lendStatement = (statement: SqliteStatement): SqliteStatement =>
    intercepted(
      statement,
      (action, values, run) => {
        enter();
        for (const value of values) checkText(isNamedParameters(value) ? Object.values(value) : value);
        const result = run(...values);
        if (action === 'iterate') iterators.add(result as Iterator<unknown>);
        return result;
      },
      { database: handle },
    );
  const handle: D = intercepted(database, (method, args, call) => {
    enter();
    checkStatement(args[0]);
    return method === 'prepare' ? lendStatement(call(...args) as SqliteStatement) : call(...args);
  });
  const end = (answer: A): A => {
    takeBack();
    if (database.inTransaction) return answer;
    throw new Error('a statement rolled the transaction back, and the function ignored its error');
  };
  let answer: A | PromiseLike<A>;
  try {
    lock.openBriefly();
    answer = work(handle);
  } catch (error) {
    takeBack();
    throw error;
  }
  // Tests for `then` instead of Promise, because some query builders return thenables that run only when awaited.
  if (typeof (answer as PromiseLike<A> | null | undefined)?.then !== 'function') return end(answer as A);
  return within(timeoutMs, 'the transaction on SQLite', answer as PromiseLike<A>).then(end, async (error: unknown) => {
    takeBack();
    // Delays the rollback until pending promise callbacks have run. The rollback then also undoes their writes, even
    // those that bypass the handle.
    await new Promise((resolve) => process.nextTick(resolve));
    throw error;
  });
}
