/** One partition of the database in memory: sorted rows, a timestamp for each cell, and tombstones. */
import type { Cells, Delete, Value } from '../../../src/storage/cassandra/wide-column.ts';

export type Key = readonly Value[];

export interface Cell {
  /** Null: the cell is a tombstone. */
  readonly value: Value;
  /** The timestamp of the write, in microseconds. */
  readonly time: number;
  /**
   * When the database received the write, in milliseconds. The grace period of a tombstone or an expired cell starts
   * then.
   */
  readonly writtenAt: number;
  readonly expiresAt: number;
}

export interface StoredRow {
  readonly key: Key;
  readonly cells: Map<string, Cell>;
}

/**
 * A deletion. It hides the rows whose keys begin with `prefix` and lie in `range`. Cells with a later timestamp
 * (`time`) stay visible.
 */
export interface Tombstone extends Pick<Cell, 'time' | 'writtenAt'> {
  readonly prefix: Key;
  readonly range: Delete['range'];
}

export const isLive = ({ value, expiresAt }: Cell, now: number): boolean => value !== null && expiresAt > now;

export const compareValues = (a: Value, b: Value): number =>
  a === b ? 0 : typeof a === 'string' ? compareTexts(a, b as string) : Number(a) - Number(b);

/** Compares texts by code points. This gives the same order as comparing their UTF-8 bytes, without encoding them. */
function compareTexts(a: string, b: string): number {
  let index = 0;
  while (index < a.length && a.codePointAt(index) === b.codePointAt(index)) index++;
  return Math.sign((a.codePointAt(index) ?? -1) - (b.codePointAt(index) ?? -1));
}

/** Compares two keys column by column, up to the length of the shorter key. So a key equals each of its prefixes. */
export function compareKeys(a: Key, b: Key): number {
  for (let index = 0; index < a.length && index < b.length; index++) {
    const order = compareValues(a[index]!, b[index]!);
    if (order !== 0) return order;
  }
  return 0;
}

function covers({ prefix, range }: Tombstone, key: Key): boolean {
  if (compareKeys(prefix, key) !== 0) return false;
  const next = key[prefix.length]!;
  return range === undefined || (compareValues(next, range.from) >= 0 && compareValues(next, range.to) < 0);
}

const isNegative = ({ value }: Cell): boolean => typeof value === 'number' && value < 0;

/** Whether `a` replaces `b`, by the rules of Cassandra's `Cells.reconcile`. */
function wins(a: Cell, b: Cell): boolean {
  if (a.time !== b.time) return a.time > b.time;
  if (a.value === null || b.value === null) return a.value === null;
  // Cassandra compares the bytes of the values, so a negative number beats a positive one.
  if (a.expiresAt === b.expiresAt)
    return isNegative(a) === isNegative(b) ? compareValues(a.value, b.value) > 0 : isNegative(a);
  // A cell that expires beats one that does not. Otherwise the later expiry wins.
  return Number.isFinite(a.expiresAt) && (a.expiresAt > b.expiresAt || !Number.isFinite(b.expiresAt));
}

export class Partition {
  readonly key: Cells;
  /** The hash of the key, from 0 up to 1. It orders the partitions of a table. */
  readonly token: number;
  rows: StoredRow[] = [];
  tombstones: Tombstone[] = [];
  /** The timestamp of the last conditional write. */
  ballot = 0;

  constructor(key: Cells, token: number) {
    this.key = key;
    this.token = token;
  }

  /** The index of the first row at or after `key`. Unless `isInclusive`, skips all rows that begin with `key`. */
  indexOf(key: Key, isInclusive: boolean): number {
    let [low, high] = [0, this.rows.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (compareKeys(this.rows[middle]!.key, key) < Number(!isInclusive)) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  find(key: Key): StoredRow | undefined {
    const row = this.rows[this.indexOf(key, true)];
    return row !== undefined && compareKeys(row.key, key) === 0 ? row : undefined;
  }

  put(key: Key, values: Cells, stamp: Omit<Cell, 'value'>): void {
    // Drops the write if a tombstone covers it. With equal timestamps, the tombstone wins.
    if (this.tombstones.some((tombstone) => tombstone.time >= stamp.time && covers(tombstone, key))) return;
    let row = this.find(key);
    if (row === undefined) {
      row = { key, cells: new Map() };
      this.rows.splice(this.indexOf(key, true), 0, row);
    }
    const { time, writtenAt, expiresAt } = stamp;
    for (const column in values) {
      const [cell, known] = [{ value: values[column]!, time, writtenAt, expiresAt }, row.cells.get(column)];
      if (known === undefined || wins(cell, known)) row.cells.set(column, cell);
    }
  }

  delete(tombstone: Tombstone): void {
    const { prefix, range, time } = tombstone;
    // Drops older tombstones that the new tombstone fully covers. This mimics Cassandra, which merges overlapping
    // tombstones during a read.
    const containsRange = ({ range: inner }: Tombstone): boolean =>
      range === undefined ||
      (inner !== undefined && compareValues(inner.from, range.from) >= 0 && compareValues(inner.to, range.to) <= 0);
    const contains = (other: Tombstone): boolean => {
      if (other.time > time || other.prefix.length < prefix.length) return false;
      if (other.prefix.length > prefix.length) return covers(tombstone, other.prefix);
      return compareKeys(other.prefix, prefix) === 0 && containsRange(other);
    };
    this.tombstones = [...this.tombstones.filter((other) => !contains(other)), tombstone];
    this.#dropCells((cell, { key }) => cell.time <= time && covers(tombstone, key));
  }

  /** Purges the tombstones and expired cells that were written before `purgeBefore`. */
  compact(now: number, purgeBefore: number): void {
    this.tombstones = this.tombstones.filter(({ writtenAt }) => writtenAt >= purgeBefore);
    this.#dropCells((cell) => !isLive(cell, now) && cell.writtenAt < purgeBefore);
  }

  #dropCells(isDropped: (cell: Cell, row: StoredRow) => boolean): void {
    for (const row of this.rows) {
      for (const [column, cell] of row.cells) if (isDropped(cell, row)) row.cells.delete(column);
    }
    this.rows = this.rows.filter(({ cells }) => cells.size > 0);
  }
}
