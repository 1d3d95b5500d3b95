/**
 * Large content is a payload, result or progress that bypasses the journal. The store writes it to the tables in
 * chunks, and the journal record holds only their name. So Cassandra stores the content once, and records stay small.
 *
 * The chunks are stored under their task's key. They are deleted with the task, or when their column gets a new value
 * (`chunk-deletions.ts`). Chunks are also deleted if no commit uses them, or if the journal refuses their commit. Only
 * a crash, a failover or a failed deletion can leave orphaned chunks behind.
 */
import { isDeepStrictEqual } from 'node:util';
import { heapBytesOf } from '../../core/json.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { Runtime } from '../../core/runtime.ts';
import type { Change, WriteAhead } from '../store.ts';
import { type Content, contentBytes, type Table, type Task } from '../tables.ts';
import { TransferWindow } from '../transfer-window.ts';
import {
  CONTENTS,
  type ContentColumn,
  contentText,
  hasParts,
  partitionName,
  type Row,
  rowName,
  textLengthOf,
} from './partition-layout.ts';
import type { Chunks, Entry, Partition, PendingCommit } from './row-buffer-entries.ts';
import type { TableWriter } from './table-writer.ts';

interface WrittenAhead {
  readonly table: Table;
  readonly task: Task;
  /** Null: the write has not finished. */
  chunks: Chunks | null;
  /** Whether a row refers to the chunks. */
  isUsed: boolean;
}

/** The write of one value's chunks. It is idempotent, so it can be repeated after a failure. */
export interface ChunkWrite {
  readonly partition: Partition;
  run(): Promise<unknown>;
  /** Makes the row refer to the chunks. Call it after `run` has succeeded. */
  keep(): void;
  /** Deletes the chunks once the last `run` has ended. Call it if the value goes into the journal instead. */
  discard(): void;
}

interface NewValue {
  readonly table: Table;
  readonly task: Task;
  readonly column: ContentColumn;
  readonly content: Content;
}

/** The changed values of a row that are large enough for chunks. */
function newValuesOf({ table, before, after }: Change): readonly NewValue[] {
  if (after === null || !hasParts(table)) return [];
  const [old, task] = [before as Task | null, after as Task];
  const leastBytes = Math.min(KNOBS.largeInLargeRecordBytes, KNOBS.writeAheadBytes);
  return CONTENTS.filter((column) => (task[column]?.length ?? 0) >= leastBytes && task[column] !== old?.[column]).map(
    (column) => ({ table, task, column, content: task[column]! }),
  );
}

/**
 * Returns a function that tells whether a value is only a copy from the task's previous row, as after a move to another
 * log.
 */
function movedAmong(changes: readonly Change[]): (value: NewValue) => boolean {
  const earlier = changes.flatMap(({ table, before }) => (hasParts(table) && before !== null ? (before as Task) : []));
  const byUid = new Map(earlier.map((task) => [task.uid, task]));
  return ({ task, column, content }) => byUid.get(task.uid)?.[column] === content;
}

/** Whether the values fit into a journal record. It first tries a cheap upper bound of three bytes per character. */
function fitIntoRecord(values: readonly NewValue[]): boolean {
  const fitBy = (bytesOf: (content: Content) => number): boolean =>
    values.reduce((sum, { content }) => sum + bytesOf(content), 0) <= KNOBS.journaledContentBytes;
  return (
    fitBy(({ length }) => 3 * length) || fitBy((content) => Buffer.byteLength(JSON.stringify(contentText(content))))
  );
}

const cellOf = (table: Table, key: object, column: string): string =>
  `${column}/${rowName(table, key)}/${partitionName(table, key)}`;

/**
 * Returns the new large values of a decision, except those that a later change in the same decision replaces. One call
 * can set a task's progress a thousand times, and only the last value needs chunks (Q10).
 */
