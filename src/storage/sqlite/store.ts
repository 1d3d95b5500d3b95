/**
 * The store in a SQLite file. Each commit is one transaction, and blocks the process until it is on disk. If the file
 * is deleted or moved, the store refuses changes, because they would be lost. After the first sign of damage, it writes
 * nothing more.
 */
import type { Database, Statement } from 'better-sqlite3';
import { SEGMENT_SIZE } from '../../core/bounds.ts';
import { afterTopic, type CheckpointWalk, wholeTopics } from '../checkpoint-walk.ts';
import { logsInOrder, type ScannedStore } from '../scanned-store.ts';
import type { StoreFile } from '../store.ts';
import {
  type Change,
  type Listed,
  OutcomeUnknownError,
  type Paged,
  StoreUnavailableError,
  type TrimmedRange,
} from '../store.ts';
import { type ContentRow, isActive, type KeyOf, type Rows, TABLES, type Table } from '../tables.ts';
import { isDamage, isOfDisk, isUnconfirmed, storeError } from './driver-errors.ts';
import { SCHEMA } from './format.ts';
import { Journal } from './journal.ts';
import { LargeContent } from './large-content.ts';
import { type OpenFile, openFile } from './open-file.ts';
import { Snapshots } from './snapshot.ts';
import { Space, type Writes } from './space.ts';
import { LIMIT, type RowChange, TableRows } from './table-rows.ts';

export interface SqliteOptions {
  /** The clock, in milliseconds since 1970. Default: the clock of this machine. */
  readonly now?: () => number;
  /** The store is full when it uses this many bytes. Default: no limit. */
  readonly maxBytes?: number;
  readonly segmentSize?: number;
  /** `false`: refuse a file that is missing. Default: create it. */
  readonly migrate?: boolean;
  /** Logs when the file is missing, and when it is back. */
  readonly log?: Record<'info' | 'error', (fields: object, message: string) => void>;
}

type AllRows = { readonly [T in Table]: TableRows<T> };

/** Each commit that writes messages also deletes expired ones: one for each new message, and this many more. */
const SWEPT = 10;
/** Content above this size has its own row, because SQLite rewrites the whole row when a part of it changes. */
const LARGE_BYTES = 4_096;
/** The most rows that one commit trims. This takes about 5 ms. */
const TRIM_ROWS = 1_000;
/** After a disk error, the store is ready again when a commit succeeds, or a test write of this size. */
const PROBE_BYTES = 64 * 1024;
/** How often an idle store checks that its file still exists. */
const WATCH_MS = 2_000;
/** If the store is always busy, work that waits for a pause runs after this many turns of the event loop. */
const BUSY_TURNS = 8;

export class SqliteStore implements ScannedStore, Writes {
  readonly description: string;
  readonly shards = 1;
  readonly segmentSize: number;
  readonly trimRows = TRIM_ROWS;
  readonly largeBytes = LARGE_BYTES;
  readonly file: StoreFile | null;
  readonly now: () => number;
  /** The number of committed transactions. */
  commits = 0;
  readonly #open: OpenFile;
  readonly #db: Database;
  readonly #path: string;
  readonly #maxBytes: number;
  readonly #log: SqliteOptions['log'];
  readonly #snapshots: Snapshots | null;
  readonly #watch: NodeJS.Timeout;
  readonly #tables: AllRows;
  readonly #journal: Journal;
  readonly #large: LargeContent;
  readonly #begin: Statement;
  readonly #end: Statement;
  readonly #trim: Statement;
  readonly #trimLarge: Statement;
  readonly #sweep: Statement;
  readonly #pages: Statement<[], readonly [number, number, number]>;
  /** Whether any payload or result has its own row. */
  #hasLarge: boolean;
  /** The length of the journal at the last `reclaim`. */
  #journalSeen = 0;
  /** Whether the journal of the last run is stored in the tables. Until then, an open transaction shows it to reads. */
  #isReplayed = false;
  /** Whether the disk has failed since the last commit. */
  #isDiskSuspect = false;
  #wasInPlace = true;
  #damage: unknown = null;

