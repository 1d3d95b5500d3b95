/** A range read fetches one partition page by page, and merges the pages with the unwritten rows of the row buffer. */
import type { Table } from '../tables.ts';
import { firstSorted } from './first-sorted.ts';
import { compareRows, layoutOf, type Row, rowName, valueIn } from './partition-layout.ts';
import type { RowBuffer } from './row-buffer.ts';
import { isWithin, type Partition } from './row-buffer-entries.ts';
import type { PlaceholderRun, TableReader } from './table-reader.ts';

/**
 * One paged read of a partition. Use it only inside `RowBuffer.during`, so that the row buffer keeps the rows that
 * change while the read runs.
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
   * If the last page had only placeholders of deleted rows, skips the placeholders that follow it. Use it only for
   * tables that store no content in chunks.
   * @returns the skipped run. Null: there is none
   */
  async skipPlaceholders(): Promise<PlaceholderRun | null> {
    if (!this.#wasPageEmpty || this.last === null) return null;
    const run = await this.#reader.placeholderRun(this.#table, this.last);
    this.last = run?.last ?? this.last;
    return run;
  }

  /** The first `limit` rows that the fetched pages cover, in their latest state. */
  rows(limit: number): readonly Row[] {
    const table = this.#table;
    const partition = this.#buffer.partition(table, this.#from ?? {});
    const rows = partition === undefined ? this.#stored.slice(0, limit) : this.#mergedWith(partition, limit);
    return rows.map((row) => this.#reader.checkContent(table, row));
  }

  /**
   * Returns the first `limit` rows, and in `last` the key after which the next page begins. `last` is null at the end
   * of the range.
   */
  page(limit: number): { readonly rows: readonly Row[]; readonly last: Row | null } {
    const rows = this.rows(limit + 1);
    return { rows: rows.slice(0, limit), last: rows.length > limit ? rows[limit - 1]! : this.last };
  }

  #mergedWith({ entries, trims }: Partition, limit: number): readonly Row[] {
    const table = this.#table;
    const rows = new Map(this.#stored.map((row) => [rowName(table, row), row]));
    for (const [name, entry] of entries) {
      if (entry.latest === null) rows.delete(name);
      else if (entry.table === table && this.#covers(entry.key)) rows.set(name, entry.latest);
    }
    const untrimmed = rows.values().filter((key) => !trims.some(({ range }) => isWithin(range, { table, key })));
    return firstSorted(untrimmed, limit, (a, b) => compareRows(table, a, b));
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