function finalValuesOf(changes: readonly Change[]): readonly NewValue[] {
  const values = new Map<string, NewValue>();
  for (const change of changes) {
    const { table, before, after } = change;
    if (values.size > 0 && before !== null && hasParts(table)) {
      const replaced = CONTENTS.filter((column) => (before as Task)[column] !== (after as Task | null)?.[column]);
      for (const column of replaced) values.delete(cellOf(table, before, column));
    }
    for (const value of newValuesOf(change)) values.set(cellOf(table, value.task, value.column), value);
  }
  return [...values.values()];
}

/** Whether the write `ahead` has finished, and its chunks hold `content`. */
const holds = (ahead: WrittenAhead | undefined, column: ContentColumn, content: Content | null): boolean =>
  ahead?.chunks != null && isDeepStrictEqual(ahead.task[column], content);

export class LargeContent {
  readonly #writer: TableWriter;
  readonly #runtime: Runtime;
  /**
   * Throttles the chunk writes of tasks that move to another row. One timer or small call can move any number of tasks,
   * with all their content. New content needs no throttle here: it arrives in requests, which are limited per API key.
   */
  readonly #window: TransferWindow;
  /** The latest content from `writeAhead`, by task and column (`cellOf`). `#takeAhead` claims it for a commit. */
  readonly #ahead = new Map<string, WrittenAhead>();

  constructor(writer: TableWriter, runtime: Runtime) {
    this.#runtime = runtime;
    this.#writer = writer;
    this.#window = new TransferWindow(runtime.timer);
  }