  /** @throws StoreInUseError, StoreDamagedError, StoreOutdatedError, StoreUnavailableError */
  constructor(path: string, options: SqliteOptions = {}) {
    const { now = Date.now, maxBytes, segmentSize = SEGMENT_SIZE, log } = options;
    const file = openFile(path, options.migrate);
    const { db } = file;
    this.description = `sqlite:${path}`;
    this.segmentSize = segmentSize;
    this.now = now;
    this.#open = file;
    this.#db = db;
    this.#path = path;
    this.#maxBytes = maxBytes ?? Number.POSITIVE_INFINITY;
    this.#log = log;
    const tables = Object.keys(TABLES).map((table) => [table, new TableRows(db, table as Table)]);
    this.#tables = Object.fromEntries(tables) as AllRows;
    try {
      this.#journal = new Journal(db, (table) => this.#tables[table] as TableRows<Table>);
      try {
        this.#storeReplay();
      } catch (error) {
        if (!isOfDisk(error)) throw error;
        if (db.inTransaction) db.exec('ROLLBACK');
        this.#isDiskSuspect = true;
      }
    } catch (error) {
      file.close();
      throw storeError(error, path);
    }
    this.#large = new LargeContent(db, this);
    this.#begin = db.prepare('BEGIN IMMEDIATE');
    this.#end = db.prepare('COMMIT');
    this.#trim = db.prepare('DELETE FROM task WHERE topic = ? AND tier = ? AND id >= ? AND id < ?');
    const isLarge = "(substr(payload, 1, 1) = '#' OR substr(result, 1, 1) = '#')";
    const large = `SELECT topic, uid FROM task WHERE topic = ? AND tier = ? AND id >= ? AND id < ? AND ${isLarge}`;
    this.#trimLarge = db.prepare(`DELETE FROM content WHERE (topic, uid) IN (${large})`);
    this.#hasLarge = db.prepare('SELECT 1 FROM content LIMIT 1').get() !== undefined;
    const over = `SELECT topic, key FROM message WHERE keep_until <= ? ORDER BY keep_until ${LIMIT}`;
    this.#sweep = db.prepare(`DELETE FROM message WHERE (topic, key) IN (${over})`);
    const sizes = 'SELECT page_count, freelist_count, page_size';
    this.#pages = db
      .prepare<[], readonly [number, number, number]>(
        `${sizes} FROM pragma_page_count, pragma_freelist_count, pragma_page_size`,
      )
      .raw();
    this.#snapshots = file.path === null ? null : new Snapshots(db, file.path);
    this.file = this.#snapshots === null ? null : this.#fileOf(file.path!, this.#snapshots, maxBytes ?? null);
    this.#watch = setInterval(() => this.#look(), WATCH_MS).unref();
  }

  #look(): void {
    if (this.#missing() !== null || this.#open.isLogInPlace()) return;
    // The next look tries again, and /readyz reports the error meanwhile.
    this.#do(() => this.#prepareWrite()).catch(() => {});
  }

  /** Lets reads see the journal of the last run, also on a full disk. */
  #showReplay(): void {
    if (this.#isReplayed || this.#db.inTransaction) return;
    this.#db.pragma('cache_spill = OFF');
    this.#db.exec('BEGIN');
    this.#journal.replay();
  }

  #storeReplay(): void {
    if (this.#isReplayed) return;
    this.#showReplay();
    this.#db.exec('COMMIT');
    this.#db.pragma('cache_spill = ON');
    this.#isReplayed = true;
  }

  /** Makes sure that a restart will find the next write. */
  #prepareWrite(): void {
    this.#mustBeInPlace();
    if (!this.#open.isLogInPlace()) {
      if (this.#db.inTransaction) this.#db.exec('ROLLBACK');
      this.#snapshots?.cancel(`${this.#path}: the backup was cancelled, because the log (-wal) was deleted`);
      this.#open.renewLog();
      this.#log?.error({ path: this.#path }, 'replaced the log (-wal) of the store, which was deleted or moved');
    }
    this.#storeReplay();
  }

