/**
 * Rows that the tables lack. Each row has up to three states at the same time:
 *
 *     latest ──the journal has it──▶ durable ──write-behind──▶ written
 *
 * Reads return the latest state. The tables get only durable states. The journal is a ring of records, so each record is
 * overwritten after a while. If the tables still lack its rows then, these are copied to the newest record.
 */
import { SEGMENT_SIZE } from '../../core/bounds.ts';
import type { Change, TrimmedRange } from '../store.ts';
import { type CheckpointRow, isActive, type Table } from '../tables.ts';
import { type Cells, partitionName, type Row, rowName } from './layout.ts';
import { difference, keyOf, pointerOf, type Write } from './record.ts';

const ROW_BYTES = 300;
const LONG_COLUMNS = ['payload', 'result', 'progress', 'metadata', 'history'];

export interface Entry {
  readonly partition: Partition;
  readonly table: Table;
  /** Any state of the row. It contains the key. */
  readonly key: object;
  latest: Row | null;
  durable: Row | null;
  written: Row | null;
  /** The time of the durable state. */
  time: number;
  /** The number of the last commit that changes the row. */
  sentNth: number;
  /** The last read that began before the tables had the written state. */
  missedBy: number;
  /** About how much memory the unwritten changes take. */
  bytes: number;
  /** The index lacks the pointer of this checkpoint, so each write of the row includes the pointer. */
  lacksPointer: boolean;
  /** Large content with its own rows, by column. `name` is the name of these rows. Null: there is none. */
  parts: Map<string, { readonly content: unknown; readonly name: string }> | null;
}

interface Trim {
  readonly range: TrimmedRange;
  /** Null: the journal does not have the deletion yet. */
  time: number | null;
  /** As in `Entry`. Null: the tables do not have the deletion yet. */
  missedBy: number | null;
}

/** Unwritten rows with the same partition key. They may belong to different tables. */
export interface Partition {
  readonly name: string;
  readonly entries: Map<string, Entry>;
  readonly trims: Trim[];
  /** The write that is under way, and the states that it leaves in the tables. Null: there is none. */
  writing: { readonly writes: readonly Write[]; readonly states: ReadonlyMap<Entry, Row | null> } | null;
  /** When the oldest unwritten change became durable, by the monotonic clock. */
  dirtyAt: number;
}

/** A commit that the journal does not have yet. */
export interface Sent {
  readonly index: number;
  readonly changes: readonly (readonly [Entry, Row | null])[];
  readonly trims: readonly (readonly [Partition, Trim])[];
  readonly bytes: number;
}

/** The content of one record: the final state of several commits. */
export interface Draft {
  readonly upTo: number;
  readonly states: ReadonlyMap<Entry, Row | null>;
  readonly trims: readonly (readonly [Partition, Trim])[];
  /** Partitions whose rows are copied to this record. */
  readonly moved: ReadonlySet<Partition>;
  readonly writes: readonly Write[];
}

export class WriteBehind {
  readonly #partitions = new Map<string, Partition>();
  /**
   * Partitions with durable changes that the tables lack. Each has the number of the oldest record with such a change.
   */
  readonly #dirty = new Map<Partition, number>();
  /** Partitions that are being written, also with the number of that record. */
  readonly #writing = new Map<Partition, number>();
  readonly #monotonic: () => number;
  #sentNth = 0;
  #durableNth = 0;
  /** Reads that have not ended, by number. Rows that they may have missed stay in memory until then. */
  readonly #reads = new Set<number>();
  #readNth = 0;
  #lingering: { readonly since: number; readonly partition: Partition }[] = [];
  bytes = 0;

  constructor(monotonic: () => number) {
    this.#monotonic = monotonic;
  }

  /** Runs a read. All rows that are unwritten now, or change meanwhile, stay in memory until it has ended. */
  async during<T>(read: () => Promise<T>): Promise<T> {
    const index = ++this.#readNth;
    this.#reads.add(index);
    try {
      return await read();
    } finally {
      this.#reads.delete(index);
      this.#letGo();
    }
  }

