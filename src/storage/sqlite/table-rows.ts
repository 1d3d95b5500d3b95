/**
 * The prepared statements of one table. Each update and delete is conditional on the row's version. That check is the
 * conditional-update preemption of `docs/design-card.md`.
 */
import type { Database, Statement } from 'better-sqlite3';
import { LRUCache } from 'lru-cache';
import { COLUMNS, type Columns, type Value } from '../row-accessors.ts';
import { StoreDamagedError } from '../store.ts';
import { isContent, type Rows, TABLES, type Table } from '../tables.ts';
import { sqlName } from './file-format.ts';

type Row = Record<string, Value> & { readonly version: number; readonly keepUntil?: number | null };

/** A change of any table. */
export interface RowChange {
  readonly table: Table;
  readonly before: Row | null;
  readonly after: Row | null;
}

/**
 * A LIMIT clause with a parameter. Without the `+ 0`, SQLite replans the statement at each call, and a short read takes
 * five times as long.
 */
export const LIMIT = 'LIMIT ? + 0';

/** The statements for the first page of a table, and for each next page. */
interface Pages {
  readonly first: Statement;
  readonly next: Statement;
}

/** A statement, and a function that takes its values from a row. */
interface Write {
  readonly statement: Statement;
  readonly valuesOf: (row: never) => Value[];
}

interface BulkInsert extends Write {
  readonly sharedOf: Write['valuesOf'];
}

interface UpdateOfColumns extends Write {
  readonly shape: string;
}

/** One statement that changes one row, or several tasks. */
export interface Update {
  /** The table's name and the names of the changed columns, as one comma-separated list. */
  readonly shape: string;
  /**
   * The statement's parameters, in this order: the new values, the key, the end of the id range (only for tasks), and
   * the version that the rows must have.
   */
  readonly values: readonly Value[];
  /** The number of rows that the statement must change. */
  readonly count: number;
  readonly statement: Statement;
}

const ROWS_AT_ONCE = 20;

export class TableRows<T extends Table> {
  readonly #db: Database;
  readonly #table: T;
  readonly #columns: Columns<T>;
  readonly #key: readonly string[];
  /** The positions of the content columns among all columns. */
  readonly #contentIndexes: readonly number[];
  readonly #delete: Statement;
  readonly #find: Statement;
  /** The statement for range reads. Null: rows of this table are not read in ranges. */
  readonly #range: Statement | null;
  /** The statements for `scan`, prepared at first use. */
  #pages: Pages | null = null;
  /**
   * Prepared statements, by the bit set of the columns they write. Each binds only those columns, because binding a
   * value costs more than storing it.
   */
  readonly #inserts = new Map<number, Write>();
  readonly #updates = new Map<number, UpdateOfColumns>();
  readonly #bulkInserts = new LRUCache<string, BulkInsert>({ max: 256 });

  constructor(db: Database, table: T) {
    this.#db = db;
    this.#table = table;
    const { key, within } = TABLES[table];
    this.#columns = COLUMNS[table];
    this.#key = key;
    this.#contentIndexes = this.#columns.names.flatMap((name, at) => (isContent(table, name) ? at : []));
    const isKey = this.#isKey();
    const parts = key.map(sqlName);
    const select = this.#select();
    this.#delete = db.prepare(`DELETE FROM ${sqlName(table)} WHERE ${isKey} AND version = ?`);
    this.#find = db.prepare(`${select} ${isKey}`).raw();
    const same = parts.slice(0, within).map((part) => `${part} = ? AND`);
    const rest = parts.slice(within);
    this.#range =
      within === 0
        ? null
        : db.prepare(`${select} ${same.join(' ')} ${keyComparison(rest, '>=')} ${inOrder(parts)}`).raw();
  }

  find(key: object): Rows[T] | null {
    const row = this.#find.get(this.#keyOf(key));
    return row === undefined ? null : this.#toRow(row as Value[]);
  }

  from(key: object, limit: number): readonly Rows[T][] {
    return this.#toRows(this.#range!.all([...this.#keyOf(key), limit]));
  }

  /** Reads a page of rows in key order. @param after null: from the beginning */
  scan(after: object | null, limit: number): readonly Rows[T][] {
    this.#pages ??= this.#preparePages();
    const { first, next } = this.#pages;
    return this.#toRows(after === null ? first.all(limit) : next.all([...this.#keyOf(after), limit]));
  }

