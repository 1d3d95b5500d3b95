/**
 * The port between the engine and a database. The engine decides everything in memory. A store only keeps rows.
 *
 * At any time, one server holds a shard, and only this holder changes its rows. How servers agree on holders is not part of
 * this port. The commits of a server are in order: the engine sends a commit without waiting for earlier ones, and may build on
 * them.
 *
 * A commit resolves when it is durable. Then callers can get their answers, and no crash can undo it. Reads include all
 * commits that were sent before, even if these are not durable yet. If a driver writes its tables later, it must add the
 * unwritten rows to each read.
 *
 * A commit can fail in these ways:
 *
 * - `StoreUnavailableError`: nothing was stored, and nothing will be. The store refuses all later commits that were already
 *   sent, and the engine undoes them all.
 * - `OutcomeUnknownError`: the disk failed during the commit. The engine undoes it, but a restart may find it again.
 * - `FencedError`: another server has taken the shards. The engine forgets everything about them.
 *
 * If a store does not know whether a commit was stored, it does not answer until it knows. A read fails with
 * `StoreUnavailableError`, or with `StoreDamagedError` if the stored data makes no sense.
 */
import type { CheckpointWalk } from './checkpoint-walk.ts';
import type { KeyOf, Rows, Table } from './tables.ts';

/** The change of one row. `before` is its state in the store, `after` the new one. Null: the row does not exist. */
export type Change = {
  readonly [T in Table]: {
    readonly table: T;
    readonly before: Rows[T] | null;
    readonly after: Rows[T] | null;
  };
}[Table];

/** Consecutive tasks of a log that are deleted together: from the id `from` up to `to`, without `to` itself. */
export interface TrimmedRange {
  readonly topic: string;
  readonly tier: number;
  readonly from: number;
  readonly to: number;
}

/** The rows of `readPage`. Of logs it has the keys: of all active ones (`isActive`), and perhaps of some that were active earlier. */
export interface Listed extends Pick<Rows, 'prefix' | 'schedule' | 'apiKey'> {
  readonly checkpoint: KeyOf<'checkpoint'>;
}
export type Paged = keyof Listed;

export interface DelayedPage {
  readonly rows: readonly Rows['delayed'][];
  /** Where the next page begins. Null: this page is the last one. */
  readonly next: KeyOf<'delayed'> | null;
}

export interface Store {
  /** The name of the store in messages and on the status page. It has no secrets. */
  readonly description: string;
  /** The number of shards. 1: only one process can open the store. */
  readonly shards: number;
  /** Whether this server holds a shard. Only then may it read and change rows there. Absent: it holds all. */
  readonly owns?: (shard: number) => boolean;
  /** The number of ids in a segment of a log. It is cheapest to delete a whole segment. */
  readonly segmentSize: number;
  /** The most rows that one commit may delete. More would delay other calls. */
  readonly trimRows: number;
  /** For a store in a single file. Null: the database manages its files itself. */
  readonly file: StoreFile | null;
  /** Payloads and results above this size get their own row (`ContentRow`). Infinity: the driver handles them. */
  readonly largeBytes: number;
  /** For the completion scanner and the audit. */
  readonly checkpoints: CheckpointWalk;
  /** The time, in milliseconds since 1970. All servers of a store share this clock. It never goes back. */
  now(): number;
  /** Whether the store has reached its size limit. Then the engine refuses new tasks, and does everything else. */
  isFull(): boolean;
  /** Resolves if the database answers. */
  ping(): Promise<void>;
  /** Finishes running work, and closes the database. It is safe to call it again. */
  close(): Promise<void>;

  /** Reads rows by their keys. Null: the row does not exist. */
  read<T extends Table>(table: T, keys: readonly KeyOf<T>[]): Promise<readonly (Rows[T] | null)[]>;

  /**
   * Reads at most `limit` rows from a key on, in the order of the table. All rows are in the same log (`task`) or topic
   * (other tables) as the key. Fewer than `limit` rows mean the end.
   */
  readRange<T extends 'task' | 'delayed' | 'checkpoint'>(
    table: T,
    from: KeyOf<T>,
    limit: number,
  ): Promise<readonly Rows[T][]>;

