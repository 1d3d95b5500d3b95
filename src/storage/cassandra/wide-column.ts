/**
 * The wide-column port is all that the store needs from a database. `cql/` implements it for Cassandra, and the
 * simulator implements it in memory.
 *
 * A table consists of partitions, and a partition of rows in the order of their clustering columns. Text sorts by its
 * bytes in UTF-8. Each cell has a timestamp, and the latest write of a cell wins. A deletion wins a tie. A read sees
 * each write that succeeded before it began. It returns its rows page by page, so they need not be from one moment.
 * Until a batch has succeeded, a read may see only some of its rows, even within one partition.
 *
 * Each method has a time-out. It throws `StoreUnavailableError` if a later attempt may succeed, and
 * `PartitionUnavailableError` if other partitions may work meanwhile.
 */
import type { Runtime } from '../../core/runtime.ts';
import type { Warn } from '../../core/throttled-warnings.ts';

export type Value = string | number | boolean | null;
/** The values of some columns of one row. In the result of a read, a column without a value is null. */
export type Cells = Readonly<Record<string, Value>>;

export interface WideTable {
  readonly name: string;
  readonly about: string;
  /** The key columns that select a partition. */
  readonly partition: readonly string[];
  /** The key columns that sort the rows of a partition. */
  readonly clustering: readonly string[];
  /** All columns, the key columns first. */
  readonly columns: readonly (readonly [name: string, type: 'text' | 'int' | 'bigint' | 'boolean', about: string])[];
}

interface Query {
  readonly table: WideTable;
  /** The columns to return. Default: all. */
  readonly columns?: readonly string[];
  /** The number of rows in one page. The default suits small rows. */
  readonly pageRows?: number;
}

export interface RowsQuery extends Query {
  /**
   * The partition columns and leading clustering columns. At most one may have a list of distinct values, as with `IN`.
   */
  readonly key: Readonly<Record<string, Value | readonly Value[]>>;
  /**
   * If true, the database first finishes the partition's pending conditional writes, so the read sees their outcome.
   */
  readonly serial?: boolean;
}

export interface RangeQuery extends Query {
  /** The partition columns and leading clustering columns. */
  readonly key: Cells;
  /** The values of the next clustering columns at which the range begins. Null: it begins with the first row. */
  readonly from: readonly Value[] | null;
  /** Whether the range includes the rows at `from`. */
  readonly isInclusive: boolean;
  /** The maximum number of live rows. Tombstones do not count, but Cassandra fails a page that scans too many. */
  readonly limit: number;
}

export interface ScanQuery extends Query {
  /** Divides the partitions into `count` slices by a hash of their keys, and selects one. Default: all partitions. */
  readonly slice?: { readonly index: number; readonly count: number };
  /** The key of a partition in the slice. The scan begins with the next partition. Null: it begins with the first. */
  readonly after: Cells | null;
  readonly limit: number;
}

/** Sets some cells of a row, and leaves the others unchanged. A null deletes its cell, which leaves a tombstone. */
export interface Put {
  readonly kind: 'put';
  readonly table: WideTable;
  /** The whole key, and the cells to set. */
  readonly cells: Cells;
  /**
   * The seconds until the cells expire. 0: never. If `ttlS` is given, even as 0, the row exists only while it has a
   * cell outside its key.
   */
  readonly ttlS?: number;
}

/** Deletes all rows that match a key: one row, a range of rows or a partition. */
export interface Delete {
  readonly kind: 'delete';
  readonly table: WideTable;
  /** The partition columns and leading clustering columns. */
  readonly key: Cells;
  /** Limits the next clustering column to the values from `from` up to, but excluding, `to`. */
  readonly range?: { readonly from: Value; readonly to: Value };
}

/** A write with its timestamp, in microseconds since 1970. */
export type Mutation = (Put | Delete) & { readonly time: number };

/**
 * One mutation of a conditional write. The database chooses its timestamp. `expect` is the condition: the values that
 * the row's cells must have. If the row does not exist, its cells count as null.
 */
export type ConditionalMutation = (Put & { readonly expect?: Cells }) | Delete;

/** The result of a conditional write. `unknown`: it timed out, and may have been applied, or be applied later. */
export type Outcome = { readonly kind: 'applied' | 'refused' } | { readonly kind: 'unknown'; readonly error: unknown };

/** One reading of a node's clock. */
export interface ClockReading {
  /** The node's time, in milliseconds since 1970. */
  readonly theirs: number;
  /** When the server sent the request, and when it got the response, by its monotonic clock. */
  readonly sentAt: number;
  readonly answeredAt: number;
}

export interface WideColumnDatabase {
  /** The name of the database in messages. It has no secrets. */
  readonly name: string;
  readonly isClosed: boolean;
  /** Logs a throttled warning. */
  readonly warn: Warn;

  read(query: RowsQuery): Promise<readonly Cells[]>;
  readRange(query: RangeQuery): Promise<readonly Cells[]>;
  /** Reads across partitions, in the order of their hashes. */
  scan(query: ScanQuery): Promise<readonly Cells[]>;
  /** Writes a batch. After an error, any of its partitions may have been written, or may be written later. */
  write(mutations: readonly Mutation[]): Promise<void>;
  /**
   * Applies all mutations if each expected cell has its value, and otherwise none. All must be in one partition of one
   * table. The conditional writes of a partition are linearizable.
   * @throws StoreUnavailableError if the database has not applied the write, and never will
   */
  writeIf(mutations: readonly ConditionalMutation[]): Promise<Outcome>;
  /** Reads the clock of each node that answers. If none does, it throws, or returns no reading. */
  readClocks(): Promise<readonly ClockReading[]>;
  /** Waits for running requests, then disconnects. A second call does no harm. */
  close(): Promise<void>;
}

export interface StoreLog {
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
}

/** The injected dependencies of the store. The simulator injects simulated ones. */
export interface Connection {
  readonly database: WideColumnDatabase;
  readonly runtime: Runtime;
  readonly log: StoreLog;
}
