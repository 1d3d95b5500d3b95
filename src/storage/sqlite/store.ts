/**
 * The store in a SQLite file. Each commit is one transaction, and blocks the process until it is on disk. Once SQLite
 * reports corruption that a reindex does not repair, the store refuses all reads and writes.
 */
import type { Database, Statement } from 'better-sqlite3';
import { SEGMENT_SIZE } from '../../core/bounds.ts';
import { type AuditableStore, logsInOrder } from '../auditable-store.ts';
import { afterTopic, type CheckpointWalk, wholeTopics } from '../checkpoint-walk.ts';
import type { ActivePage, TimerEntry, TimerPage } from '../indexes.ts';
import {
  type Change,
  type FittedTrim,
  OutcomeUnknownError,
  type Page,
  type Paged,
  pageOf,
  type StoreFile,
  StoreUnavailableError,
  TaskIdsTakenError,
  type TrimmedRange,
  type WriteAhead,
} from '../store.ts';
import { type ContentRow, type KeyOf, type Rows, TABLES, type Table } from '../tables.ts';
import { BulkDeletes } from './bulk-deletes.ts';
import { isConstraintError, isDamage, isDiskError, isUnconfirmed, sqliteCode, storeError } from './driver-errors.ts';
import { SCHEMA } from './file-format.ts';
import { FileGuard, type GuardLog } from './file-guard.ts';
import { CheckpointIndexes } from './indexes.ts';
import { Journal } from './journal.ts';
import { LargeContent } from './large-content.ts';
import { type OpenFile, openFile } from './open-file.ts';
import { Snapshots } from './snapshot.ts';
import { isDiskFull, Space, type Writes } from './space.ts';
import { type RowChange, TableRows } from './table-rows.ts';

/**
 * The back-off after a journal replay has failed to commit. Each write would repeat the replay, which can block for a
 * second. So if the replay took over `ms`, the store refuses writes for `pauseFactor` times the replay's duration.
 * After that pause, it still refuses them while the disk is full.
 */
const SLOW_REPLAY = { ms: 50, pauseFactor: 20 };

/**
 * The store throws this while it refuses writes after a slow journal replay (see `SLOW_REPLAY`). The write has not
 * begun, so the store skips the rollback.
 */
class ReplayPausedError extends StoreUnavailableError {}

export interface SqliteOptions {
  /** The clock, in milliseconds since 1970. Default: the clock of this machine. */
  readonly now?: () => number;
  /** The store is full when it uses this many bytes. Default: no limit. */
  readonly maxBytes?: number;
  readonly segmentSize?: number;
  /** `false`: refuse a file that is missing. Default: create it. */
  readonly migrate?: boolean;
  /** The logger that is told when the file disappears or returns, and when an index is damaged. */
  readonly log?: GuardLog;
}

type AllRows = { readonly [T in Table]: TableRows<T> };

/** A commit that writes message ids also deletes expired ones: as many as it writes, plus this number. */
const EXTRA_EXPIRIES = 10;
/** Content above this size has its own row, because SQLite rewrites the whole row when a part of it changes. */
const LARGE_BYTES = 4_096;
/** The maximum number of rows that one step trims. That takes about 5 ms. */
const TRIM_ROWS = 1_000;
/**
 * The maximum number of expired producer receipts that one step deletes. A receipt of 100 KB takes 0.4 ms to delete.
 */
const TRIM_RECEIPTS = 25;
/** The size of the test write that checks whether the disk works again after an error. */
const PROBE_BYTES = 64 * 1024;
/** `whenIdle` waits for at most this many turns of the event loop. */
const BUSY_TURNS = 8;
const REINDEX = 'REINDEX checkpoint_active; REINDEX checkpoint_timer';

