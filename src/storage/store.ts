/**
 * `Store` is the interface between the engine and a database. The engine decides everything in memory, and a store only
 * keeps rows.
 *
 * Each shard has one owner, and only the owner changes its rows. How servers choose owners is not part of this
 * interface. A server's commits are ordered: the engine sends a commit without waiting for earlier ones, and may build
 * on them.
 *
 * A commit resolves when it is durable. Reads include all commits sent before, even those that are not durable yet. So
 * a driver that writes its tables later must merge the unwritten rows into each read.
 *
 * A commit can fail in three ways:
 *
 * - `StoreUnavailableError`: the store has not applied the commit, and never will. It also refuses the later commits
 *   that were already sent, and the engine rolls them all back.
 * - `OutcomeUnknownError`: the disk failed during the commit, or its journal is gone. The engine rolls it back, but a
 *   restart may find it.
 * - `FencedError`: another server has taken the shards. The engine drops all its state.
 *
 * After a time-out, a driver keeps the commit pending until it knows the outcome. A read fails with
 * `StoreUnavailableError`, or with `StoreDamagedError` if the stored data is invalid.
 */

import { KNOBS } from '../core/knobs.ts';
import { pause, type Runtime } from '../core/runtime.ts';
import type { CheckpointWalk } from './checkpoint-walk.ts';
import type { Indexes } from './indexes.ts';
import type { KeyOf, Rows, Table } from './tables.ts';

/** The change of one row, from its stored state `before` to `after`. Null: the row does not exist. */
export type Change = {
  readonly [T in Table]: {
    readonly table: T;
    readonly before: Rows[T] | null;
    readonly after: Rows[T] | null;
  };
}[Table];

/** A range of tasks to delete from a log: the ids from `from` up to, but excluding, `to`. */
export interface TrimmedRange {
  readonly topic: string;
  readonly tier: number;
  readonly from: number;
  readonly to: number;
}

/**
 * The result of `Store.fitTrim`. `to` is the new end of the range. `rows` is the cost of deleting the range, in which a
 * large task counts as several rows.
 */
export interface FittedTrim {
  readonly to: number;
  readonly rows: number;
}

/** The tables that `readPage` lists. Their rows belong to no topic, and are in shard 0. */
export type Paged = 'prefix' | 'schedule' | 'apiKey';

export interface DelayedPage {
  readonly rows: readonly Rows['delayed'][];
  /** Where the next page begins. Null: this page is the last one. */
  readonly next: KeyOf<'delayed'> | null;
}

/** A row in a page. It may lack the long columns of a schedule, so that a list need not fetch each payload (Q10). */
export type PageRow<T extends Paged> = Omit<Rows[T], 'payload' | 'metadata'>;

export interface Page<T extends Paged> {
  readonly rows: readonly PageRow<T>[];
  /** The next page begins after this key. Null: this page is the last one. */
  readonly last: KeyOf<T> | null;
}

export interface Store extends Indexes {
  /** The name of the store in messages and on the status page. It has no secrets. */
  readonly description: string;
  /** The number of shards. 1: only one process can open the store. */
  readonly shards: number;
  /** Whether this server owns a shard, and so may read and change its rows. Absent: the server owns all shards. */
  readonly owns?: (shard: number) => boolean;
  /** The number of ids in one segment of a log. Deleting a whole segment is cheapest. */
  readonly segmentSize: number;
  /** The maximum number of rows that one step may trim. More would delay other calls. */
  readonly trimRows: number;
  /**
   * Shortens a range of tasks, so that deleting it costs about as much as deleting `maxRows` small rows. The returned
   * range has at least one task. A driver omits this function if a task's size does not affect the cost.
   */
  readonly fitTrim?: (range: TrimmedRange, maxRows: number) => FittedTrim;
  /** The operations of a store in a single file. Null: the database manages its own files. */
  readonly file: StoreFile | null;
  /** Payloads and results above this size get their own row (`ContentRow`). Infinity: the driver handles them. */
  readonly largeBytes: number;
  /** Reads the whole checkpoint table and checks its indexes, for the completion scanner and the audit. */
  readonly checkpoints: CheckpointWalk;
  /** The time, in milliseconds since 1970. All servers of a store share this clock. It never goes back. */
  now(): number;
  /** Whether the store has reached its size limit. The engine then refuses new tasks, but serves all other calls. */
  isFull(): boolean;
  /** Whether commits arrive faster than the driver can apply them to its tables. The engine then throttles writes. */
  readonly isBehind?: () => boolean;
  /**
   * Whether the engine must refuse this change of a task, to bound memory (Q10). True if the driver's buffer is full
   * and writes to the task's partition are failing. Always false for rows that are not tasks.
   */
  readonly hasNoRoomFor?: (change: Change) => boolean;
  /** Resolves if the database answers. */
  ping(): Promise<void>;
  /** Finishes running work, and closes the database. A second call does no harm. */
  close(): Promise<void>;