  /** Null: the row was deleted. Undefined: the tables have its latest state. */
  find(table: Table, key: object): Row | null | undefined {
    const partition = this.partition(table, key);
    if (partition === undefined) return undefined;
    if (table === 'task' && partition.trims.some(({ range }) => isWithin(range, { table, key }))) return null;
    return partition.entries.get(rowName(table, key))?.latest;
  }

  entry(table: Table, key: object): Entry | undefined {
    return this.partition(table, key)?.entries.get(rowName(table, key));
  }

  partition(table: Table, key: object): Partition | undefined {
    return this.#partitions.get(partitionName(table, key));
  }

  /** All rows of a table that are in memory. */
  *of(table: Table): Generator<Entry> {
    for (const { entries } of this.#partitions.values()) {
      for (const entry of entries.values()) if (entry.table === table) yield entry;
    }
  }

  /** Adds a commit. From now on reads return its changes. */
  send(changes: readonly Change[], ranges: readonly TrimmedRange[]): Sent {
    const index = ++this.#sentNth;
    let bytes = 0;
    const steps = changes.map(({ table, before, after }) => {
      const entry = this.#entry(table, (after ?? before)!, before);
      bytes += bytesOf(entry.latest, after);
      entry.latest = after;
      entry.sentNth = index;
      this.#weigh(entry, bytesOf(entry.written, after));
      return [entry, after] as const;
    });
    const trims = fromStart(ranges.flatMap(bySegment), changes).map((range) => {
      const partition = this.#partitionOf('task', { ...range, id: range.from });
      const trim: Trim = { range, time: null, missedBy: null };
      partition.trims.push(trim);
      return [partition, trim] as const;
    });
    return { index, changes: steps, trims, bytes };
  }

