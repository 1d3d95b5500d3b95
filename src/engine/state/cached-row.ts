/** A row that is in memory, and the order in which such rows are evicted. */
import type { Rows, Table } from '../../storage/tables.ts';

/** Tables whose rows are held one by one. The counts of logs and folders are held with their topics. */
export type CachedTable = Exclude<Table, 'checkpoint' | 'prefixCount'>;

export interface CachedRow {
  readonly table: CachedTable;
  /** A task is held with its log, under its id. Null: the row is no task. */
  readonly log: { held: Map<string | number, CachedRow> | null; readonly scanCursor: number } | null;
  readonly name: string | number;
  row: Rows[CachedTable] | null;
  /** The row as the store has it, or will have it by the commits that were sent. */
  stored: Rows[CachedTable] | null;
  /** It has changed since the last commit was sent. */
  isChanged: boolean;
  /** When it last changed, as a count of changes. */
  changedNth: number;
  /** About how much memory it takes. */
  bytes: number;
  /** Its neighbours in the `EvictionOrder`. */
  older: CachedRow | null;
  newer: CachedRow | null;
}

/** All held rows, in the order in which they were last loaded or committed. It is a doubly linked list. */
export class EvictionOrder {
  oldest: CachedRow | null = null;
  #newest: CachedRow | null = null;

  /** Makes a row the newest. */
  push(held: CachedRow): void {
    this.delete(held);
    held.older = this.#newest;
    if (this.#newest === null) this.oldest = held;
    else this.#newest.newer = held;
    this.#newest = held;
  }

  delete(held: CachedRow): void {
    const { older, newer } = held;
    if (older !== null) older.newer = newer;
    else if (this.oldest === held) this.oldest = newer;
    if (newer !== null) newer.older = older;
    else if (this.#newest === held) this.#newest = older;
    held.older = null;
    held.newer = null;
  }
}

/** The memory that a row takes without its strings and bytes. */
export const ROW_BYTES = 500;

/** About how much memory a held row takes. */
export function bytesOf({ row, name }: CachedRow): number {
  // The row has its key too.
  const own = ROW_BYTES + (typeof name === 'string' ? 2 * name.length : 0);
  if (row === null) return own;
  if (!('payload' in row)) return own + ('value' in row ? row.value.length : 0);
  const bytes = own + row.payload.length + (row.metadata?.length ?? 0);
  if (!('uid' in row)) return bytes;
  const { messageId, history, progress, result } = row;
  return bytes + (messageId?.length ?? 0) + (history?.length ?? 0) + (progress?.length ?? 0) + (result?.length ?? 0);
}
