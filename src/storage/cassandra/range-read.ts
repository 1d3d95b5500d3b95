/** A range read fetches one partition page by page, and merges the pages with the unwritten rows of the row buffer. */
import type { Table } from '../tables.ts';
import { compareRows, layoutOf, type Row, rowName, valueIn } from './partition-layout.ts';
import type { RowBuffer } from './row-buffer.ts';
import { isWithin } from './row-buffer-entries.ts';
import type { PlaceholderRun, TableReader } from './table-reader.ts';

/**
 * One paged read of a partition. Use it only inside `RowBuffer.during`, which keeps changed rows buffered until it
 * ends.
 */
export class RangeRead {
  /** The last key that the fetched pages cover. Null: before the first page, and after the last one. */
  last: Row | null = null;
  isEnd = false;
  readonly #reader: TableReader;
  readonly #buffer: RowBuffer;
  readonly #table: Table;
  readonly #operator: '>=' | '>';
  readonly #from: object | null;
  readonly #stored: Row[] = [];
  #wasPageEmpty = false;

  /** @param from null: from the beginning */
  constructor(reader: TableReader, buffer: RowBuffer, table: Table, operator: '>=' | '>', from: object | null) {
    this.#reader = reader;
    this.#buffer = buffer;
    this.#table = table;
    this.#operator = operator;
    this.#from = from;
  }

  /**
   * Fetches the next page. It may add no rows, if it holds only placeholders of deleted rows (`table-writer.ts`).
   * @param columns default: all
   */
  async fetch(limit: number, columns?: readonly string[]): Promise<void> {
    const operator = this.last === null ? this.#operator : '>';
    const { rows, last } = await this.#reader.range(
      this.#table,
      this.#from ?? {},
      operator,
      this.last ?? this.#from,
      limit,
      columns,
    );
    for (const row of rows) this.#stored.push(row);
    this.#wasPageEmpty = rows.length === 0;
    this.last = last;
    this.isEnd = last === null;
  }

  /**
   * Skips the placeholders that follow a page without rows. The table must have no chunks.
   * @returns the skipped run. Null: there is none
   */
  async skipPlaceholders(): Promise<PlaceholderRun | null> {
    if (!this.#wasPageEmpty || this.last === null) return null;
    const run = await this.#reader.placeholderRun(this.#table, this.last);
    this.last = run?.last ?? this.last;
    return run;
  }

  /** The rows that the fetched pages cover, in their latest state. */
  rows(): readonly Row[] {
    const table = this.#table;
    const partition = this.#buffer.partition(table, this.#from ?? {});
    if (partition === undefined) return this.#stored.map((row) => this.#reader.checkContent(table, row));
    const rows = new Map(this.#stored.map((row) => [rowName(table, row), row]));
    for (const [name, entry] of partition.entries) {
      if (entry.latest === null) rows.delete(name);
      else if (entry.table === table && this.#covers(entry.key)) rows.set(name, entry.latest);
    }
    return [...rows.values()]
      .filter((key) => !partition.trims.some(({ range }) => isWithin(range, { table, key })))
      .map((row) => this.#reader.checkContent(table, row))
      .sort((a, b) => compareRows(table, a, b));
  }

  /** The first `limit` of `rows`, and the last key that they cover. Null: they reach the end of the range. */
  page(limit: number): { readonly rows: readonly Row[]; readonly last: Row | null } {
    const rows = this.rows();
    return { rows: rows.slice(0, limit), last: rows.length > limit ? rows[limit - 1]! : this.last };
  }

  #covers(key: object): boolean {
    const [table, from] = [this.#table, this.#from];
    if (this.last !== null && compareRows(table, key, this.last) > 0) return false;
    if (from === null) return true;
    if (layoutOf(table).within.some((column) => valueIn(table, key, column) !== valueIn(table, from, column)))
      return false;
    const distance = compareRows(table, key, from);
    return distance > 0 || (distance === 0 && this.#operator === '>=');
  }
}