  /** Free pages do not count, because SQLite uses them before the file grows. */
  isFull(): boolean {
    if (this.#maxBytes === Number.POSITIVE_INFINITY || !this.#db.open) return false;
    const [pages, free, size] = this.#pages.get()!;
    return (pages - free) * size >= this.#maxBytes;
  }

  ping(): Promise<void> {
    return this.#do(() => {
      this.#prepareWrite();
      this.#db.pragma('user_version');
      if (this.#isDiskSuspect) this.#journal.probe(PROBE_BYTES);
      this.#isDiskSuspect = false;
    });
  }

  async close(): Promise<void> {
    if (!this.#db.open) return;
    clearInterval(this.#watch);
    // If this fails, the next start writes the rows.
    if (!this.#journal.isEmpty) this.#do(() => this.#write([], [])).catch(() => {});
    const closeSnapshots = this.#snapshots?.close();
    this.#open.close();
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

  readPage<T extends Paged>(
    table: T,
    _shard: number,
    after: KeyOf<T> | null,
    limit: number,
  ): Promise<readonly Listed[T][]> {
    return this.#read(table, (rows) => rows.page(after, limit));
  }

  scan<T extends Table>(table: T, after: KeyOf<T> | null, limit: number): Promise<readonly Rows[T][]> {
    return this.#read(table, (rows) => rows.scan(after, limit));
  }

  #read<T extends Table, R>(table: T, read: (rows: TableRows<T>) => readonly R[]): Promise<readonly R[]> {
    return this.#do(() => {
      this.#showReplay();
      return read(this.#tables[table] as TableRows<T>).map((row) => this.#journal.latest(table, row));
    });
  }

  readonly checkpoints: CheckpointWalk = {
    page: async (_slice, after, limit) => wholeTopics(await this.scan('checkpoint', afterTopic(after), limit), limit),
    unindexed: (logs) =>
      this.#read('checkpoint', (rows) =>
        logs.flatMap(({ topic, tier }) => {
          // `page` reads through the index, as a start does. `find` reads the table.
          const [listed] = rows.page({ topic, tier: tier - 1 }, 1);
          const row = listed?.topic === topic && listed.tier === tier ? null : rows.find({ topic, tier });
          return row !== null && isActive(row) ? [row] : [];
        }),
      ),
    reindex: () =>
      this.#do(() => {
        this.#prepareWrite();
        this.#db.exec('REINDEX checkpoint_active');
      }),
  };

  logsOfTasks(): AsyncIterable<KeyOf<'checkpoint'>> {
    return logsInOrder(async (table, after) => (await this.scan(table, after, 1))[0]);
  }

  readonly writeAhead = (changes: readonly Change[]): Promise<void> | null => this.#large.writeAhead(changes);

  commit(changes: readonly Change[], trimmed: readonly TrimmedRange[]): Promise<void> {
    return this.#do(() => {
      if (changes.length > 0 || trimmed.length > 0) this.#write(changes as unknown as readonly RowChange[], trimmed);
    });
  }

  #write(all: readonly RowChange[], trimmed: readonly TrimmedRange[]): void {
    this.#prepareWrite();
    const now = this.now();
    this.#begin.run();
    const { changes, committed } = this.#journal.write(all, trimmed);
    const messages: RowChange[] = [];
    // Tasks and their messages alternate. Apart from each other, several rows can share a statement.
    const others: RowChange[] = [];
    for (const change of changes) {
      if (change.table === 'message') messages.push(change);
      else others.push(change.table === 'content' ? this.#ofContent(change) : change);
    }
    for (const rows of [others, messages]) {
      for (let at = 0; at < rows.length; ) at += this.#tables[rows[at]!.table].write(rows, at, now);
    }
    for (const { topic, tier, from, to } of trimmed) {
      if (this.#hasLarge) this.#trimLarge.run(topic, tier, from, to);
      this.#trim.run(topic, tier, from, to);
    }
    if (messages.length > 0) this.#sweep.run(now, messages.length + SWEPT);
    this.#finish();
    committed();
    this.commits++;
    this.#isDiskSuspect = false;
    this.#snapshots?.committed();
  }

  #ofContent(change: RowChange): RowChange {
    this.#hasLarge = true;
    return { ...change, after: change.after && (this.#large.named(change.after as never) as never) };
  }

  async whenIdle(work: () => void): Promise<void> {
    for (let turn = 0; turn < BUSY_TURNS; turn++) {
      const { commits } = this;
      await new Promise((resolve) => setImmediate(resolve));
      if (this.commits === commits) break;
    }
    await this.#do(() => {
      this.#storeReplay();
      work();
    });
  }

  /** @throws OutcomeUnknownError */
  #finish(): void {
    try {
      this.#end.run();
    } catch (error) {
      if (!isUnconfirmed(error)) throw error;
      if (this.#db.inTransaction) this.#db.exec('ROLLBACK');
      // Although the disk reported an error, the commit may be in the log (-wal), and a restart would find it. So
      // another transaction overwrites it there.
      try {
        this.#db.pragma(`user_version = ${SCHEMA}`);
      } catch {
        const cause = { cause: error };
        throw new OutcomeUnknownError(`${this.#path}: the disk failed; a restart tells what it has stored`, cause);
      }
      throw error;
    }
  }

  async #do<T>(work: () => T): Promise<T> {
    if (!this.#db.open) throw new StoreUnavailableError(`${this.#path} is closed`);
    if (this.#damage !== null) throw this.#damage;
    try {
      return work();
    } catch (error) {
      // After some errors, such as a full disk, SQLite has already rolled back.
      if (this.#db.inTransaction) this.#db.exec('ROLLBACK');
      this.#isDiskSuspect ||= isOfDisk(error);
      const told = storeError(error, this.#path);
      if (told !== error && isDamage(told)) this.#damage = told;
      throw told;
    }
  }

  #fileOf(path: string, snapshots: Snapshots, maxBytes: number | null): StoreFile {
    const space = new Space(this.#db, path, this, snapshots, maxBytes);
    return {
      space: () => space.now(),
      reclaim: async () => {
        await this.#emptyQuietJournal();
        await this.#sweepAll();
        await this.#large.sweep();
        await space.reclaim();
      },
      snapshot: () => {
        this.#mustBeInPlace();
        // The copy has the records of the journal, so it needs no replay.
        if (this.#db.inTransaction) this.#db.exec('ROLLBACK');
        return snapshots.begin();
      },
    };
  }

  /** Commits empty the journal, but a quiet store has too few. Its records could keep the store full. */
  async #emptyQuietJournal(): Promise<void> {
    const { isEmpty, length } = this.#journal;
    if (!isEmpty && length === this.#journalSeen) await this.whenIdle(() => this.#write([], []));
    this.#journalSeen = length;
  }

  /** Deletes expired messages. Commits do this too, but an idle store has none. */
  async #sweepAll(): Promise<void> {
    let swept = TRIM_ROWS;
    while (swept === TRIM_ROWS) {
      await this.whenIdle(() => {
        swept = this.#sweep.run(this.now(), TRIM_ROWS).changes;
      });
    }
  }

  #mustBeInPlace(): void {
    const refusal = this.#missing();
    if (refusal !== null) throw refusal;
  }

  /** The error if the file is not at its path any more. Null: it is. */
  #missing(): StoreUnavailableError | null {
    const isInPlace = this.#open.isInPlace();
    const refusal = isInPlace
      ? null
      : new StoreUnavailableError(
          `${this.#path} was deleted, moved or replaced while it was open. Changes are refused, because they would be lost. ` +
            'Move the same file back, or restart the server to use the file that is there now.',
        );
    if (refusal !== null && this.#wasInPlace)
      this.#log?.error({ err: refusal }, 'refusing changes: the store file is gone');
    if (isInPlace && !this.#wasInPlace)
      this.#log?.info({ path: this.#path }, 'accepting changes again: the store file is back');
    this.#wasInPlace = isInPlace;
    return refusal;
  }
}
