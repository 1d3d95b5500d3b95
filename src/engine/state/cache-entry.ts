/** A cache entry is a row in memory, together with the state that the cache needs to commit it and to evict it. */
import { heapBytesOf } from '../../core/json.ts';
import type { Rows, Table } from '../../storage/tables.ts';
import { inlineBytes } from './task-row.ts';

/**
 * The tables whose rows are cached one by one. Checkpoints and prefix counts live in `Log` and `Prefix` objects
 * instead.
 */
export type CachedTable = Exclude<Table, 'checkpoint' | 'prefixCount'>;

export interface CacheEntry {
  readonly table: CachedTable;
  /** For a task, the log whose map `cached` holds this entry. Null for other rows, which `RowCache` holds itself. */
  readonly log: { cached: Map<string | number, CacheEntry> | null; readonly scanCursor: number } | null;
  /** The row's key in the map that holds it: the id of a task, or else the table and the key columns as text. */
  readonly name: string | number;
  /** Null: the row does not exist. */
  row: Rows[CachedTable] | null;
  /** The row as the store will have it once all commits in flight are durable. */
  stored: Rows[CachedTable] | null;
  /** Whether a decision has written the row since the last commit was sent. */
  isDirty: boolean;
  /** Whether the cache has dropped the entry. The list of dirty entries may still contain it. */
  isEvicted: boolean;
  /**
   * The value of `RowCache.#writes` when the row was last loaded, written or sent to the store. The row is safe from
   * eviction while it has `sequence >= pin.writes` for some `Pin`.
   */
  sequence: number;
  /** The estimated memory of the row. */
  bytes: number;
  /** The row's neighbours in the order of eviction. */
  older: CacheEntry | null;
  newer: CacheEntry | null;
}

/** The fixed memory overhead of a cached row. It excludes the row's strings and byte arrays. */
export const ROW_BYTES = 500;

/** Estimates the memory of a cached row. */
export function bytesOf({ row, name }: CacheEntry): number {
  // Counts a text key twice, because both `name` and the row's key columns hold a copy.
  const overhead = ROW_BYTES + (typeof name === 'string' ? 2 * heapBytesOf(name) : 0);
  if (row === null) return overhead;
  if (!('payload' in row)) return overhead + ('value' in row ? heapBytesOf(row.value) : 0);
  return overhead + ('uid' in row ? inlineBytes(row) : heapBytesOf(row.payload) + heapBytesOf(row.metadata));
}