  /** See `Store.writeAhead`. @param nextTime returns a timestamp above those of all records so far */
  writeAhead(changes: readonly Change[], nextTime: () => number): WriteAhead | null {
    const values = finalValuesOf(changes);
    const smaller = values.filter(({ content }) => contentBytes(content) < KNOBS.writeAheadBytes);
    const inCommit = new Set(fitIntoRecord(smaller) ? smaller : []);
    const ahead = values.filter((value) => !inCommit.has(value));
    if (ahead.length === 0) return null;
    const isMoved = movedAmong(changes);
    const writes = ahead.map((value) => this.#writeAhead(value, isMoved(value), nextTime()));
    const checkFailures = (outcomes: readonly PromiseSettledResult<unknown>[]): void => {
      const failure = outcomes.find((outcome) => outcome.status === 'rejected');
      const failed = ahead.filter((_, index) => outcomes[index]!.status === 'rejected');
      // A value whose chunk write has failed can go into the journal record instead. So the call fails only if such
      // values do not fit there. An oversized record would delay the commits of all topics.
      if (failure !== undefined && !fitIntoRecord([...inCommit, ...failed])) throw failure.reason;
    };
    return {
      written: Promise.allSettled(writes.map(({ written }) => written)).then(checkFailures),
      release: () => {
        for (const write of writes) write.release();
      },
    };
  }

  /** The part of a commit's size that was written ahead, and so takes no room in its journal record. */
  bytesAheadOf({ changes }: PendingCommit): number {
    if (this.#ahead.size === 0) return 0;
    let bytes = 0;
    for (const [{ table, key }, after] of changes) {
      if (after === null || !hasParts(table)) continue;
      for (const column of CONTENTS) {
        const content = (after as Task)[column];
        if (content !== null && holds(this.#ahead.get(cellOf(table, key, column)), column, content))
          bytes += heapBytesOf(content);
      }
    }
    return bytes;
  }

  /**
   * Returns the writes that store the large values of these commits in chunks. If several commits change the same
   * value, only the last value gets a write. If a write fails, its value goes into the journal record instead.
   * @param bytes the size from which a value is large
   */
  writesOf(commits: readonly PendingCommit[], bytes: number, time: number): readonly ChunkWrite[] {
    const states = new Map<Entry, Row | null>();
    for (const { changes } of commits) {
      for (const [entry, after] of changes) if (hasParts(entry.table)) states.set(entry, after);
    }
    const writes: ChunkWrite[] = [];
    for (const [entry, after] of states) {
      for (const column of CONTENTS) {
        const content = (after as Task | null)?.[column] ?? null;
        if (after !== null && content === ((entry.durable as Task | null)?.[column] ?? null)) continue;
        const ahead = this.#takeAhead(entry, column, content);
        const keep = (chunks: Chunks): void => {
          entry.chunks = [...entry.chunks, chunks];
        };
        if (ahead !== null) keep(ahead);
        else if (content !== null && content.length >= bytes) {
          const chunks = this.#newChunks(after as Task, column, time);
          let written: Promise<Chunks> | undefined;
          writes.push({
            partition: entry.partition,
            run: () => {
              written = this.#write(entry.table, after as Task, chunks);
              return written;
            },
            keep: () => keep(chunks),
            discard: () => written && this.#deleteUnused(entry.table, entry.key, chunks, written),
          });
        }
      }
    }
    return writes;
  }

  /**
   * Deletes the chunks of commits that the journal has refused. A retry of such a commit gets the same task ids again.
   * Without this deletion, each retry would leave more unused chunks under the same key.
   */
  rollBack(commits: readonly PendingCommit[]): void {
    for (const [entry] of commits.flatMap(({ changes }) => changes)) {
      const isDurable = ({ column, content }: Chunks): boolean => (entry.durable as Task | null)?.[column] === content;
      for (const chunks of entry.chunks) if (!isDurable(chunks)) this.#deleteUnused(entry.table, entry.key, chunks);
      entry.chunks = entry.chunks.filter(isDurable);
    }
  }

  /**
   * Forgets the chunks that were written ahead for shards that are moving away. The new owner may delete those chunks,
   * so no later commit may refer to them.
   */
  invalidateAhead(isMoving: (table: Table, key: object) => boolean): void {
    for (const [cell, { table, task }] of this.#ahead) if (isMoving(table, task)) this.#ahead.delete(cell);
  }

  #writeAhead({ table, task, column, content }: NewValue, isMoved: boolean, time: number): WriteAhead {
    const cell = cellOf(table, task, column);
    const chunks = this.#newChunks(task, column, time);
    const write = () => this.#write(table, task, chunks);
    const written = isMoved ? this.#window.run(task.topic, contentBytes(content), write) : write();
    const ahead: WrittenAhead = { table, task, chunks: null, isUsed: false };
    this.#ahead.set(cell, ahead);
    return {
      written: written.then((chunks) => {
        ahead.chunks = chunks;
      }),
      release: () => {
        if (this.#ahead.get(cell) === ahead) this.#ahead.delete(cell);
        if (!ahead.isUsed) this.#deleteUnused(table, task, chunks, written);
      },
    };
  }

  /** Claims the chunks that were written ahead for a column, if they hold `content`. */
  #takeAhead({ table, key }: Entry, column: ContentColumn, content: Content | null): Chunks | null {
    const cell = this.#ahead.size === 0 ? '' : cellOf(table, key, column);
    const ahead = this.#ahead.get(cell);
    if (ahead === undefined) return null;
    ahead.isUsed = holds(ahead, column, content);
    this.#ahead.delete(cell);
    return ahead.isUsed ? { ...ahead.chunks!, content: content! } : null;
  }

  /**
   * Deletes chunks that no row refers to, bypassing the journal. It ignores a failure, which only wastes space.
   * @param written the write of the chunks. The deletion waits for it, and runs even if it fails, because Cassandra may
   *   have stored some chunks
   */
  #deleteUnused(table: Table, key: object, { name, time }: Chunks, written?: Promise<unknown>): void {
    Promise.allSettled([written])
      .then(() => this.#writer.deletePart(table, key, name, time))
      .catch(() => {});
  }

  #newChunks(task: Task, column: ContentColumn, time: number): Chunks {
    const content = task[column]!;
    return { column, content, name: `${column}/${this.#runtime.token()}.${textLengthOf(content)}`, time };
  }

  async #write(table: Table, task: Task, chunks: Chunks): Promise<Chunks> {
    await this.#writer.writePart(table, task, chunks.name, contentText(chunks.content), chunks.time);
    return chunks;
  }
}
