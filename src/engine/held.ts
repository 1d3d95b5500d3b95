/** A row that is in memory. */
import type { Rows, Table } from '../storage/tables.ts';

/** Tables whose rows are held one by one. The counts of logs and folders are held with their topics. */
export type HeldTable = Exclude<Table, 'log' | 'folder'>;

export interface Held {
  readonly table: HeldTable;
  /** A task is held with its log, under its id. Null: the row is no task. */
  readonly log: { held: Map<string | number, Held> | null; readonly scan: number } | null;
  readonly name: string | number;
  row: Rows[HeldTable] | null;
  /** The row as the store has it, or will have it by the commits that were sent. */
  stored: Rows[HeldTable] | null;
  /** It has changed since the last commit was sent. */
  isChanged: boolean;
  /** When it last changed, as a count of changes. */
  changedNth: number;
  /** About how much memory it takes. */
  bytes: number;
}