  /** For `delayedPage`, if deleted tasks slow down the driver's reads. It stops after `limit` rows, deleted ones included. */
  readonly readDelayed?: ((from: KeyOf<'delayed'>, limit: number) => Promise<DelayedPage>) | undefined;

  /**
   * Reads one page of the rows of a shard, in the order of the store. Prefixes, schedules and API keys are in shard 0. Fewer
   * than `limit` rows mean the end.
   * @param after the last row of the page before. Null: the first page
   */
  readPage<T extends Paged>(
    table: T,
    shard: number,
    after: KeyOf<T> | null,
    limit: number,
  ): Promise<readonly Listed[T][]>;

  /**
   * Stores all changes or none. Each row may occur only once, with its final state. A commit without changes also waits
   * for earlier ones. So an answer that only needs reads can rely on them.
   */
  commit(changes: readonly Change[], trimmed: readonly TrimmedRange[]): Promise<void>;

  /**
   * Lets a driver write the large content of a decision before its commit, so that other commits need not wait for it.
   * @returns null if there is none. Otherwise the engine undoes the decision, waits for the promise, and decides again
   */
  readonly writeAhead?: ((changes: readonly Change[]) => Promise<unknown> | null) | undefined;
}

/** The first key after a delayed task. */
export const delayedAfter = ({ topic, dueAt, uid }: KeyOf<'delayed'>): KeyOf<'delayed'> => ({
  topic,
  dueAt,
  uid: `${uid}0`,
});

/** Reads at most `limit` delayed tasks of a topic, with bounded work. A page can be empty although more pages follow. */
export async function delayedPage(store: Store, from: KeyOf<'delayed'>, limit: number): Promise<DelayedPage> {
  if (store.readDelayed !== undefined) return store.readDelayed(from, limit);
  const rows = await store.readRange('delayed', from, limit);
  return { rows, next: rows.length < limit ? null : delayedAfter(rows.at(-1)!) };
}

/** All pages of `readPage`. */
export async function* pagesOf<T extends Paged>(
  store: Store,
  table: T,
  shard = 0,
): AsyncGenerator<readonly Listed[T][]> {
  // The engine loads the topics of a page together. On a shared store, calls wait behind those reads during a take-over.
  const limit = store.shards > 1 ? 100 : 1_000;
  for (let after: KeyOf<T> | null = null; ; ) {
    const page: readonly Listed[T][] = await store.readPage(table, shard, after, limit);
    yield page;
    if (page.length < limit) return;
    after = page.at(-1) as KeyOf<T>;
  }
}

/** The commit may or may not be stored. Only a restart of the process will tell. The engine assumes that it is not. */
export class OutcomeUnknownError extends Error {
  override readonly name = 'OutcomeUnknownError';
}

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
  /** Free space in the file. It is used again, or given back to the disk. */
  readonly freeBytes: number;
  /** The size of the log beside the file. It has writes that are not in the file yet. */
  readonly logBytes: number;
  /** New tasks are refused above this size. Null: no limit. */
  readonly limitBytes: number | null;
}

/** The content of the store at one moment. Read it from the first byte to the last. */
export interface Snapshot {
  readonly bytes: number;
  /**
   * Returns the next piece, or null at the end. Make one call at a time.
   * @throws StoreUnavailableError if the snapshot was closed, or was cancelled because it took too long
   */
  read(): Promise<Uint8Array | null>;
  /** Ends the snapshot. It is safe to call it again. */
  close(): void;
}

/** Operations on a store that is a single file. */
export interface StoreFile {
  space(): StoreSpace;
  /** Gives free space back to the disk. It works in short steps, while there is nothing else to write. */
  reclaim(): Promise<void>;
  /**
   * Begins a snapshot. It has everything that was acknowledged before this call, and nothing later. Null: another one
   * is open.
   */
  snapshot(): Snapshot | null;
}

/** The store could not be reached, or refused the write. Nothing was written. */
export class StoreUnavailableError extends Error {
  override readonly name = 'StoreUnavailableError';
}

/** The content of the store makes no sense. It was not changed. */
export class StoreDamagedError extends Error {
  override readonly name = 'StoreDamagedError';
}

/** Another process has this store open. */
export class StoreInUseError extends Error {
  override readonly name = 'StoreInUseError';
}

/** The store does not exist, and this process may not create it. */
export class StoreOutdatedError extends Error {
  override readonly name = 'StoreOutdatedError';
}