  /** Reads rows by their keys. Null: the row does not exist. */
  read<T extends Table>(table: T, keys: readonly KeyOf<T>[]): Promise<readonly (Rows[T] | null)[]>;

  /**
   * Reads at most `limit` rows in key order, starting at `from`. The read stays within one log for `task`, and within
   * one topic for other tables. A result with fewer than `limit` rows has reached the end of the range.
   * @param endId a hint that the caller needs only task ids below this one. A driver may stop there instead of
   *   searching further trimmed segments. The result may still include later tasks
   */
  readRange<T extends 'task' | 'delayed' | 'checkpoint'>(
    table: T,
    from: KeyOf<T>,
    limit: number,
    endId?: number,
  ): Promise<readonly Rows[T][]>;

  /**
   * Like `readRange` for the next `limit` task ids, but may omit the long columns, such as payload, metadata and
   * history. Only a driver that keeps large content in the task's row needs this method.
   */
  readonly readTaskHeads?: ((from: KeyOf<'task'>, limit: number) => Promise<readonly Rows['task'][]>) | undefined;

  /**
   * Reads a page of delayed tasks for `delayedPage`. Only a driver whose reads must skip deleted rows needs this
   * method. Skipped rows count towards `limit`.
   * @param onlyHeads whether the rows may lack their long columns, as in `readTaskHeads`
   */
  readonly readDelayed?:
    | ((from: KeyOf<'delayed'>, limit: number, onlyHeads?: boolean) => Promise<DelayedPage>)
    | undefined;

  /**
   * Reads at most `limit` rows of a table, in the store's order. The work is bounded, so a page may be short or empty
   * where many rows were deleted.
   * @param after `last` of the previous page. Null: the first page
   */
  readPage<T extends Paged>(table: T, after: KeyOf<T> | null, limit: number): Promise<Page<T>>;

  /**
   * Stores all changes or none. Each row may occur only once, with its final state. An empty commit is an ordering
   * barrier: it resolves after all earlier commits.
   * @param onRefused runs at the moment of a failure, before the promise rejects. The caller must then send no commit
   * that builds on this one. A store that refuses all later commits need not call it
   */
  commit(changes: readonly Change[], trimmed: readonly TrimmedRange[], onRefused?: () => void): Promise<void>;

  /**
   * Writes the large content of a decision before its commit, so that other commits need not wait for it.
   * @returns null if the changes have no large content. Otherwise the engine rolls the decision back, awaits the
   * write, and runs the command again
   */
  readonly writeAhead?: ((changes: readonly Change[]) => WriteAhead | null) | undefined;
}

/** The write of one decision's large content. */
export interface WriteAhead {
  /**
   * Settles when the write ends. On a remote store, a failed write usually still resolves, because the commit can carry
   * the content instead. If the content is too large for a commit, the promise rejects.
   */
  readonly written: Promise<unknown>;
  /** Frees the content that no commit has used. Call it after `written` has settled. */
  release(): void;
}

/** The first key after a delayed task. */
export const delayedAfter = ({ topic, dueAt, uid }: KeyOf<'delayed'>): KeyOf<'delayed'> => ({
  topic,
  dueAt,
  uid: `${uid}0`,
});

/** Reads at most `limit` delayed tasks of a topic, with bounded work. More pages may follow an empty page. */
export async function delayedPage(store: Store, from: KeyOf<'delayed'>, limit: number): Promise<DelayedPage> {
  if (store.readDelayed !== undefined) return store.readDelayed(from, limit);
  const rows = await store.readRange('delayed', from, limit);
  return { rows, next: rows.length < limit ? null : delayedAfter(rows.at(-1)!) };
}

/** Makes a page from the result of a read with this limit. */
export const pageOf = <T extends Paged>(rows: readonly Rows[T][], limit: number): Page<T> => ({
  rows,
  last: rows.length < limit ? null : (rows.at(-1) as KeyOf<T>),
});

/** How `pagesOf` repeats a failed read. The pause lets the partition's circuit breaker close. */
const PAGE_RETRY = { tries: 3, pauseMs: 500 };

/**
 * Yields all pages of `readPage`.
 * @param runtime enables retries while the store is unavailable, for each page except the first. Without retries, each
 *   error sends the caller back to the first page, so it might never finish a long table
 */
