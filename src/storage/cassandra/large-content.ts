/**
 * Writes large content to the tables before the journal refers to it. In the journal it would be stored twice.
 *
 * Content lies under the key of its task, and is deleted with the task that has this key. If it was written ahead for a
 * delayed task that never came to exist, it stays in the table, and nothing reads it.
 */
import { randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { LRUCache } from 'lru-cache';
import { REMEMBERED } from '../pieces.ts';
import type { Change } from '../store.ts';
import type { Content, Table, Task } from '../tables.ts';
import { type Cells, contentText, hasParts, partitionName, rowName } from './layout.ts';
import type { Entry, Sent } from './row-buffer.ts';
import type { Tables } from './table-reader.ts';

const CONTENTS = ['payload', 'result', 'progress'] as const;
/** Content of this size is written ahead of its decision. */
const AHEAD_BYTES = 128 * 1024;

interface Ahead {
  readonly content: Content;
  /** The name of its pieces. Null: they are not written yet. */
  name: string | null;
}

const cellOf = (table: Table, key: object, column: string): string =>
  `${column}/${rowName(table, key)}/${partitionName(table, key)}`;

export class LargeContent {
  readonly #tables: Pick<Tables, 'writePart'>;
  readonly #ahead = new LRUCache<string, Ahead>(REMEMBERED);

  constructor(tables: Pick<Tables, 'writePart'>) {
    this.#tables = tables;
  }

  /** See `Store.writeAhead`. */
  writeAhead(changes: readonly Change[], time: number): Promise<unknown> | null {
    const writes = changes.flatMap(({ table, before, after }) => {
      if (after === null || !hasParts(table)) return [];
      return largeIn(before as Task | null, after as Task, AHEAD_BYTES).map(async (column) => {
        const ahead: Ahead = { content: (after as Task)[column]!, name: null };
        this.#ahead.set(cellOf(table, after, column), ahead);
        ahead.name = await this.#write(table, after, ahead.content, time);
      });
    });
    return writes.length === 0 ? null : Promise.allSettled(writes);
  }

  /** Writes the content of commits that has at least `bytes`. If a write fails, that content goes into the journal. */
  writeOf(commits: readonly Sent[], bytes: number, time: number): Promise<unknown> {
    const writes: Promise<void>[] = [];
    for (const [entry, after] of commits.flatMap(({ changes }) => changes)) {
      if (!hasParts(entry.table)) continue;
      if (after === null) this.#forget(entry);
      else {
        for (const column of largeIn(entry.durable as Task | null, after as Task, bytes)) {
          writes.push(this.#name(entry, column, (after as Task)[column]!, time));
        }
      }
    }
    return Promise.allSettled(writes);
  }

  async #name(entry: Entry, column: string, content: Content, time: number): Promise<void> {
    const { table, key, parts } = entry;
    if (parts?.get(column)?.content === content) return;
    const ahead = this.#ahead.get(cellOf(table, key, column));
    this.#ahead.delete(cellOf(table, key, column));
    const isAhead = ahead?.name != null && isDeepStrictEqual(ahead.content, content);
    const name = isAhead ? ahead.name! : await this.#write(table, key, content, time);
    entry.parts = new Map(entry.parts).set(column, { content, name });
  }

  /** The deletion of a row also deletes pieces that were written ahead. A delayed task that comes back to its key needs new ones. */
  #forget(entry: Entry): void {
    if (this.#ahead.size > 0) for (const column of CONTENTS) this.#ahead.delete(cellOf(entry.table, entry.key, column));
  }

  /** @returns the name of the pieces */
  async #write(table: Table, key: object, content: Content, time: number): Promise<string> {
    const name = randomUUID();
    await this.#tables.writePart(table, key as Cells, name, contentText(content), time);
    return name;
  }
}

/** The columns that have new content of at least this size. */
const largeIn = (before: Task | null, after: Task, bytes: number) =>
  CONTENTS.filter((column) => (after[column]?.length ?? 0) >= bytes && after[column] !== before?.[column]);
