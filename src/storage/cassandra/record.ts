/**
 * Writes to the tables, in the form that the journal keeps. Each has the names of its columns, and a time. So any
 * server can carry out the writes of another, even of another version. Writes are safe to repeat, in any order:
 * Cassandra keeps the latest value of each column.
 */
import type { TrimmedRange } from '../store.ts';
import { type CheckpointRow, isActive, shardOfRow, TABLES, type Table } from '../tables.ts';
import { type Cells, columnsOf, contentText, isContent, type Row, type Value } from './layout.ts';

/** Microseconds since 1970, by the clock of the writer. Later than all of its earlier writes. */
type Timed = { readonly time: number };

export type Write =
  | ({ readonly kind: 'row'; readonly table: Table; readonly cells: Cells } & Timed)
  | ({ readonly kind: 'gone'; readonly table: Table; readonly cells: Cells } & Timed)
  /** A change of the index of active logs. The cells are the key of the log, and `isActive` as 1 or 0. */
  | ({ readonly kind: 'pointer'; readonly table: 'checkpoint'; readonly cells: Cells } & Timed)
  | ({ readonly kind: 'trimmed'; readonly range: TrimmedRange } & Timed);

export const shardOfWrite = (write: Write, shards: number): number =>
  write.kind === 'trimmed' ? shardOfRow('task', write.range, shards) : shardOfRow(write.table, write.cells, shards);

/** The change of the index of active logs that follows from the change of a log. Null: the index stays as it is. */
export function pointerOf(before: CheckpointRow | null, after: CheckpointRow | null, time: number): Write | null {
  const [was, is] = [before !== null && isActive(before), after !== null && isActive(after)];
  if (was === is) return null;
  return {
    kind: 'pointer',
    table: 'checkpoint',
    cells: { ...keyOf('checkpoint', (after ?? before)!), isActive: Number(is) },
    time,
  };
}

/**
 * The key of a row, and the columns that have changed. A message has a time to live, and it applies only to columns of the same
 * write. So for messages, all columns are written.
 * @param before null: the row is new
 */
export function difference(table: Table, before: Row | null, after: Row): Cells {
  const cells: Record<string, Value> = {};
  const isWhole = table === 'message';
  const { key } = TABLES[table];
  const [old, now] = [before as unknown as Cells | null, after as unknown as Cells];
  for (const column of Object.keys(columnsOf(table))) {
    const value = now[column]!;
    const known = old === null ? null : old[column]!;
    // A null is written only over a value, because each null makes a tombstone.
    if (value === known && (value === null || (!isWhole && !(key as readonly string[]).includes(column)))) continue;
    cells[column] = value !== null && isContent(table, column) ? contentText(value as string) : value;
  }
  return cells;
}

export function keyOf(table: Table, row: object): Cells {
  return Object.fromEntries(TABLES[table].key.map((column) => [column, (row as Cells)[column as string]!]));
}

/** Writes of the same kind and time, whose rows have the same columns. */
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
