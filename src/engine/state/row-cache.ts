/**
 * The row cache holds rows of the store in memory, within a budget of bytes. Decisions read and write only this cache.
 *
 *     load ──▶ clean ──write──▶ dirty ──takeChanges──▶ clean ──evict──▶ gone
 *
 * A cached row is at least as new as the store's, so a read never replaces it. Each read holds a `Pin`, which prevents
 * the eviction of rows that are written or committed meanwhile. Without the pin, the read could put an older version of
 * an evicted row into the cache. If too many bytes are added during a read, the cache ends the pin early, and the read
 * must be repeated (Q10).
 */
import assert from 'node:assert';
import { KNOBS } from '../../core/knobs.ts';
import type { Change } from '../../storage/store.ts';
import { type KeyOf, type Rows, TABLES, type Table, type TaskRow } from '../../storage/tables.ts';
import { LinkedList } from '../util/linked-list.ts';
import { bytesOf, type CachedTable, type CacheEntry } from './cache-entry.ts';
import { isSettled, isUntouched } from './task-row.ts';
import type { Topic } from './topic.ts';

/**
 * A pin prevents the eviction of rows that are loaded or written after the pin was taken. `writes`, `commits` and
 * `addedBytes` are the values of the cache's counters when the pin was taken.
 */
export interface Pin {
  readonly end: () => void;
  /** Runs when the pin ends. */
  onEnd?: () => void;
  /** Whether the cache has ended the pin early, because more than `KNOBS.pinnedBytes` were added while it lasted. */
  isBroken: boolean;
  readonly writes: number;
  readonly commits: number;
  readonly addedBytes: number;
}

/** Whether this server owns the shard of a row. */
export type Owns = (table: Table, key: object) => boolean;

export class RowCache {
  readonly maxBytes: number;
  /** The number of commits that were sent. */
  commits = 0;
  /** The total bytes of all rows and topics ever added. `breakLargePins` compares it with `Pin.addedBytes`. */
  addedBytes = 0;
  readonly #topics: ReadonlyMap<string, Topic>;
  readonly #owns: Owns;
  /** All rows except tasks, which are in `Log.cached`. */
  readonly #rows = new Map<CacheEntry['name'], CacheEntry>();
  /** All rows, sorted by their last load or commit. */
  readonly #order = new LinkedList<CacheEntry>();
  readonly #pins = new Set<Pin>();
  #dirty: CacheEntry[] = [];
  #writes = 0;
  #bytes = 0;

  /** @param maxBytes the budget of the cache. Dirty and pinned rows may exceed it */
  constructor(topics: ReadonlyMap<string, Topic>, maxBytes: number, owns: Owns) {
    this.#topics = topics;
    this.#owns = owns;
    this.maxBytes = maxBytes;
  }

  get hasChanges(): boolean {
    return this.#dirty.length > 0;
  }

  get oldestPin(): Pin | undefined {
    const [pin] = this.#pins;
    return pin;
  }

  /** Finds any row except a task. `taskIn` finds tasks. */
  find<T extends CachedTable>(table: T, key: KeyOf<T>): CacheEntry | undefined {
    return this.#rows.get(nameOf(table, key));
  }