export class SqliteStore implements AuditableStore, Writes {
  readonly description: string;
  readonly shards = 1;
  readonly segmentSize: number;
  readonly trimRows = TRIM_ROWS;
  readonly largeBytes = LARGE_BYTES;
  readonly file: StoreFile | null;
  readonly now: () => number;
  /** The number of committed transactions. */
  commits = 0;
  readonly #file: OpenFile;
  readonly #db: Database;
  readonly #path: string;
  readonly #maxBytes: number;
  readonly #snapshots: Snapshots | null;
  readonly #log: GuardLog | undefined;
  readonly #guard: FileGuard;
  readonly #tables: AllRows;
  readonly #indexes: CheckpointIndexes;
  readonly #journal: Journal;
  readonly #large: LargeContent;
  readonly #begin: Statement;
  readonly #end: Statement;
  readonly #deletes: BulkDeletes;
  readonly #pages: Statement<[], readonly [number, number, number]>;
  /** The length of the journal at the last `reclaim`. */
  #journalSeen = 0;
  /**
   * Whether the replay of the previous run's journal is committed. While this is false, the replayed rows exist only in
   * an open transaction, where reads can see them.
   */
  #isReplayed = false;
  /**
   * `tookMs`: the duration of the last journal replay. `retryAt`: the store refuses writes until this `performance.now`
   * time (see `SLOW_REPLAY`).
   */
  readonly #replay = { tookMs: 0, retryAt: 0 };
  /** Whether the disk has failed since the last commit. */
  #isDiskSuspect = false;
  /** The latest time up to which expired rows were deleted. It never decreases, even if the clock goes back. */
  #expiredUpTo = 0;
  #hasRepairedIndexes = false;
  #damage: unknown = null;

