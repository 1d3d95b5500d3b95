/** The entries of the row buffer, and the pure functions that turn their states into writes. */
import { heapBytesOf } from '../../core/json.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { Change, TrimmedRange } from '../store.ts';
import { type CheckpointRow, type Content, isContent, type Table, type Task } from '../tables.ts';
import { entryWrites, rewrites } from './index-tables.ts';
import { CONTENTS, type ContentColumn, type Row } from './partition-layout.ts';
import { type Deletion, difference, type IndexWrite, isAlwaysWritten, keyOf, type Write } from './record.ts';
import type { Cells } from './wide-column.ts';

const ROW_BYTES = 300;
/** `bytesOf` does not count values up to this length, such as ids, because `ROW_BYTES` already allows for them. */
const SHORT_VALUE = 32;

/** The stored chunks of one large value. */
export interface Chunks {
  readonly column: ContentColumn;
  readonly content: Content;
  readonly name: string;
  /** The timestamp with which the chunks were written. */
  readonly time: number;
}

export interface Entry {
  readonly partition: Partition;
  readonly table: Table;
  /**
   * An object with the row's key columns, usually `latest` itself. Do not leave an older version of the row here: its
   * payload would stay in memory without counting towards the buffer's size.
   */
  key: object;
  latest: Row | null;
  durable: Row | null;
  written: Row | null;
  /** The timestamp of the durable state. */
  time: number;
  /** The sequence number of the last commit that changed the row. */
  lastCommit: number;
  /** Reads up to this sequence number may have missed the row's last write. The entry stays buffered until they end. */
  missedBy: number;
  /** The estimated size of the unwritten changes. */
  bytes: number;
  /** The estimated size of the row as the tables have it. */
  baseBytes: number;
  /** Whether this checkpoint's index entries need a repair. If so, each write of the row rewrites them. */
  isUnindexed: boolean;
  /** The chunks that this server has written for the durable state, or for a record in flight. */
  chunks: readonly Chunks[];
}

export interface Trim {
  readonly range: TrimmedRange;
  /** The timestamp of the deletion. Null: it is not durable yet. */
  time: number | null;
  /** Like `Entry.missedBy`, for this deletion. Null: the deletion has not reached the tables. */
  missedBy: number | null;
}

/** Unwritten rows with the same partition key. They may belong to different tables. */
export interface Partition {
  readonly name: string;
  readonly entries: Map<string, Entry>;
  readonly trims: Trim[];
  /**
   * The pending deletions of chunks and of timer partitions, by `deletionName`. They cannot be derived from
   * `entries`: for example, a row with a new payload no longer names the chunks of its old one.
   */
  readonly deletions: Map<string, Write>;
  /** The write in flight, and the row states that it will leave in the tables. Null: no write is in flight. */
  writing: { readonly writes: readonly Write[]; readonly states: ReadonlyMap<Entry, Row | null> } | null;
  /** When the oldest unwritten change became durable, by the monotonic clock. -Infinity: it is overdue. */
  dirtyAt: number;
  /** The tables have all changes of the partition up to this timestamp. */
  writtenUpTo: number;
}

/** A commit that is not durable yet. */
export interface PendingCommit {
  readonly index: number;
  readonly changes: readonly (readonly [Entry, Row | null])[];
  readonly trims: readonly (readonly [Partition, Trim])[];
  readonly bytes: number;
}

/** The changes in a journal record that is not durable yet. */
export interface Draft {
  readonly upTo: number;
  readonly states: ReadonlyMap<Entry, Row | null>;
  readonly trims: readonly (readonly [Partition, Trim])[];
  /**
   * The partitions with unwritten changes in the journal record that this draft overwrites. The draft repeats those
   * changes, so that they are not lost.
   */
  readonly moved: ReadonlySet<Partition>;
  readonly deletions: readonly (readonly [Partition, Deletion | IndexWrite])[];
  readonly writes: readonly Write[];
}

/** The latest chunks that hold this value of a column. */
export const chunksOf = ({ chunks }: Entry, column: ContentColumn, content: Content | null): Chunks | undefined =>
  chunks.findLast((one) => one.column === column && one.content === content);

/** The changed columns of a row. Large content is replaced by `@NAME`, a reference to its stored chunks. */
function cellsOf(entry: Entry, before: Row | null, after: Row): Cells {
  if (entry.chunks.length === 0) return difference(entry.table, before, after);
  const named: Record<string, unknown> = {};
  for (const { column } of entry.chunks) {
    const chunks = chunksOf(entry, column, (after as Task)[column]);
    // Always writes the `@NAME` reference, even if the value equals that in `before`. A value that changed from A to B
    // and back to A has new chunks, with a new name.
    if (chunks !== undefined) named[column] = `@${chunks.name}`;
  }
  return difference(entry.table, before, { ...after, ...named });
}

/** The approximate memory of a change. */
export function bytesOf(before: Row | null, after: Row | null): number {
  let bytes = ROW_BYTES;
  const [old, cells] = [before, after] as unknown as readonly (Cells | null)[];
  for (const column in cells) {
    const length = (cells[column] as Content | null)?.length ?? 0;
    if (length > SHORT_VALUE && cells[column] !== old?.[column]) bytes += heapBytesOf(cells[column] as Content);
  }
  return bytes;
}