  #preparePages(): Pages {
    const parts = this.#key.map(sqlName);
    const page = (condition: string): Statement =>
      this.#db.prepare(`${this.#select()} ${condition} ${inOrder(parts)}`).raw();
    return { first: page('true'), next: page(keyComparison(parts, '>')) };
  }

  #select(): string {
    return `SELECT ${this.#columns.names.map(sqlName).join(', ')} FROM ${sqlName(this.#table)} WHERE`;
  }

  /**
   * Writes the change at index `at`. One statement may also cover the following changes, such as the other tasks of a
   * lease.
   * @param now the store may already have deleted rows that expired before this time
   * @returns the number of changes written
   */
  write(changes: readonly RowChange[], at: number, now: number): number {
    const { before, after } = changes[at]!;
    if (before === null) {
      if (this.#insertBulk(changes, at)) return ROWS_AT_ONCE;
      this.#insert(after!);
      return 1;
    }
    const [count, written] = after === null ? [1, this.#remove(before)] : this.#update(changes, at);
    if (written === count) return count;
    const hasExpired = before.keepUntil != null && before.keepUntil <= now;
    if (!hasExpired) {
      const key = JSON.stringify(this.#keyOf(before));
      throw new StoreDamagedError(`${this.#table} ${key}: no row has the version ${before.version}`);
    }
    if (after !== null) this.#insert(after);
    return 1;
  }

  #insert(row: Row): void {
    const filled = this.#columns.filled(row as never);
    const { statement, valuesOf } = this.#inserts.get(filled) ?? this.#prepareInsert(filled);
    statement.run(...valuesOf(row as never));
  }

  #prepareInsert(filled: number): Write {
    const names = this.#namesOf(filled);
    const sql = `INSERT INTO ${sqlName(this.#table)} (${names.map(sqlName)}) VALUES (${names.map(() => '?')})`;
    const write = { statement: this.#db.prepare(sql), valuesOf: this.#columns.reader(names) };
    this.#inserts.set(filled, write);
    return write;
  }

  /**
   * Inserts the next `ROWS_AT_ONCE` rows with one statement, which binds their common values only once.
   * @returns false, without writing, unless that many inserts into this table follow
   */
  #insertBulk(changes: readonly RowChange[], at: number): boolean {
    const first = changes[at]!.after as never;
    let own = 0;
    for (let index = at + 1; index < at + ROWS_AT_ONCE; index++) {
      const other = changes[index];
      if (other?.table !== this.#table || other.before !== null) return false;
      own |= this.#columns.differences(first, other.after as never);
    }
    const shared = this.#columns.filled(first) & ~own;
    const { statement, valuesOf, sharedOf } =
      this.#bulkInserts.get(`${shared} ${own}`) ?? this.#prepareBulkInsert(shared, own);
    const values = sharedOf(first);
    for (let index = at; index < at + ROWS_AT_ONCE; index++) {
      for (const value of valuesOf(changes[index]!.after as never)) values.push(value);
    }
    statement.run(...values);
    return true;
  }

  #prepareBulkInsert(sharedColumns: number, ownColumns: number): BulkInsert {
    const [shared, own] = [this.#namesOf(sharedColumns), this.#namesOf(ownColumns)];
    const rows = new Array(ROWS_AT_ONCE).fill(`(${own.map(() => '?')})`);
    const select = `SELECT ${[...shared.map(() => '?'), '*']} FROM (VALUES ${rows})`;
    const sql = `INSERT OR FAIL INTO ${sqlName(this.#table)} (${[...shared, ...own].map(sqlName)}) ${select}`;
    const { reader } = this.#columns;
    const write = { statement: this.#db.prepare(sql), valuesOf: reader(own), sharedOf: reader(shared) };
    this.#bulkInserts.set(`${sharedColumns} ${ownColumns}`, write);
    return write;
  }

  #namesOf(columns: number): readonly string[] {
    return this.#columns.names.filter((_, index) => columns & (1 << index));
  }

  #remove(row: Row): number {
    return this.#delete.run([...this.#keyOf(row), row.version]).changes;
  }

  /** Runs the update for the change at index `at`. @returns the expected and the actual number of updated rows */
  #update(changes: readonly RowChange[], at: number): readonly [number, number] {
    const { statement, values, count } = this.updateAt(changes, at);
    return [count, statement.run(...values).changes];
  }

  /**
   * Builds one UPDATE for the change at index `at`. It also covers the next changes, if they do the same to consecutive
   * task ids.
   */
  updateAt(changes: readonly RowChange[], at: number): Update {
    const { before, after } = changes[at]! as { readonly before: Row; readonly after: Row };
    const changed = this.#columns.differences(before as never, after as never);
    let count = 1;
    if (this.#table === 'task') while (this.#isAlike(changes[at]!, changes[at + count], count, changed)) count++;
    const { statement, valuesOf, shape } = this.#updates.get(changed) ?? this.#prepareUpdate(changed);
    const values = valuesOf(after as never);
    if (this.#table === 'task') values.push((before.id as number) + count);
    values.push(before.version);
    return { shape, values, count, statement };
  }

  /** Makes a function that replays updates of these columns. It skips rows with another version. */
  updater(columns: readonly string[]): (values: readonly Value[]) => void {
    const statement = this.#updateOf(columns);
    return (values) => statement.run(...values);
  }

  #prepareUpdate(changed: number): UpdateOfColumns {
    const names = this.#namesOf(changed);
    const valuesOf = this.#columns.reader([...names, ...this.#key]);
    const update = { statement: this.#updateOf(names), valuesOf, shape: [this.#table, ...names].join() };
    this.#updates.set(changed, update);
    return update;
  }

  #updateOf(columns: readonly string[]): Statement {
    const set = columns.map((column) => `${sqlName(column)} = ?`);
    if (this.#table === 'task') set.push('spare = NULL');
    const isOne = this.#table === 'task' ? 'topic = ? AND tier = ? AND id >= ? AND id < ?' : this.#isKey();
    // OR FAIL saves SQLite the work of keeping undo data for this statement. After an error, the store rolls back the
    // whole transaction anyway.
    return this.#db.prepare(
      `UPDATE OR FAIL ${sqlName(this.#table)} SET ${set.join(', ')} WHERE ${isOne} AND version = ?`,
    );
  }

  /** Whether `other` makes the same change as `first`, to the task whose id is `distance` higher. */
  #isAlike(first: RowChange, other: RowChange | undefined, distance: number, changed: number): boolean {
    if (!other?.before || !other.after || other.table !== 'task') return false;
    const [row, next] = [first.after!, other.after];
    const isNext = next.id === (row.id as number) + distance && next.topic === row.topic && next.tier === row.tier;
    if (!isNext || other.before.version !== first.before!.version) return false;
    const { differences } = this.#columns;
    // Both changes set the same columns to the same values.
    return (
      differences(other.before as never, next as never) === changed &&
      (differences(row as never, next as never) & changed) === 0
    );
  }

  #isKey(): string {
    return this.#key.map((part) => `${sqlName(part)} = ?`).join(' AND ');
  }

  #keyOf(row: object): Value[] {
    return this.#key.map((part) => (row as Row)[part]!);
  }

  #toRows(found: readonly unknown[]): readonly Rows[T][] {
    return found.map((values) => this.#toRow(values as Value[]));
  }

  /** Builds a row from an array of values. better-sqlite3 takes three times as long to build objects. */
  #toRow(values: Value[]): Rows[T] {
    for (const index of this.#contentIndexes) values[index] = contentOf(values[index]!);
    return this.#columns.rowOf(values);
  }
}

const inOrder = (parts: readonly string[]): string => `ORDER BY ${parts.join(', ')} ${LIMIT}`;

const keyComparison = (parts: readonly string[], operator: string): string =>
  `(${parts.join(', ')}) ${operator} (${parts.map(() => '?').join(', ')})`;

/**
 * Converts a value of a content column to JSON text or a plain Uint8Array. The column's SQL type is ANY, so SQLite also
 * accepts a number there.
 */
function contentOf(value: Value): Value {
  if (typeof value === 'number') return String(value);
  return value instanceof Buffer ? new Uint8Array(value.buffer, value.byteOffset, value.byteLength) : value;
}