  /** @throws StoreInUseError, StoreDamagedError, StoreMissingError, StoreUnavailableError */
  constructor(path: string, options: SqliteOptions = {}) {
    const { now = Date.now, maxBytes, segmentSize = SEGMENT_SIZE, log } = options;
    const file = openFile(path, options.migrate);
    const { db } = file;
    this.description = `sqlite:${path}`;
    this.segmentSize = segmentSize;
    this.now = now;
    this.#file = file;
    this.#db = db;
    this.#path = path;
    this.#maxBytes = maxBytes ?? Number.POSITIVE_INFINITY;
    this.#log = log;
    this.#guard = new FileGuard(file, path, log, {
      hasSnapshot: () => this.#snapshots?.isOpen ?? false,
      beforeCheckpoint: () => {
        this.#rollBack();
        this.#snapshots?.cancel(`${path}: the backup was cancelled, because the file or its log (-wal) is gone`);
      },
    });
    const tables = Object.keys(TABLES).map((table) => [table, new TableRows(db, table as Table)]);
    this.#tables = Object.fromEntries(tables) as AllRows;
    try {
      this.#indexes = new CheckpointIndexes(db);
      this.#journal = new Journal(db, (table) => this.#tables[table] as TableRows<Table>);
      try {
        this.#commitReplay();
      } catch (error) {
        if (!isDiskError(error) && !this.#tryToRepairIndexes(error)) throw error;
        this.#rollBack();
        this.#isDiskSuspect = true;
      }
    } catch (error) {
      file.close();
      throw storeError(error, path);
    }
    this.#large = new LargeContent(db, this);
    this.#begin = db.prepare('BEGIN IMMEDIATE');
    this.#end = db.prepare('COMMIT');
    this.#deletes = new BulkDeletes(db);
    const sizes = 'SELECT page_count, freelist_count, page_size';
    this.#pages = db
      .prepare<[], readonly [number, number, number]>(
        `${sizes} FROM pragma_page_count, pragma_freelist_count, pragma_page_size`,
      )
      .raw();
    this.#snapshots = file.path === null ? null : new Snapshots(db, file.path);
    this.file = this.#snapshots === null ? null : this.#fileOf(file.path!, this.#snapshots, maxBytes ?? null);
    // Recreates the WAL if it was deleted. If that fails, /readyz reports it, and the guard's next check retries.
    this.#guard.start(() => this.#guarded(() => this.#prepareWrite()).catch(() => {}));
  }

  /**
   * Replays the journal in a transaction that stays open and writes nothing to disk. So reads see the replayed rows
   * even if the disk is full.
   */
  #beginReplay(): void {
    if (this.#isReplayed || this.#db.inTransaction) return;
    this.#db.pragma('cache_spill = OFF');
    this.#db.exec('BEGIN');
    const startedAt = performance.now();
    this.#journal.replay();
    this.#replay.tookMs = performance.now() - startedAt;
  }

  #commitReplay(): void {
    if (this.#isReplayed) return;
    const { retryAt } = this.#replay;
    if (retryAt > 0 && (performance.now() < retryAt || isDiskFull(this.#file.path!, PROBE_BYTES)))
      throw new ReplayPausedError(`${this.#path}: the disk is full, or has failed; nothing was written`);
    this.#beginReplay();
    const { tookMs } = this.#replay;
    if (tookMs > SLOW_REPLAY.ms) this.#replay.retryAt = performance.now() + SLOW_REPLAY.pauseFactor * tookMs;
    this.#db.exec('COMMIT');
    this.#db.pragma('cache_spill = ON');
    this.#isReplayed = true;
  }

  /** Ensures that the file and its WAL are in place, so that a restart will find the next write. */
  #prepareWrite(): void {
    this.#guard.assertInPlace();
    this.#guard.renewLostWal();
    this.#commitReplay();
  }

  /** Whether the used pages have reached `maxBytes`. Free pages do not count, because SQLite reuses them first. */
  isFull(): boolean {
    if (this.#maxBytes === Number.POSITIVE_INFINITY || !this.#db.open) return false;
    const [pages, free, size] = this.#pages.get()!;
    return (pages - free) * size >= this.#maxBytes;
  }

  ping(): Promise<void> {
    return this.#guarded(() => {
      this.#prepareWrite();
      this.#db.pragma('user_version');
      if (this.#isDiskSuspect) this.#journal.probe(PROBE_BYTES);
      this.#isDiskSuspect = false;
    });
  }

  async close(): Promise<void> {
    if (!this.#db.open) return;
    // Replaces a lost or orphaned WAL, which would otherwise hold up the next start.
    this.#guarded(() => this.#prepareWrite()).catch(() => {});
    this.#guard.stop();
    // Flushes the journal. If that fails, the next start replays it.
    if (!this.#journal.isEmpty) this.#guarded(() => this.#write([], [])).catch(() => {});
    const closeSnapshots = this.#snapshots?.close();
    this.#file.close();
    closeSnapshots?.();
  }

  read<T extends Table>(table: T, keys: readonly KeyOf<T>[]): Promise<readonly (Rows[T] | null)[]> {
    return this.#read(table, (rows) => {
      const found = keys.map((key) => rows.find(key));
      return table === 'content' ? found.map((row) => row && (this.#large.whole(row as ContentRow) as Rows[T])) : found;
    });
  }

  readRange<T extends 'task' | 'delayed' | 'checkpoint'>(
    table: T,
    from: KeyOf<T>,
    limit: number,
  ): Promise<readonly Rows[T][]> {
    return this.#read(table, (rows) => rows.from(from, limit));
  }

  // `readActive` and `readTimers` can ignore the journal, because it never defers a change of an indexed column.
  readActive(_shard: number, lanes: readonly number[], from: string, limit: number): Promise<ActivePage> {
    return this.#guarded(() => this.#indexes.active(lanes, from, limit));
  }

  readTimers(_shard: number, from: TimerEntry, limit: number): Promise<TimerPage> {
    return this.#guarded(() => this.#indexes.timers(from, limit));
  }

  async readPage<T extends Paged>(table: T, after: KeyOf<T> | null, limit: number): Promise<Page<T>> {
    return pageOf(await this.scan(table, after, limit), limit);
  }

  scan<T extends Table>(table: T, after: KeyOf<T> | null, limit: number): Promise<readonly Rows[T][]> {
    return this.#read(table, (rows) => rows.scan(after, limit));
  }

  #read<T extends Table, R>(table: T, read: (rows: TableRows<T>) => readonly R[]): Promise<readonly R[]> {
    return this.#guarded(() => {
      this.#beginReplay();
      return read(this.#tables[table] as TableRows<T>).map((row) => this.#journal.latest(table, row));
    });
  }

  readonly checkpoints: CheckpointWalk = {
    page: async (_slice, after, limit) => wholeTopics(await this.scan('checkpoint', afterTopic(after), limit), limit),
    unindexed: (logs) =>
      this.#read('checkpoint', (rows) =>
        logs.filter((log) => this.#indexes.lacks(log)).flatMap((log) => rows.find(log) ?? []),
      ),
    reindex: () =>
      this.#guarded(() => {
        this.#prepareWrite();
        this.#db.exec(REINDEX);
      }),
  };

  logsOfTasks(): AsyncIterable<KeyOf<'checkpoint'>> {
    return logsInOrder(async (table, after) => (await this.scan(table, after, 1))[0]);
  }

  readonly writeAhead = (changes: readonly Change[]): WriteAhead | null => this.#large.writeAhead(changes);

  readonly fitTrim = (range: TrimmedRange, maxRows: number): FittedTrim => {
    try {
      return this.#deletes.fit(range, maxRows);
    } catch {
      // Ignores the error here. The commit that deletes this range reads the same rows, and will report it.
      return { to: range.to, rows: maxRows };
    }
  };

  commit(changes: readonly Change[], trimmed: readonly TrimmedRange[], onRefused?: () => void): Promise<void> {
    return this.#guarded(() => {
      if (changes.length === 0 && trimmed.length === 0) return;
      try {
        this.#write(changes as unknown as readonly RowChange[], trimmed);
      } catch (error) {
        throw isConstraintError(error) ? this.#explainCollision(changes, error) : error;
      }
    }, onRefused);
  }

  /** Rolls back a commit whose insert has failed. @returns a TaskIdsTakenError if a task was the cause, else `error` */
  #explainCollision(changes: readonly Change[], error: unknown): unknown {
    this.#rollBack();
    const inserted = changes.flatMap((change) => (change.table === 'task' && !change.before ? change.after! : []));
    const topics = new Set(inserted.filter((row) => this.#tables.task.find(row) !== null).map(({ topic }) => topic));
    return topics.size > 0 ? new TaskIdsTakenError(topics, error) : error;
  }

  #write(all: readonly RowChange[], trimmed: readonly TrimmedRange[]): void {
    this.#prepareWrite();
    const now = this.#expiryTime();
    this.#begin.run();
    const { changes, committed } = this.#journal.write(all, trimmed);
    const messages: RowChange[] = [];
    // Moves message rows behind all other rows, because only consecutive rows of one table can share a statement.
    const others: RowChange[] = [];
    let newProducers = 0;
    for (const change of changes) {
      if (change.table === 'producer' && change.before === null) newProducers++;
      if (change.table === 'message') messages.push(change);
      else others.push(change.table === 'content' ? this.#ofContent(change) : change);
    }
    for (const rows of [others, messages]) {
      for (let at = 0; at < rows.length;) at += this.#tables[rows[at]!.table].write(rows, at, this.#expiredUpTo);
    }
    for (const range of trimmed) this.#deletes.trim(range);
    if (messages.length > 0) this.#deletes.expireMessages(now, messages.length + EXTRA_EXPIRIES);
    if (newProducers > 0) this.#deletes.expireProducers(now, 2 * newProducers);
    this.#commitTransaction();
    committed();
    this.commits++;
    this.#isDiskSuspect = false;
    this.#snapshots?.committed();
  }

  /** Returns the time up to which the caller may delete expired rows. */
  #expiryTime(): number {
    const now = this.now();
    this.#expiredUpTo = Math.max(this.#expiredUpTo, now);
    return now;
  }

  #ofContent(change: RowChange): RowChange {
    this.#deletes.hasContent = true;
    return { ...change, after: change.after && (this.#large.named(change.after as never) as never) };
  }

  async whenIdle(work: () => void): Promise<void> {
    for (let turn = 0; turn < BUSY_TURNS; turn++) {
      const { commits } = this;
      await new Promise((resolve) => setImmediate(resolve));
      if (this.commits === commits) break;
    }
    await this.#guarded(() => {
      this.#commitReplay();
      work();
    });
  }

  /**
   * Commits the open transaction.
   * @throws OutcomeUnknownError if the fsync failed, and the commit may still be in the WAL
   */
  #commitTransaction(): void {
    try {
      this.#end.run();
    } catch (error) {
      if (!isUnconfirmed(error)) throw error;
      this.#rollBack();
      // Despite the error, the commit may be in the WAL, where a restart would find it. So this runs a dummy
      // transaction, which overwrites the failed commit in the WAL.
      try {
        this.#db.pragma(`user_version = ${SCHEMA}`);
      } catch {
        const cause = { cause: error };
        throw new OutcomeUnknownError(`${this.#path}: the disk failed; a restart tells what it has stored`, cause);
      }
      throw error;
    }
  }

  async #guarded<T>(work: () => T, onFailure?: () => void): Promise<T> {
    if (!this.#db.open) throw new StoreUnavailableError(`${this.#path} is closed`);
    if (this.#damage !== null) throw this.#damage;
    try {
      return work();
    } catch (error) {
      onFailure?.();
      if (error instanceof ReplayPausedError) throw error;
      // Rolls back, unless SQLite has already done so, as it can on a full disk.
      this.#rollBack();
      this.#isDiskSuspect ||= isDiskError(error) || error instanceof OutcomeUnknownError;
      if (this.#tryToRepairIndexes(error))
        throw new StoreUnavailableError(`${this.#path}: an index lacked a row; nothing was written`, { cause: error });
      const storeFailure = storeError(error, this.#path);
      if (storeFailure !== error && isDamage(storeFailure)) this.#damage = storeFailure;
      throw storeFailure;
    }
  }

  /**
   * Rebuilds the indexes if a write fails on a missing index entry that the completion scanner has not repaired yet.
   * The store tries this only once, because a second fault points to a failing disk.
   * @returns whether the store can go on
   */
  #tryToRepairIndexes(error: unknown): boolean {
    if (sqliteCode(error) !== 'SQLITE_CORRUPT_INDEX' || this.#hasRepairedIndexes) return false;
    this.#hasRepairedIndexes = true;
    this.#log?.error({ err: error }, 'rebuilding the indexes, because one lacks a row; check the disk');
    try {
      this.#rollBack();
      this.#db.exec(`${REINDEX}; REINDEX message_end; REINDEX producer_end`);
      return true;
    } catch {
      return false;
    }
  }

  #rollBack(): void {
    if (this.#db.inTransaction) this.#db.exec('ROLLBACK');
  }

  #fileOf(path: string, snapshots: Snapshots, maxBytes: number | null): StoreFile {
    const space = new Space(this.#db, path, this, snapshots, maxBytes);
    return {
      space: () => space.now(),
      reclaim: async () => {
        await this.#flushIdleJournal();
        await this.#expireAll();
        await this.#large.sweep();
        await space.reclaim();
      },
      snapshot: () => {
        this.#guard.assertInPlace();
        // Drops an uncommitted replay. The copy still has the journal's records, and replays them when it is opened.
        this.#rollBack();
        return snapshots.begin();
      },
    };
  }

  /** Flushes the journal if it has not grown since the last call, so that its records stop counting for `maxBytes`. */
  async #flushIdleJournal(): Promise<void> {
    const { isEmpty, length } = this.#journal;
    if (!isEmpty && length === this.#journalSeen) await this.whenIdle(() => this.#write([], []));
    this.#journalSeen = length;
  }

  /** Deletes all expired message ids and receipts, because an idle store has no commits that would delete them. */
  async #expireAll(): Promise<void> {
    for (let isMore = true; isMore;) {
      await this.whenIdle(() => {
        const now = this.#expiryTime();
        isMore =
          this.#deletes.expireMessages(now, TRIM_ROWS) === TRIM_ROWS ||
          this.#deletes.expireProducers(now, TRIM_RECEIPTS) === TRIM_RECEIPTS;
      });
    }
  }
}
