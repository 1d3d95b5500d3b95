/**
 * The row buffer holds the changed rows that the tables lack. It keeps three states of each row:
 *
 *     latest ──the journal confirms──▶ durable ──the write-behind finishes──▶ written
 *
 * Reads see the latest state. The tables get only durable states. The journal overwrites its oldest record with each
 * new one. If the tables still lack rows of that record, the new record carries those rows too.
 */

import { type Change, StoreUnavailableError, type TrimmedRange } from '../store.ts';
import { type CheckpointRow, type PrefixCountRow, shardOfRow, type Table, type Task } from '../tables.ts';
import { maxPinnedBytes } from './buffer-limits.ts';
import { chunkDeletions } from './chunk-deletions.ts';
import { passedWrites } from './index-tables.ts';
import { partitionName, type Row, rowName } from './partition-layout.ts';
import { type Pin, ReadPins } from './read-pins.ts';
import { type Deletion, type IndexWrite, keyOf, type Write } from './record.ts';
import {
  addWrites,
  bySegment,
  bytesOf,
  type Draft,
  deletionName,
  type Entry,
  extendToSegmentStart,
  isWithin,
  type Partition,
  type PendingCommit,
  recordBytesOf,
  type Trim,
  unwrittenOf,
} from './row-buffer-entries.ts';

const READ_ATTEMPTS = 5;

export class RowBuffer {
  readonly #partitions = new Map<string, Partition>();
  /**
   * Partitions with durable changes that the tables lack, each with the number of the oldest record that has such a
   * change.
   */
  readonly #dirty = new Map<Partition, number>();
  /** Partitions with a write in flight, each with the number of the oldest record that the write covers. */
  readonly #writing = new Map<Partition, number>();
  /** The buffered checkpoints of each shard. */
  readonly #checkpoints: readonly Set<Entry>[];
  readonly #monotonic: () => number;
  #lastCommit = 0;
  #durableCommit = 0;
  /** The timestamp of the last durable record. */
  #durableTime = 0;
  readonly #pins = new ReadPins();
  #baseBytes = 0;
  /** The estimated size of the unwritten changes. */
  bytes = 0;

  constructor(monotonic: () => number, shards: number) {
    this.#checkpoints = Array.from({ length: shards }, () => new Set());
    this.#monotonic = monotonic;
  }

  /** The estimated memory of the buffer: the unwritten changes, plus the whole rows that they apply to. */
  get retainedBytes(): number {
    return this.bytes + this.#baseBytes;
  }

  /**
   * Runs a read, and pins its rows. Rows that are unwritten now, or change meanwhile, stay buffered until it ends.
   * @param keys a key for each topic that the read asks for. Null: it may return any row of the table
   * @param read runs again if its pin breaks (`read-pins.ts`). It must check the pin before it acts on its rows
   * @throws StoreUnavailableError if the pin breaks each time; the errors of `read`
   */
  async during<T>(
    table: Table,
    keys: readonly object[] | null,
    read: (pin: Pick<Pin, 'isBroken'>) => Promise<T>,
  ): Promise<T> {
    for (let attempt = 0; attempt < READ_ATTEMPTS; attempt++) {
      const pin = this.#pins.add(table, keys);
      try {
        const result = await read(pin);
        if (!pin.isBroken) return result;
      } catch (error) {
        // After a broken pin, a concurrent change can look like damage. So this ignores the error and repeats the read,
        // unless the store is unavailable.
        if (!pin.isBroken || error instanceof StoreUnavailableError) throw error;
      } finally {
        if (!pin.isBroken) for (const partition of this.#pins.delete([pin])) this.#evict(partition);
      }
    }
    throw new StoreUnavailableError(`the rows of the table ${table} change faster than a read can fetch them`);
  }

  #breakLargePins(): void {
    for (;;) {
      const freed = this.#pins.breakAbove(maxPinnedBytes());
      if (freed === null) return;
      for (const partition of freed) this.#evict(partition);
    }
  }

  /**
   * The latest state of a row. Null: the row was deleted. Undefined: the row is not buffered, so the tables have it.
   */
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

  /** A timestamp up to which the tables have all of this server's changes to the partition of a row. */
  writtenUpTo(table: Table, key: object): number {
    return this.partition(table, key)?.writtenUpTo ?? this.#durableTime;
  }

  /**
   * The buffered checkpoints of a shard, in their latest and their durable state. The index tables may not list these
   * checkpoints yet.
   */
  *checkpointsOf(shard: number): Generator<CheckpointRow> {
    for (const { latest, durable } of this.#checkpoints[shard]!) {
      if (latest !== null) yield latest as CheckpointRow;
      if (durable !== null && durable !== latest) yield durable as CheckpointRow;
    }
  }

