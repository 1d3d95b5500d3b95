/** Reads a range of one partition page by page, and combines the pages with the changes that the tables lack. */
import type { Table } from '../tables.ts';
import { compareRows, layoutOf, type Row, rowName, valueIn } from './layout.ts';
import { isWithin, type WriteBehind } from './row-buffer.ts';
import { checkContent, type Tables } from './table-reader.ts';

/** Use it only inside `Unwritten.during`. Then memory has each row that changed since the first page. */
export class RangeRead {
  /** The last key that the pages cover. Null: they cover the whole range, or none was fetched yet. */
  last: Row | null = null;
  isEnd = false;
  readonly #tables: Tables;
  readonly #unwritten: WriteBehind;
  readonly #table: Table;
  readonly #than: '>=' | '>';
  readonly #from: object | null;
  readonly #stored: Row[] = [];

  /** @param from null: from the beginning */
  constructor(tables: Tables, unwritten: WriteBehind, table: Table, than: '>=' | '>', from: object | null) {
    this.#tables = tables;
    this.#unwritten = unwritten;
    this.#table = table;
    this.#than = than;
    this.#from = from;
  }

  /** Reads the next page from the tables. It has no rows if all were deleted. */
  async fetch(limit: number): Promise<void> {
    const than = this.last === null ? this.#than : '>';
    const { rows, last } = await this.#tables.range(
      this.#table,
      this.#from ?? {},
      than,
      this.last ?? this.#from,
      limit,
    );
    for (const row of rows) this.#stored.push(row);
    this.last = last;
    this.isEnd = last === null;
  }

  /** The rows that the fetched pages cover, in their latest state. */
  rows(): readonly Row[] {
    const table = this.#table;
    const partition = this.#unwritten.partition(table, this.#from ?? {});
    if (partition === undefined) return this.#stored.map((row) => checkContent(table, row));
    const rows = new Map(this.#stored.map((row) => [rowName(table, row), row]));
    for (const [name, entry] of partition.entries) {
      if (entry.latest === null) rows.delete(name);
      else if (entry.table === table && this.#covers(entry.key)) rows.set(name, entry.latest);
    }
    return [...rows.values()]
      .filter((key) => !partition.trims.some(({ range }) => isWithin(range, { table, key })))
      .map((row) => checkContent(table, row))
      .sort((a, b) => compareRows(table, a, b));
  }

  #covers(key: object): boolean {
    const [table, from] = [this.#table, this.#from];
    if (this.last !== null && compareRows(table, key, this.last) > 0) return false;
    if (from === null) return true;
    if (layoutOf(table).within.some((column) => valueIn(table, key, column) !== valueIn(table, from, column)))
      return false;
    const distance = compareRows(table, key, from);
    return distance > 0 || (distance === 0 && this.#than === '>=');
  }
}