  /**
   * Caches a row that was read from the store. If the cache already has that key, it keeps its own row.
   * @returns the cached row. Null: the row is a task, and its topic is not resident
   */
  adopt<T extends CachedTable>(table: T, key: KeyOf<T>, row: Rows[T] | null): CacheEntry | null {
    const task = key as KeyOf<'task'>;
    const log = table === 'task' ? this.#topics.get(task.topic)?.log(task.tier) : null;
    if (log === undefined) return null;
    const name = log === null ? nameOf(table, key) : task.id;
    const known = (log === null ? this.#rows : log.cached)?.get(name);
    if (known !== undefined) return known;
    // A task needs no ownership check, because only the owner has its topic in memory.
    assert(log !== null || this.#owns(table, key), "the cache got a row of another server's shard");
    const cached: CacheEntry = {
      table,
      log,
      name,
      row,
      stored: row,
      isDirty: false,
      isEvicted: false,
      sequence: this.#writes,
      bytes: 0,
      older: null,
      newer: null,
    };
    if (log !== null) log.cached ??= new Map();
    (log?.cached ?? this.#rows).set(name, cached);
    this.#order.push(cached);
    this.#updateSize(cached);
    return cached;
  }

  write(cached: CacheEntry, row: CacheEntry['row']): void {
    cached.row = row;
    cached.sequence = ++this.#writes;
    this.#updateSize(cached);
    if (!cached.isDirty) this.#dirty.push(cached);
    cached.isDirty = true;
  }

  /** Returns one change for each row that differs from the store, and marks all rows as clean. */
  takeChanges(): Change[] {
    this.commits++;
    const changes: Change[] = [];
    for (const cached of this.#dirty) {
      const { table, row, stored } = cached;
      if (!isSameRow(stored, row)) changes.push({ table, before: stored, after: row } as Change);
      cached.stored = row;
      cached.isDirty = false;
      // Protects the row from eviction until all reads in flight have ended. Otherwise such a read could put the old
      // version back into the cache.
      cached.sequence = this.#writes;
      if (this.#pins.size === 0 && !this.#isNeededSoon(cached)) this.#delete(cached);
      else if (!cached.isEvicted) this.#order.push(cached);
    }
    this.#dirty = [];
    return changes;
  }

  /**
   * Removes from `#dirty` the rows that a rollback has restored to their stored version. Call it after each rollback. A
   * rollback lists its rows newest first, and later commits must not inherit that reversed order.
   */
  cleanRestored(): void {
    for (const cached of this.#dirty) cached.isDirty = cached.row !== cached.stored;
    this.#dirty = this.#dirty.filter(({ isDirty }) => isDirty);
  }

  /** Protects all rows that are loaded or written from now on against eviction, until the caller ends the pin. */
  pin(): Pin {
    const end = (): void => {
      if (this.#pins.delete(pin)) pin.onEnd?.();
    };
    const pin: Pin = { end, isBroken: false, writes: this.#writes, commits: this.commits, addedBytes: this.addedBytes };
    this.#pins.add(pin);
    return pin;
  }

  /** Ends each pin early if more than `KNOBS.pinnedBytes` were added since it was taken. Call it before an eviction. */
  breakLargePins(): void {
    for (const pin of this.#pins) {
      if (this.addedBytes - pin.addedBytes <= KNOBS.pinnedBytes) return;
      pin.isBroken = true;
      this.#pins.delete(pin);
    }
  }

  /** Evicts the oldest clean rows until the cache is within its budget, or the next row is pinned. */
  evict(): void {
    const pinnedFrom = this.oldestPin?.writes ?? Number.POSITIVE_INFINITY;
    for (let cached = this.#order.oldest; cached !== null && this.#bytes > this.maxBytes;) {
      const { newer } = cached;
      if (!cached.isDirty && cached.sequence >= pinnedFrom) return;
      if (!cached.isDirty) this.#delete(cached);
      cached = newer;
    }
  }

  evictTasksOf({ logs }: Topic): void {
    for (const log of logs) for (const cached of log.cached?.values() ?? []) this.#delete(cached);
  }

  evictAllButTasks(): void {
    for (const cached of this.#rows.values()) this.#delete(cached);
  }

  #isNeededSoon({ table, log, row }: CacheEntry): boolean {
    if (row === null || table === 'content') return false;
    if (log === null) return true;
    const task = row as TaskRow;
    if (isSettled(task)) return false;
    return this.#bytes < this.maxBytes / 2 || !isUntouched(task) || task.id <= log.scanCursor + KNOBS.frontTasks;
  }

  #delete(cached: CacheEntry): void {
    if (cached.isEvicted) return;
    cached.isEvicted = true;
    const { log, name, bytes } = cached;
    this.#order.delete(cached);
    this.#bytes -= bytes;
    (log?.cached ?? this.#rows).delete(name);
    // Drops the empty Map, because it takes 200 bytes and a server may have a million logs.
    if (log?.cached?.size === 0) log.cached = null;
  }

  #updateSize(cached: CacheEntry): void {
    const bytes = bytesOf(cached);
    this.#bytes += bytes - cached.bytes;
    this.addedBytes += Math.max(0, bytes - cached.bytes);
    cached.bytes = bytes;
  }
}

/** Compares rows by value. A decision may delete a row, and a later one may create an equal row as a new object. */
const isSameRow = (a: CacheEntry['row'], b: CacheEntry['row']): boolean =>
  a === b ||
  (a !== null &&
    a.version === b?.version &&
    Object.entries(a).every(([column, value]) => value === b[column as keyof typeof b]));

/**
 * Returns the cache key of a row: its table and key columns, joined by line breaks. Two rows cannot get the same key,
 * because only the last column can contain a line break.
 */
function nameOf<T extends CachedTable>(table: T, key: KeyOf<T>): string {
  let name: string = table;
  for (const column of TABLES[table as Table].key) name += `\n${key[column as keyof KeyOf<T>]}`;
  return name;
}