  /**
   * Makes one record of several commits. It has the final state of each row.
   * @param time the time of the changes. Deletions get an earlier one, so that they do not delete new rows of the same record
   * @param overwritten the number of the record that this one replaces
   */
  draft(commits: readonly Sent[], time: number, overwritten: number): Draft {
    const states = new Map<Entry, Row | null>();
    for (const { changes, trims } of commits) {
      for (const [entry, after] of changes) states.set(entry, after);
      for (const [{ entries }, { range }] of trims) {
        for (const entry of entries.values()) if (isWithin(range, entry)) states.delete(entry);
      }
    }
    const trims = commits.flatMap((commit) => commit.trims);
    const writes: Write[] = trims.map(([, { range }]) => ({ kind: 'trimmed', range, time: time - 1 }));
    for (const [entry, after] of states)
      addWrites(writes, entry, entry.durable, after, after === null ? time - 1 : time);
    const moved = new Set<Partition>();
    for (const partitions of [this.#dirty, this.#writing]) {
      for (const [partition, first] of partitions) if (first <= overwritten) moved.add(partition);
    }
    // A write that is under way may or may not arrive. So the record has that write, and the changes after it.
    for (const partition of moved) {
      for (const write of [...(partition.writing?.writes ?? []), ...unwrittenOf(partition).writes]) writes.push(write);
    }
    return { upTo: commits.at(-1)?.index ?? this.#durableNth, states, trims, moved, writes };
  }

  /** The journal has the record. Now its rows can be written to the tables. */
  confirm({ upTo, states, trims, moved }: Draft, time: number, record: number): void {
    this.#durableNth = upTo;
    for (const partition of moved) {
      if (this.#writing.has(partition)) this.#writing.set(partition, record);
      if (this.#dirty.delete(partition)) this.#dirty.set(partition, record);
    }
    for (const [entry, after] of states) {
      entry.durable = after;
      // The pieces are deleted with their row.
      if (after === null) entry.parts = null;
      entry.time = after === null ? time - 1 : time;
      this.#touch(entry.partition, record);
    }
    for (const [partition, trim] of trims) {
      trim.time = time - 1;
      for (const entry of partition.entries.values()) {
        if (isWithin(trim.range, entry)) entry.durable = entry.written = entry.latest = null;
      }
      this.#touch(partition, record);
    }
  }

  /** Forgets all commits that are not durable, because the store has refused them. */
  takeBack(): void {
    this.#durableNth = this.#sentNth;
    for (const partition of this.#partitions.values()) {
      for (const entry of partition.entries.values()) entry.latest = entry.durable;
      partition.trims.splice(0, partition.trims.length, ...partition.trims.filter(({ time }) => time !== null));
      this.#lingering.push({ since: this.#readNth, partition });
    }
    this.#letGo();
  }

  #touch(partition: Partition, record: number): void {
    if (this.#dirty.has(partition)) return;
    this.#dirty.set(partition, record);
    partition.dirtyAt = this.#monotonic();
  }

  /** Whether any row here meets a condition. */
  has(matches: (table: Table, key: object) => boolean): boolean {
    for (const { entries, trims } of this.#partitions.values()) {
      if (trims.some(({ range }) => matches('task', range))) return true;
      for (const { table, key } of entries.values()) if (matches(table, key)) return true;
    }
    return false;
  }

  /** The number of the oldest record with a change that the tables lack. Infinity: they have all. */
  get oldestRecord(): number {
    let oldest = Number.POSITIVE_INFINITY;
    for (const partitions of [this.#dirty, this.#writing]) {
      for (const first of partitions.values()) oldest = Math.min(oldest, first);
    }
    return oldest;
  }

  get isEmpty(): boolean {
    return this.#dirty.size + this.#writing.size === 0;
  }

  /**
   * Partitions to write, the oldest first.
   * @param changedBefore a time by the monotonic clock
   * @param record partitions with changes in this record, or an older one, are always written
   */
  *due(changedBefore: number, record: number): Generator<Partition> {
    for (const [partition, first] of this.#dirty) {
      if (partition.dirtyAt > changedBefore && first > record) return;
      // A partition has one write at a time. A second one would repeat the changes of the first.
      if (!this.#writing.has(partition)) yield partition;
    }
  }

  /** @param write writes changes of one partition to the tables */
  async write(partition: Partition, write: (writes: readonly Write[]) => Promise<void>): Promise<void> {
    this.#writing.set(partition, this.#dirty.get(partition)!);
    this.#dirty.delete(partition);
    const { writes, states, trims } = unwrittenOf(partition);
    partition.writing = { writes, states };
    await write(writes);
    for (const [entry, row] of states) [entry.written, entry.missedBy] = [row, this.#readNth];
    for (const trim of trims) trim.missedBy = this.#readNth;
    partition.writing = null;
    this.#writing.delete(partition);
    this.#lingering.push({ since: this.#readNth, partition });
    this.#letGo();
  }

  /** Removes written rows from memory, unless a read that began earlier may have missed them. */
  #letGo(): void {
    const [oldest = Number.POSITIVE_INFINITY] = this.#reads;
    while (this.#lingering.length > 0 && this.#lingering[0]!.since < oldest) {
      const { partition } = this.#lingering.shift()!;
      // It comes here again after that write.
      if (this.#writing.has(partition)) continue;
      const { entries, trims } = partition;
      for (const [name, entry] of entries) {
        if (entry.durable !== entry.written || entry.sentNth > this.#durableNth || entry.missedBy >= oldest) continue;
        entries.delete(name);
        this.#weigh(entry, 0);
      }
      trims.splice(0, trims.length, ...trims.filter(({ missedBy }) => missedBy === null || missedBy >= oldest));
      const isDone = entries.size + trims.length === 0 && !this.#dirty.has(partition);
      // The partition may have left memory before, and another object may have its name by now.
      if (isDone && this.#partitions.get(partition.name) === partition) this.#partitions.delete(partition.name);
    }
  }

  #weigh(entry: Entry, bytes: number): void {
    this.bytes += bytes - entry.bytes;
    entry.bytes = bytes;
  }

  #partitionOf(table: Table, key: object): Partition {
    const name = partitionName(table, key);
    const known = this.#partitions.get(name);
    if (known !== undefined) return known;
    const partition: Partition = { name, entries: new Map(), trims: [], writing: null, dirtyAt: 0 };
    this.#partitions.set(name, partition);
    return partition;
  }

  #entry(table: Table, key: object, before: Row | null): Entry {
    const partition = this.#partitionOf(table, key);
    const name = rowName(table, key);
    const known = partition.entries.get(name);
    if (known !== undefined) return known;
    const entry = {
      partition,
      table,
      key,
      latest: before,
      durable: before,
      written: before,
      time: 0,
      sentNth: 0,
      missedBy: 0,
      bytes: 0,
      lacksPointer: false,
      parts: null,
    };
    partition.entries.set(name, entry);
    return entry;
  }
}

/** The changed columns of a row. Large content is replaced by the name of its rows. */
function cellsOf({ table, parts }: Entry, before: Row | null, after: Row): Cells {
  if (parts === null) return difference(table, before, after);
  const named: Record<string, unknown> = {};
  for (const [column, { content, name }] of parts) {
    const isNew =
      (after as unknown as Cells)[column] === content && (before as unknown as Cells | null)?.[column] !== content;
    if (isNew) named[column] = `@${name}`;
  }
  return difference(table, before, { ...after, ...named });
}

/** The approximate size of a change. */
function bytesOf(before: Row | null, after: Row | null): number {
  let bytes = ROW_BYTES;
  for (const column of LONG_COLUMNS) {
    const value = (after as unknown as Cells | null)?.[column];
    if (value != null && value !== (before as unknown as Cells | null)?.[column]) bytes += (value as string).length;
  }
  return bytes;
}

/** Adds the writes that bring a row, and its pointer, from one state to another. */
function addWrites(writes: Write[], entry: Entry, before: Row | null, after: Row | null, time: number): void {
  const { table, key } = entry;
  if (after !== null) writes.push({ kind: 'row', table, cells: cellsOf(entry, before, after), time });
  else if (before !== null) writes.push({ kind: 'gone', table, cells: keyOf(table, key), time });
  if (table !== 'checkpoint') return;
  const indexed = entry.lacksPointer && after !== null && isActive(after as CheckpointRow) ? null : before;
  const pointer = pointerOf(indexed as CheckpointRow | null, after as CheckpointRow | null, time);
  if (pointer !== null) writes.push(pointer);
}

/** The changes that the tables lack in a partition after the write under way, and the state of each row after them. */
function unwrittenOf({ entries, trims, writing }: Partition) {
  const writes: Write[] = [];
  const states = new Map<Entry, Row | null>();
  const late = trims.filter(({ time, missedBy }) => time !== null && missedBy === null);
  for (const { range, time } of late) writes.push({ kind: 'trimmed', range, time: time! });
  for (const entry of entries.values()) {
    const before = writing?.states.has(entry) ? writing.states.get(entry)! : entry.written;
    if (entry.durable === before) continue;
    states.set(entry, entry.durable);
    addWrites(writes, entry, before, entry.durable, entry.time);
  }
  return { writes, states, trims: late };
}

/**
 * Extends each range to the start of its segment, if the commit says that the log has no rows there. Then the range
 * replaces the earlier deletions, and the partition keeps one tombstone for each log.
 */
function fromStart(ranges: readonly TrimmedRange[], changes: readonly Change[]): readonly TrimmedRange[] {
  if (ranges.length === 0) return ranges;
  const trimmed = new Map<string, number>();
  for (const { table, after } of changes) {
    if (table === 'checkpoint' && after !== null) trimmed.set(`${after.tier}/${after.topic}`, after.trimmed);
  }
  return ranges.map((range) => {
    const isFront = range.to <= (trimmed.get(`${range.tier}/${range.topic}`) ?? 0);
    return isFront ? { ...range, from: range.from - (range.from % SEGMENT_SIZE) } : range;
  });
}

export function isWithin({ tier, from, to }: TrimmedRange, { table, key }: Pick<Entry, 'table' | 'key'>): boolean {
  if (table !== 'task') return false;
  const task = key as { readonly tier: number; readonly id: number };
  return task.tier === tier && task.id >= from && task.id < to;
}

/** Splits a range at the borders of segments. */
function bySegment({ topic, tier, from, to }: TrimmedRange): readonly TrimmedRange[] {
  const ranges: TrimmedRange[] = [];
  for (let start = from; start < to; ) {
    const end = Math.min(to, (Math.floor(start / SEGMENT_SIZE) + 1) * SEGMENT_SIZE);
    ranges.push({ topic, tier, from: start, to: end });
    start = end;
  }
  return ranges;
}
