/**
 * A record is the JSON form of one group commit: a list of writes to the tables. Each write names its columns and its
 * timestamp, so any server can replay it. Replays are idempotent in any order, because Cassandra keeps the latest value
 * of each column.
 */
import type { TrimmedRange } from '../store.ts';
import { columnsOf, expires, isContent, shardOfRow, TABLES, type Table } from '../tables.ts';
import { contentText, type Row } from './partition-layout.ts';
import type { Cells, Value } from './wide-column.ts';

/** The write's timestamp, in microseconds since 1970 (`Journal.nextTime`). */
type Timed = { readonly time: number };

/** `gone` deletes a row with its chunks. `replaced` deletes only the chunks of the column that `cells.column` names. */
export type Deletion = { readonly kind: 'gone' | 'replaced'; readonly table: Table; readonly cells: Cells } & Timed;

const INDEX_KINDS = ['listed', 'unlisted', 'timer', 'passed'] as const;

/** A write to an index table (`index-tables.ts`). */
export type IndexWrite = {
  readonly kind: (typeof INDEX_KINDS)[number];
  /** The table of the changed row that causes the write. */
  readonly table: 'checkpoint' | 'prefixCount';
  /** The key of that row, and the values for the index. */
  readonly cells: Cells;
} & Timed;

export type Write =
  | ({ readonly kind: 'row'; readonly table: Table; readonly cells: Cells } & Timed)
  | Deletion
  | IndexWrite
  | ({ readonly kind: 'trimmed'; readonly range: TrimmedRange } & Timed);

export const shardOfWrite = (write: Write, shards: number): number =>
  write.kind === 'trimmed' ? shardOfRow('task', write.range, shards) : shardOfRow(write.table, write.cells, shards);

export const isIndexWrite = (write: Write): write is IndexWrite =>
  (INDEX_KINDS as readonly string[]).includes(write.kind);

/**
 * Whether a write includes a column even if its value has not changed. True for:
 * - Key columns.
 * - All columns of an expiring row, because a TTL applies only to the columns in the write.
 * - All columns of settings (`prefix`, `topic`). If an earlier write of the row was lost, a partial write would leave
 *   the row incomplete, and no server would start.
 */
export const isAlwaysWritten = (table: Table, column: string): boolean =>
  expires(table) ||
  table === 'prefix' ||
  table === 'topic' ||
  (TABLES[table].key as readonly string[]).includes(column);

/** Returns a row's changed columns, and those that are always written. @param before null: the row is new */
export function difference(table: Table, before: Row | null, after: Row): Cells {
  const cells: Record<string, Value> = {};
  const [old, now] = [before as unknown as Cells | null, after as unknown as Cells];
  for (const column of Object.keys(columnsOf(table))) {
    const value = now[column]!;
    const known = old === null ? null : old[column]!;
    // Always skips an unchanged null, because writing a null creates a tombstone.
    if (value === known && (value === null || !isAlwaysWritten(table, column))) continue;
    cells[column] = value !== null && isContent(table, column) ? contentText(value as string) : value;
  }
  return cells;
}

export function keyOf(table: Table, row: object): Cells {
  return Object.fromEntries(TABLES[table].key.map((column) => [column, (row as Cells)[column as string]!]));
}

/** Writes with the same kind, table, timestamp and column names. A record stores those four only once for the group. */
interface Group {
  readonly kind: Write['kind'];
  readonly table: Table;
  readonly time: number;
  readonly columns: readonly string[];
  readonly rows: Value[][];
}

export function toRecord(writes: readonly Write[]): string {
  const groups = new Map<string, Group>();
  for (const write of writes) {
    const cells: Cells = write.kind === 'trimmed' ? { ...write.range } : write.cells;
    const table = write.kind === 'trimmed' ? 'task' : write.table;
    const columns = Object.keys(cells);
    const name = `${write.kind} ${table} ${write.time} ${columns}`;
    let group = groups.get(name);
    if (group === undefined) {
      group = { kind: write.kind, table, time: write.time, columns, rows: [] };
      groups.set(name, group);
    }
    group.rows.push(Object.values(cells));
  }
  return JSON.stringify([...groups.values()]);
}

export function fromRecord(text: string): readonly Write[] {
  return (JSON.parse(text) as readonly Group[]).flatMap(({ kind, table, time, columns, rows }) =>
    rows.map((values): Write => {
      const cells = Object.fromEntries(columns.map((column, index) => [column, values[index]!]));
      return kind === 'trimmed'
        ? { kind, time, range: cells as unknown as TrimmedRange }
        : ({ kind, table, time, cells } as Write);
    }),
  );
}
