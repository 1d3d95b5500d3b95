/**
 * Writes large content to the tables before the journal refers to it. In the journal it would be stored twice.
 *
 * Commits are in order, so a commit that waits for megabytes holds up all others. Therefore the engine first shows a decision
 * here, undoes it, and makes it again when its content is written. Content lies under the id of its task. So that the task
 * gets the same id again, other new tasks of that log wait meanwhile.
 *
 * This only saves time. If the second decision differs, or the write fails, the commit writes the content itself. Content that
 * no row refers to is deleted with the task that has its id.
 */
import { randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { LRUCache } from 'lru-cache';
import type { Change } from '../store.ts';
import type { Content, Table, TaskRow } from '../tables.ts';
import { type Cells, contentText, hasParts } from './layout.ts';
import type { Tables } from './tables.ts';
import type { Sent } from './unwritten.ts';

const CONTENTS = ['payload', 'result', 'progress'] as const;
/** Content of this size is written ahead of its decision. */
const AHEAD_BYTES = 128 * 1024;
/** How much of such content is remembered until its commit, and for how long. */
const REMEMBERED = { maxSize: 256 * 1024 * 1024, ttl: 30_000, ttlAutopurge: true };

interface Part {
  readonly content: Content;
  readonly name: string;
}

const logOf = ({ tier, topic }: TaskRow): string => `${tier}/${topic}`;
const cellOf = (row: TaskRow, column: string): string => `${column}/${row.id}/${logOf(row)}`;

export class LargeContent {
  readonly #tables: Pick<Tables, 'writePart'>;
  readonly #ahead = new LRUCache<string, Part>({ ...REMEMBERED, sizeCalculation: ({ content }) => content.length });
  /** Logs whose next ids are spoken for, each with the end of that. */
  readonly #busy = new Map<string, Promise<void>>();
  /** Each call writes ahead once, so that it comes to an end. */
  readonly #calls = new WeakSet<object>();

  constructor(tables: Pick<Tables, 'writePart'>) {
    this.#tables = tables;
  }

  /** See `Store.writeAhead`. */
  writeAhead(call: object, changes: readonly Change[], time: number): Promise<void> | null {
    if (this.#calls.has(call)) return null;
    const tasks = changes.filter((change) => change.table === 'task');
    const logs = new Set(tasks.filter(({ before }) => before === null).map(({ after }) => logOf(after!)));
    for (const log of logs) if (this.#busy.has(log)) return this.#busy.get(log)!;
    const writes = tasks.flatMap(({ before, after }) =>
      largeIn(before, after!, AHEAD_BYTES).map(async (column) => {
        this.#ahead.set(cellOf(after!, column), await this.#write('task', after!, after![column]!, time));
      }),
    );
    if (writes.length === 0) return null;
    this.#calls.add(call);
    const written = Promise.allSettled(writes).then(() => {
      for (const log of logs) this.#busy.delete(log);
    });
    for (const log of logs) this.#busy.set(log, written);
    return written;
  }

  /** Writes the content of commits that has at least `bytes`. If a write fails, that content goes into the journal. */
  async writeOf(commits: readonly Sent[], bytes: number, time: number): Promise<void> {
    const writes = commits
      .flatMap(({ changes }) => changes)
      .flatMap(([entry, after]) => {
        if (after === null || !hasParts(entry.table)) return [];
        const row = after as TaskRow;
        return largeIn(entry.durable as TaskRow | null, row, bytes).map(async (column) => {
          const content = row[column]!;
          if (entry.parts?.get(column)?.content === content) return;
          const ahead = this.#ahead.get(cellOf(row, column));
          this.#ahead.delete(cellOf(row, column));
          const { name } = isDeepStrictEqual(ahead?.content, content)
            ? ahead!
            : await this.#write(entry.table, row, content, time);
          entry.parts = new Map(entry.parts).set(column, { content, name });
        });
      });
    await Promise.allSettled(writes);
  }

  async #write(table: Table, row: TaskRow, content: Content, time: number): Promise<Part> {
    const name = randomUUID();
    await this.#tables.writePart(table, row as unknown as Cells, name, contentText(content), time);
    return { content, name };
  }
}

/** The columns that have new content of at least this size. */
const largeIn = (before: TaskRow | null, after: TaskRow, bytes: number) =>
  CONTENTS.filter((column) => (after[column]?.length ?? 0) >= bytes && after[column] !== before?.[column]);