export async function* pagesOf<T extends Paged>(
  store: Pick<Store, 'readPage' | 'shards'>,
  table: T,
  runtime?: Pick<Runtime, 'timer'>,
): AsyncGenerator<readonly PageRow<T>[]> {
  const limit = table === 'schedule' ? KNOBS.schedulePageRows : isRemote(store) ? KNOBS.sharedPageRows : 1_000;
  const read = async (after: KeyOf<T>, tries = PAGE_RETRY.tries): Promise<Page<T>> => {
    try {
      return await store.readPage(table, after, limit);
    } catch (error) {
      if (runtime === undefined || tries === 1 || !(error instanceof StoreUnavailableError)) throw error;
      await pause(runtime, PAGE_RETRY.pauseMs);
      return read(after, tries - 1);
    }
  };
  for (let page = await store.readPage(table, null, limit); ; page = await read(page.last)) {
    yield page.rows;
    if (page.last === null) return;
  }
}

/** The store cannot tell whether a commit was written. The engine assumes it was not, but a restart may find it. */
export class OutcomeUnknownError extends Error {
  override readonly name = 'OutcomeUnknownError';
}

/** Whether a store is in another process. Only such a store has several shards. */
export const isRemote = ({ shards }: Pick<Store, 'shards'>): boolean => shards > 1;

/** Another server has taken the shards of this one. */
export class FencedError extends Error {
  override readonly name = 'FencedError';
}

/** The result of `migrateStore`. */
export interface Migration {
  /** The schema version of the store. */
  readonly schema: number;
  /** Whether the call created the store. */
  readonly created: boolean;
}

/** The disk space of a store, in bytes. */
export interface StoreSpace {
  /** The size of the file, including free space in it. */
  readonly bytes: number;
  /** The free space in the file. The store reuses it, or returns it to the disk. */
  readonly freeBytes: number;
  /** The size of the write-ahead log (`-wal`) beside the file. */
  readonly logBytes: number;
  /** The queue refuses new tasks above this size. Null: no limit. */
  readonly limitBytes: number | null;
}

/** The content of the store at one moment. Read it from the first byte to the last. */
export interface Snapshot {
  readonly bytes: number;
  /**
   * Returns the next chunk, or null at the end. Make one call at a time.
   * @throws StoreUnavailableError if the snapshot was closed, or was cancelled because it took too long
   */
  read(): Promise<Uint8Array | null>;
  /** Ends the snapshot. A second call does no harm. */
  close(): void;
}

/** Operations on a store that is a single file. */
export interface StoreFile {
  space(): StoreSpace;
  /** Returns free space to the disk, in short steps between commits. */
  reclaim(): Promise<void>;
  /** Begins a snapshot of all commits so far. Null: another snapshot is open. */
  snapshot(): Snapshot | null;
}

/** The message for a backup, restore or compaction of a store that is no file. */
export const NO_FILE = 'This works only with a store in a SQLite file. For Cassandra, see ebbmark copy --help.';

/** The store could not be reached, or refused the write. Nothing was written. */
export class StoreUnavailableError extends Error {
  override readonly name = 'StoreUnavailableError';
}

/**
 * A remote store cannot reach some rows, but may serve all others. On Cassandra, a partition lacks a quorum of its
 * replicas.
 */
export class PartitionUnavailableError extends StoreUnavailableError {}

/** The replicas of a partition did not answer a read in time. So each further attempt may take seconds to fail. */
export class PartitionTimeoutError extends PartitionUnavailableError {}

/**
 * A commit was refused, because the ids of some new tasks are in use already. So the checkpoints of these topics are
 * outdated or lost. Only SQLite detects that.
 */
export class TaskIdsTakenError extends StoreUnavailableError {
  readonly topics: ReadonlySet<string>;

  constructor(topics: ReadonlySet<string>, cause: unknown) {
    // The message names no topic. All callers in the failed commit get it, and they may belong to other tenants.
    super('a damaged topic has failed the commit; nothing was written', { cause });
    this.topics = topics;
  }
}

/** A backup or a restore failed to read or write a file other than the store's own. */
export class FileUnavailableError extends StoreUnavailableError {
  readonly path: string;

  constructor(path: string, cause: unknown) {
    super(`${path}: ${(cause as Error).message}`, { cause });
    this.path = path;
  }
}

/** The store is corrupt, or has a format that this version cannot read. The server has not changed it. */
export class StoreDamagedError extends Error {
  override readonly name = 'StoreDamagedError';
}

/** Another process has this store open. */
export class StoreInUseError extends Error {
  override readonly name = 'StoreInUseError';
}

/** The store does not exist, and this process may not create it. */
export class StoreMissingError extends Error {
  override readonly name = 'StoreMissingError';
}