  #checkpointSetOf({ table, key }: Entry): Set<Entry> | undefined {
    return table === 'checkpoint' ? this.#checkpoints[shardOfRow(table, key, this.#checkpoints.length)] : undefined;
  }

  /** Adds a commit that is not durable yet. Reads see its changes at once. */
  send(changes: readonly Change[], ranges: readonly TrimmedRange[]): PendingCommit {
    const index = ++this.#lastCommit;
    let bytes = 0;
    const steps = changes.map(({ table, before, after }) => {
      const entry = this.#entry(table, (after ?? before)!, before);
      bytes += recordBytesOf(table, entry.latest, after);
      entry.latest = after;
      entry.key = after ?? keyOf(table, entry.key);
      entry.lastCommit = index;
      this.#setSize(entry, bytesOf(entry.written, after));
      return [entry, after] as const;
    });
    const trims = extendToSegmentStart(ranges.flatMap(bySegment), changes).map((range) => {
      const partition = this.#partitionOf('task', { ...range, id: range.from });
      const trim: Trim = { range, time: null, missedBy: null };
      partition.trims.push(trim);
      return [partition, trim] as const;
    });
    return { index, changes: steps, trims, bytes };
  }

  /**
   * Drafts one record from several commits, with only the final state of each row.
   * @param time the timestamp of the changes. Deletions get `time - 1`, so new rows of the same record survive them
   * @param overwritten the number of the record that the new one overwrites
   */
  draft(commits: readonly PendingCommit[], time: number, overwritten: number): Draft {
    const states = new Map<Entry, Row | null>();
    for (const { changes, trims } of commits) {
      for (const [entry, after] of changes) states.set(entry, after);
      for (const [{ entries }, { range }] of trims) {
        for (const entry of entries.values()) if (isWithin(range, entry)) states.delete(entry);
      }
    }
    const trims = commits.flatMap((commit) => commit.trims);
    const writes: Write[] = trims.map(([, { range }]) => ({ kind: 'trimmed', range, time: time - 1 }));
    const deletions: [Partition, Deletion | IndexWrite][] = [];
    for (const [entry, after] of states) {
      addWrites(writes, entry, entry.durable, after, after === null ? time - 1 : time);
      for (const write of chunkDeletions(entry, after, time)) deletions.push([entry.partition, write]);
      if (entry.table !== 'prefixCount') continue;
      for (const write of passedWrites(entry.durable as PrefixCountRow, after as PrefixCountRow, time))
        deletions.push([entry.partition, write]);
    }
    for (const [, write] of deletions) writes.push(write);
    const moved = new Set<Partition>();
    for (const partitions of [this.#dirty, this.#writing]) {
      for (const [partition, first] of partitions) if (first <= overwritten) moved.add(partition);
    }
    // The partitions in `moved` have unwritten changes in the record that is about to be overwritten. Copies those
    // changes into the new record. Writes in flight are copied too, because they may still fail.
    for (const partition of moved) {
      for (const write of [...(partition.writing?.writes ?? []), ...unwrittenOf(partition).writes]) writes.push(write);
    }
    return {
      upTo: commits.at(-1)?.index ?? this.#durableCommit,
      states,
      trims,
      moved,
      deletions,
      writes,
    };
  }

  /** Marks a draft as durable, which lets the write-behind write its rows. */
  confirm({ upTo, states, trims, moved, deletions }: Draft, time: number, record: number): void {
    this.#durableCommit = upTo;
    this.#durableTime = time;
    for (const partition of moved) {
      if (this.#writing.has(partition)) this.#writing.set(partition, record);
      if (!this.#dirty.has(partition)) continue;
      // Makes the partition due at once. `set` keeps its position in `#dirty`, which `due` reads from the oldest on.
      this.#dirty.set(partition, record);
      partition.dirtyAt = Number.NEGATIVE_INFINITY;
    }
    for (const [entry, after] of states) {
      entry.durable = after;
      if (entry.chunks.length > 0) {
        entry.chunks = entry.chunks.filter(({ column, content }) => (after as Task | null)?.[column] === content);
      }
      entry.time = after === null ? time - 1 : time;
      this.#markDirty(entry.partition, record);
    }
    for (const [partition, write] of deletions) partition.deletions.set(deletionName(write.cells), write);
    for (const [partition, trim] of trims) {
      trim.time = time - 1;
      for (const entry of partition.entries.values()) {
        if (isWithin(trim.range, entry)) entry.durable = entry.written = entry.latest = null;
      }
      this.#markDirty(partition, record);
    }
    // Evicts the unneeded entries of the `moved` partitions. Their writes may keep failing, and normally only a
    // successful write evicts entries (Q10).
    for (const partition of moved) this.#evict(partition);
  }

  /** Rolls back all commits that are not durable, after the journal has refused one. */
  rollBack(): void {
    this.#durableCommit = this.#lastCommit;
    for (const partition of this.#partitions.values()) {
      for (const entry of partition.entries.values()) entry.latest = entry.durable;
      partition.trims.splice(0, partition.trims.length, ...partition.trims.filter(({ time }) => time !== null));
      this.#evict(partition);
    }
  }

  #markDirty(partition: Partition, record: number): void {
    if (this.#dirty.has(partition)) return;
    this.#dirty.set(partition, record);
    partition.dirtyAt = this.#monotonic();
  }

  /** Whether any buffered row or trim matches. */
  has(matches: (table: Table, key: object) => boolean): boolean {
    for (const { entries, trims } of this.#partitions.values()) {
      if (trims.some(({ range }) => matches('task', range))) return true;
      for (const { table, key } of entries.values()) if (matches(table, key)) return true;
    }
    return false;
  }

  /** The number of the oldest record with a change that the tables lack. Infinity: the tables have all changes. */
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
   * The partitions that are due for a write, oldest first.
   * @param changedBefore a partition is due if it changed before this time, by the monotonic clock
   * @param record a partition is also due if it has changes in this record, or an older one
   */
  *due(changedBefore: number, record: number): Generator<Partition> {
    for (const [partition, first] of this.#dirty) {
      if (partition.dirtyAt > changedBefore && first > record) return;
      // Skips a partition that is being written, because each partition may have only one write in flight.
      if (!this.#writing.has(partition)) yield partition;
    }
  }

  /** Writes a partition's durable changes through `write`, and then evicts the rows that no read needs. */
  async write(partition: Partition, write: (writes: readonly Write[]) => Promise<void>): Promise<void> {
    this.#writing.set(partition, this.#dirty.get(partition)!);
    this.#dirty.delete(partition);
    const { writes, states, trims } = unwrittenOf(partition);
    partition.writing = { writes, states };
    partition.deletions.clear();
    const time = this.#durableTime;
    await write(writes);
    partition.writtenUpTo = time;
    for (const [entry, row] of states) this.#setWritten(entry, row);
    for (const trim of trims) trim.missedBy = this.#pins.last;
    partition.writing = null;
    this.#writing.delete(partition);
    this.#evict(partition);
    this.#breakLargePins();
  }

  #setWritten(entry: Entry, row: Row | null): void {
    const baseBytes = row === null ? 0 : bytesOf(null, row);
    this.#baseBytes += baseBytes - entry.baseBytes;
    [entry.written, entry.missedBy, entry.baseBytes] = [row, this.#pins.last, baseBytes];
    this.#setSize(entry, bytesOf(row, entry.latest));
  }

  /**
   * Evicts the rows of a partition that the tables already have. A row stays while a read runs that began before the
   * row was written. That read may have fetched the old state, and needs the new one from the buffer.
   */
  #evict(partition: Partition): void {
    const { entries, trims, writing } = partition;
    for (const [name, entry] of entries) {
      // Keeps a row while it is being written. The partition's other rows can still go. If they had to wait too, a busy
      // partition's rows would never be evicted, because it always has a write in flight.
      if (writing?.states.has(entry)) continue;
      if (entry.durable !== entry.written || entry.lastCommit > this.#durableCommit) continue;
      if (this.#pins.keeps(partition, entry.table, entry.key, entry.missedBy, entry)) continue;
      entries.delete(name);
      this.#checkpointSetOf(entry)?.delete(entry);
      this.#setSize(entry, 0);
      this.#baseBytes -= entry.baseBytes;
    }
    const keptTrims = trims.filter(
      ({ range, missedBy }) => missedBy === null || this.#pins.keeps(partition, 'task', range, missedBy, null),
    );
    trims.splice(0, trims.length, ...keptTrims);
    const isDone = entries.size + trims.length === 0 && !this.#dirty.has(partition) && writing === null;
    // Compares identity, because this partition may already have been replaced by a new object of the same name.
    if (isDone && this.#partitions.get(partition.name) === partition) this.#partitions.delete(partition.name);
  }

  #setSize(entry: Entry, bytes: number): void {
    this.bytes += bytes - entry.bytes;
    entry.bytes = bytes;
  }

  #partitionOf(table: Table, key: object): Partition {
    const name = partitionName(table, key);
    const known = this.#partitions.get(name);
    if (known !== undefined) return known;
    const partition: Partition = {
      name,
      entries: new Map(),
      trims: [],
      deletions: new Map(),
      writing: null,
      dirtyAt: 0,
      writtenUpTo: this.#durableTime,
    };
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
      lastCommit: 0,
      missedBy: 0,
      bytes: 0,
      baseBytes: before === null ? 0 : bytesOf(null, before),
      isUnindexed: false,
      chunks: [],
    };
    partition.entries.set(name, entry);
    this.#baseBytes += entry.baseBytes;
    this.#checkpointSetOf(entry)?.add(entry);
    return entry;
  }
}
