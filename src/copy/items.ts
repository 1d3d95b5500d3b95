/** A copy reads its source as one sequence of items, in a fixed order. So one position describes its progress. */
import { type Content, type Rows, TABLES, type Table } from '../storage/tables.ts';

/** A row in the form in which the target stores it. */
export type TableRow = { readonly [T in Table]: { readonly table: T; readonly row: Rows[T] } }[Table];

/** Rows that go into the target in the same commit. */
export interface Item {
  readonly rows: readonly TableRow[];
  /** Where the next item begins. */
  readonly position: Position;
}

export interface Position {
  readonly table: Table;
  /** The key of the last source row of this table that is fully copied. Null: no row is copied yet. */
  readonly after: object | null;
  /** Only for the table `checkpoint`: the progress within the log whose tasks are being copied. */
  readonly log?: LogPosition;
  /** The key of the last row written to the target. Set only for tables that are resharded. */
  readonly written?: object;
}

export interface LogPosition {
  /** The key of the next task. */
  readonly next: object;
  /** `largeBytes` and `largeUntil` of the target's checkpoint, updated for the tasks that are copied so far. */
  readonly largeBytes: number;
  readonly largeUntil: number;
}

export interface Batch {
  readonly rows: readonly TableRow[];
  readonly position: Position;
}

/** A batch ends when it reaches either limit, so that it fits into one journal record on Cassandra. */
const BATCH = { rows: 1_000, bytes: 512 * 1024 };

export const keyOf = (table: Table, row: object): object =>
  Object.fromEntries(TABLES[table].key.map((column) => [column, cellsOf(row)[column]]));

export const cellsOf = (row: object) => row as Readonly<Record<string, Content | number | null>>;

/** Groups items into batches, each for one commit or one comparison. */
export async function* batchesOf(items: AsyncIterable<Item>): AsyncGenerator<Batch> {
  let rows: TableRow[] = [];
  let bytes = 0;
  let last: Position | null = null;
  for await (const item of items) {
    for (const one of item.rows) {
      rows.push(one);
      bytes += sizeOf(one.row);
    }
    last = item.position;
    if (rows.length < BATCH.rows && bytes < BATCH.bytes) continue;
    yield { rows, position: last };
    [rows, bytes] = [[], 0];
  }
  if (last !== null && rows.length > 0) yield { rows, position: last };
}

function sizeOf(row: object): number {
  let bytes = 0;
  for (const cell of Object.values(cellsOf(row))) bytes += typeof cell === 'number' ? 8 : (cell?.length ?? 0);
  return bytes;
}