/**
 * The approximate size of a change in a journal record. Besides the changed columns, a record repeats the row's key.
 * It is JSON, so a control character takes six bytes.
 */
export function recordBytesOf(table: Table, before: Row | null, after: Row | null): number {
  const [old, cells] = [before, after ?? before] as unknown as readonly (Cells | null)[];
  let bytes = ROW_BYTES;
  for (const column in cells) {
    const value = cells[column] as Content | null;
    if ((value?.length ?? 0) <= SHORT_VALUE || (value === old?.[column] && !isAlwaysWritten(table, column))) continue;
    bytes += isContent(table, column) ? heapBytesOf(value) : Buffer.byteLength(JSON.stringify(value));
  }
  return bytes;
}

/** Appends the writes that change a row from `before` to `after`. They include its changes of the indexes. */
export function addWrites(writes: Write[], entry: Entry, before: Row | null, after: Row | null, time: number): void {
  const { table, key } = entry;
  if (entry.isUnindexed && after !== null) {
    writes.push(...rewrites(after as CheckpointRow, time));
    if (before?.version === after.version) return;
  }
  if (after !== null) writes.push({ kind: 'row', table, cells: cellsOf(entry, before, after), time });
  else if (before !== null) writes.push({ kind: 'gone', table, cells: keyOf(table, key), time });
  if (table !== 'checkpoint') return;
  writes.push(...entryWrites(before as CheckpointRow | null, after as CheckpointRow | null, time));
}

/** The key of a deletion in `Partition.deletions`. */
export const deletionName = (cells: Cells): string => JSON.stringify(cells);

/**
 * Returns `written` without the columns whose chunks are about to be deleted, which forces a rewrite of those columns.
 * Example: a payload changes from A to B and back to A. The first change schedules the deletion of A's chunks. So A
 * must be written again, although the payload looks unchanged.
 */
function afterDeletions({ partition: { deletions }, table, key, durable }: Entry, written: Row | null): Row | null {
  if (deletions.size === 0 || written === null || durable === null) return written;
  const cells = keyOf(table, key);
  if (deletions.has(deletionName(cells))) return null;
  const replaced = CONTENTS.filter((column) => deletions.has(deletionName({ ...cells, column })));
  return { ...written, ...Object.fromEntries(replaced.map((column) => [column, undefined])) };
}

/**
 * Collects a partition's durable changes that still need a write to the tables. Skips row states already in flight.
 * @returns the writes, and in `states` each row as the tables will hold it afterwards
 */
export function unwrittenOf({ entries, trims, deletions, writing }: Partition) {
  const writes = [...deletions.values()];
  const states = new Map<Entry, Row | null>();
  const late = trims.filter(({ time, missedBy }) => time !== null && missedBy === null);
  for (const { range, time } of late) writes.push({ kind: 'trimmed', range, time: time! });
  for (const entry of entries.values()) {
    const before = writing?.states.has(entry) ? writing.states.get(entry)! : entry.written;
    if (entry.durable === before) continue;
    states.set(entry, entry.durable);
    addWrites(writes, entry, afterDeletions(entry, before), entry.durable, entry.time);
  }
  return { writes, states, trims: late };
}

/**
 * Widens each trim at the front of a log, so that it begins at the start of its segment. Example: a trim of ids 100 to
 * 199 becomes 0 to 199. Its tombstone then covers those of earlier trims, so tombstones do not pile up.
 */
export function extendToSegmentStart(
  ranges: readonly TrimmedRange[],
  changes: readonly Change[],
): readonly TrimmedRange[] {
  if (ranges.length === 0) return ranges;
  const trimmed = new Map<string, number>();
  for (const { table, after } of changes) {
    if (table === 'checkpoint' && after !== null) trimmed.set(`${after.tier}/${after.topic}`, after.trimmed);
  }
  return ranges.map((range) => {
    const isFront = range.to <= (trimmed.get(`${range.tier}/${range.topic}`) ?? 0);
    return isFront ? { ...range, from: range.from - (range.from % KNOBS.segmentSize) } : range;
  });
}

export function isWithin({ tier, from, to }: TrimmedRange, { table, key }: Pick<Entry, 'table' | 'key'>): boolean {
  if (table !== 'task') return false;
  const task = key as { readonly tier: number; readonly id: number };
  return task.tier === tier && task.id >= from && task.id < to;
}

/** Splits a range at segment boundaries, because each segment is a partition. */
export function bySegment({ topic, tier, from, to }: TrimmedRange): readonly TrimmedRange[] {
  const ranges: TrimmedRange[] = [];
  for (let start = from; start < to;) {
    const end = Math.min(to, (Math.floor(start / KNOBS.segmentSize) + 1) * KNOBS.segmentSize);
    ranges.push({ topic, tier, from: start, to: end });
    start = end;
  }
  return ranges;
}
