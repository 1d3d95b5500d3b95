/**
 * Large content is a payload, result or progress that bypasses the journal. The driver writes it to the tables in chunks
 * («pieces»), and the journal record holds only their name. So Cassandra stores the content once, and records stay small.
 *
 * The chunks are stored under their task's key, and are deleted with the task. If a delayed task is never committed, its chunks
 * remain unread in the table.
 */
import { isDeepStrictEqual } from 'node:util';
import { LRUCache } from 'lru-cache';
import { KNOBS } from '../../core/knobs.ts';
import type { Runtime } from '../../core/runtime.ts';
import { WRITTEN_AHEAD_CACHE } from '../pieces.ts';
import type { Change } from '../store.ts';
import type { Content, Table, Task } from '../tables.ts';
import { contentText, hasParts, partitionName, rowName } from './layout.ts';
import type { Entry, PendingCommit } from './pending-writes.ts';
import type { TableWriter } from './table-writer.ts';

const CONTENTS = ['payload', 'result', 'progress'] as const;

interface Ahead {
  readonly content: Content;
  /** The name under which the content's chunks are stored. Null: their write has not finished. */
  name: string | null;
  /** Cancels the timer that evicts this entry. */
  readonly cancelTimer: () => void;
}

const cellOf = (table: Table, key: object, column: string): string =>
  `${column}/${rowName(table, key)}/${partitionName(table, key)}`;

export class LargeContent {
  readonly #writer: TableWriter;
  readonly #runtime: Runtime;
  readonly #ahead = new LRUCache<string, Ahead>({
    maxSize: WRITTEN_AHEAD_CACHE.maxSize,
    sizeCalculation: WRITTEN_AHEAD_CACHE.sizeCalculation,
    dispose: ({ cancelTimer }) => cancelTimer(),
  });

  constructor(writer: TableWriter, runtime: Runtime) {
    this.#runtime = runtime;
    this.#writer = writer;
  }

  /** See `Store.writeAhead`. */
  writeAhead(changes: readonly Change[], time: number): Promise<unknown> | null {
    const writes = changes.flatMap(({ table, before, after }) => {
      if (after === null || !hasParts(table)) return [];
      return largeIn(before as Task | null, after as Task, KNOBS.writeAheadBytes).map(async (column) => {
        const cell = cellOf(table, after, column);
        const cancelTimer = this.#runtime.timer(WRITTEN_AHEAD_CACHE.ttl, () => this.#ahead.delete(cell));
        const ahead: Ahead = { content: (after as Task)[column]!, name: null, cancelTimer };
        this.#ahead.set(cell, ahead);
        ahead.name = await this.#write(table, after, ahead.content, time);
      });
    });
    return writes.length === 0 ? null : Promise.allSettled(writes);
  }

  /**
   * Writes the large new values of these commits straight to the tables, in chunks. If a write fails, the value goes
   * into the journal record instead.
   * @param bytes the size from which a value counts as large
   */
  writeOf(commits: readonly PendingCommit[], bytes: number, time: number): Promise<unknown> {
    const writes: Promise<void>[] = [];
    for (const [entry, after] of commits.flatMap(({ changes }) => changes)) {
      if (!hasParts(entry.table)) continue;
      if (after === null) this.#dropAhead(entry);
      else {
        for (const column of largeIn(entry.durable as Task | null, after as Task, bytes)) {
          writes.push(this.#writeColumn(entry, column, (after as Task)[column]!, time));
        }
      }
    }
    return Promise.allSettled(writes);
  }

  /** Forgets all content that was written ahead, and cancels its timers. */
  clear(): void {
    this.#ahead.clear();
  }

  async #writeColumn(entry: Entry, column: string, content: Content, time: number): Promise<void> {
    const { table, key, parts } = entry;
    if (parts?.get(column)?.content === content) return;
    const ahead = this.#ahead.get(cellOf(table, key, column));
    this.#ahead.delete(cellOf(table, key, column));
    const isAhead = ahead?.name != null && isDeepStrictEqual(ahead.content, content);
    const name = isAhead ? ahead.name! : await this.#write(table, key, content, time);
    entry.parts = new Map(entry.parts).set(column, { content, name });
  }

  /**
   * Forgets the pre-written content of a deleted row. The deletion removes its chunks, so a new row of that key needs new ones.
   */
  #dropAhead(entry: Entry): void {
    if (this.#ahead.size > 0) for (const column of CONTENTS) this.#ahead.delete(cellOf(entry.table, entry.key, column));
  }

  /** Writes content in chunks under its task's key. @returns the random name that the chunks share */
  async #write(table: Table, key: object, content: Content, time: number): Promise<string> {
    const name = this.#runtime.token();
    await this.#writer.writePart(table, key, name, contentText(content), time);
    return name;
  }
}

/** The columns that have new content of at least this size. */
const largeIn = (before: Task | null, after: Task, bytes: number) =>
  CONTENTS.filter((column) => (after[column]?.length ?? 0) >= bytes && after[column] !== before?.[column]);
