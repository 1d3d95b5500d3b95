/**
 * The table writer sends the writes of journal records to the tables, without conditions. Each write carries the time
 * of its commit, so repeating or reordering writes does no harm.
 *
 * Cassandra fails a read that meets 100,000 tombstones. A read's `LIMIT` does not prevent that, because it counts only
 * live rows. So each deletion also writes a *placeholder*: a live row with version 0. With a live row beside each
 * tombstone, `LIMIT` bounds the tombstones too. A placeholder expires when Cassandra may purge its tombstone. See
 * docs/adr/0006-tombstones-and-pointers.md.
 */

import pMap from 'p-map';
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { KNOBS } from '../../core/knobs.ts';
import { afterName } from '../../core/names.ts';
import { chunksOf } from '../chunks.ts';
import { StoreUnavailableError, type TrimmedRange } from '../store.ts';
import { expires, type Table } from '../tables.ts';
import { maxUnwrittenBytes } from './buffer-limits.ts';
import { batched } from './combine-requests.ts';
import type { IndexTables } from './index-tables.ts';
import type { Journal } from './journal.ts';
import type { Keyspace } from './keyspace.ts';
import { layoutOf, partitionName, partOf, placeOf, primaryKeyOf } from './partition-layout.ts';
import { type IndexWrite, isIndexWrite, keyOf, shardOfWrite, type Write } from './record.ts';
import type { Cells, Mutation, WideColumnDatabase } from './wide-column.ts';
import { GRACE_S, wideTableOf } from './wide-tables.ts';

/** The limits of a batch that spans partitions. Cassandra logs a warning above them. */
const SHARED = { bytes: 5 * 1024, partitions: 10 };
/** A partition counts as at least this size in a shared batch, so `SHARED.bytes` also enforces `SHARED.partitions`. */
const MIN_SHARE_BYTES = SHARED.bytes / SHARED.partitions;
/** The seconds added to each TTL, because the nodes' clocks may differ. */
const EXPIRY_SLACK_S = 60;
/** The minimum TTL, just above `gc_grace_seconds`. With a shorter TTL, an expired cell would linger as a tombstone. */
const MIN_TTL_S = GRACE_S + EXPIRY_SLACK_S;
/** The latest expiry that Cassandra can store in 32 bits (January 2038), in seconds since 1970. */
const LAST_EXPIRY_S = 2 ** 31 - 2;
/** `writeAll` gives up after this many consecutive attempts on one partition have written nothing. */
const FRUITLESS_ATTEMPTS = 2;
/**
 * `writeAll` gives up early if a retry writes nothing, and no partition has made progress for this long. Another retry
 * could wait a minute behind hundreds of hanging writes.
 */
const FRUITLESS_MS = 3_000;
/** The measured memory overhead of one running write, with its retry loop. It can far exceed the size of the rows. */
export const WRITE_BYTES = 8 * 1024;

type RowWrite = Exclude<Write, IndexWrite>;

export class TableWriter {
  readonly #send: WideColumnDatabase['write'];
  readonly #indexes: IndexTables;
  readonly #now: () => number;
  readonly #monotonic: () => number;
  readonly #shards: number;
  readonly #slots = new FairSemaphore(KNOBS.concurrentBatches);
  /** Limits concurrent retries separately, so that retries on hanging partitions cannot delay first attempts. */
  readonly #retrySlots = new FairSemaphore(KNOBS.concurrentBatches);
  /**
   * Writes rows in a request shared with other partitions. Returns false if that request failed. The caller must then
   * retry its rows alone. If the failed request held only the caller's rows, the function throws the error instead.
   */
  readonly #writeShared: (writes: readonly RowWrite[], bytes: number) => Promise<boolean>;

  /**
   * @param journal fences row writes (`Journal.whileOpen`). Index writes are not fenced, because a stale index entry
   * only causes a needless read
   */
  constructor({ database, runtime, indexes, clock, shards }: Keyspace, journal: Journal) {
    this.#send = (mutations) => journal.whileOpen(() => database.write(mutations));
    this.#indexes = indexes;
    this.#shards = shards;
    this.#now = () => clock.now();
    this.#monotonic = runtime.monotonic;
    this.#writeShared = batched(runtime, SHARED.bytes, (partitions) =>
      this.#writeBatch(partitions.flat()).then(
        () => true,
        (error: unknown) => (partitions.length > 1 ? false : Promise.reject(error)),
      ),
    );
  }

  /**
   * Writes the rows of one partition, and the index entries of its checkpoints. It removes each finished write from
   * `unwritten`, so that a retry after a failure repeats only the remaining writes.
   * @param concurrency the limit on this partition's batches in flight. Default: half of `KNOBS.concurrentBatches`. One
   *   batch at a time would take seconds for a large partition, and delay a failover
   */
  async write(
    unwritten: Set<Write>,
    isRetry: boolean,
    concurrency = Math.ceil(KNOBS.concurrentBatches / 2),
  ): Promise<void> {
    const writes = [...unwritten];
    const finish = (some: readonly Write[]): void => {
      for (const write of some) unwritten.delete(write);
    };
    const rows = writes.filter((write): write is RowWrite => !isIndexWrite(write));
    const entries = writes.filter(isIndexWrite);
    const writeEntries = () =>
      Promise.all(entries.map((write) => this.#indexes.write(write).then(() => finish([write]))));
    await Promise.all([this.#writeRows(rows, isRetry, concurrency, finish), isRetry ? null : writeEntries()]);
    // On a retry, the index writes first wait for one of `#retrySlots`. Without that limit, retries on a hanging
    // partition could take all slots of `IndexTables`.
    if (isRetry && entries.length > 0) await this.#inSlot(entries[0]!, isRetry, writeEntries);
  }

  async #writeRows(
    writes: readonly RowWrite[],
    isRetry: boolean,
    concurrency: number,
    onWritten: (rows: readonly RowWrite[]) => void,
  ): Promise<void> {
    const batches = batchesOf(writes);
    if (batches.length !== 1 || isRetry) {
      await pMap(batches, ({ rows }) => this.#writeBatch(rows, isRetry).then(() => onWritten(rows)), { concurrency });
      return;
    }
    // A single batch is sent in one request together with the batches of other partitions.
    const isWritten = await this.#writeShared(writes, Math.max(batches[0]!.bytes, MIN_SHARE_BYTES));
    // Retries these rows alone, because the shared request may have failed on another partition that has no quorum.
    if (!isWritten) await this.#writeBatch(writes);
    onWritten(writes);
  }

  #writeBatch(writes: readonly RowWrite[], isRetry = false): Promise<void> {
    return this.#inSlot(writes[0]!, isRetry, async () => {
      for (const request of requestsOf(writes)) await this.#send(request.flatMap((write) => this.#mutationsOf(write)));
    });
  }

  /**
   * Runs `send` within the limit of concurrent writes. Shards take turns, so that a shard with many rows does not delay
   * the move of another. A shard's index writes queue separately from its rows.
   */
  #inSlot<T>(first: Write, isRetry: boolean, send: () => Promise<T>): Promise<T> {
    const slots = isRetry ? this.#retrySlots : this.#slots;
    const shard = shardOfWrite(first, this.#shards);
    return slots.run(isIndexWrite(first) ? `${shard} indexes` : `${shard}`, send);
  }

  /**
   * Writes one large value in chunks. Reads ignore them until the task's row refers to `name`.
   * @param key the key of the task
   */
  async writePart(table: Table, key: object, name: string, content: string, time: number): Promise<void> {
    const chunks = [...chunksOf(content, KNOBS.chunkCharacters)].map((payload, index): Mutation => {
      const cells = { ...primaryKeyOf(table, key), part: `${name}/${String(index).padStart(4, '0')}`, payload };
      return { kind: 'put', table: wideTableOf(table), cells, time };
    });
    while (chunks.length > 0) await this.#send(chunks.splice(0, KNOBS.batchBytes / KNOBS.chunkCharacters));
  }

  /** Deletes the chunks that `writePart` has written with this name and timestamp. */
  deletePart(table: Table, task: object, name: string, time: number): Promise<void> {
    const key = primaryKeyOf(table, task);
    return this.#send([
      { kind: 'delete', table: wideTableOf(table), key, range: partsOf(name), time },
      placeholder(table, { ...key, part: name }, time),
    ]);
  }

  /**
   * Deletes the placeholders of deleted rows between `first` and `last`, with one range tombstone. `first` and `last`
   * are placeholders too. They stay, and are written again. The table's only clustering column must be a name.
   */
  deleteBetween(table: Table, first: object, last: object, time: number): Promise<void> {
    const nameOf = (row: object) => (row as Cells)[layoutOf(table).order[0]!] as string;
    const range = { from: afterName(nameOf(first)), to: nameOf(last) };
    return this.#send([
      { kind: 'delete', table: wideTableOf(table), key: placeOf(table, first), range, time },
      ...[first, last].map((row) => placeholder(table, primaryKeyOf(table, row), time)),
    ]);
  }

  /** Writes rows of one shard, in any number of partitions. Retries a partition while its writes make progress. */
  async writeAll(writes: readonly Write[]): Promise<void> {
    const partitions = Map.groupBy(writes, (write) =>
      write.kind === 'trimmed' ? partitionName('task', idOf(write.range)) : partitionName(write.table, write.cells),
    );
    // Limits concurrent writes, because each takes `WRITE_BYTES`, and a journal can name 100,000 partitions (Q10). Each
    // shard has its own share of the limit, so a stalled shard cannot block the others.
    const concurrency = Math.ceil(maxUnwrittenBytes() / WRITE_BYTES / this.#shards);
    const progress = { at: this.#monotonic() };
    await pMap(partitions.values(), (some) => this.#writeWhileProgressing(new Set(some), progress), { concurrency });
  }

  /** Writes one partition, with retries. `progress.at` is when any partition of this `writeAll` last wrote rows. */
  async #writeWhileProgressing(unwritten: Set<Write>, progress: { at: number }): Promise<void> {
    for (let [fruitless, isRetry] = [0, false]; unwritten.size > 0; isRetry = true) {
      const { size } = unwritten;
      await this.write(unwritten, isRetry).catch((error: unknown) => {
        fruitless = unwritten.size < size ? 0 : fruitless + 1;
        const isStuck = isRetry && fruitless > 0 && this.#monotonic() - progress.at > FRUITLESS_MS;
        if (!(error instanceof StoreUnavailableError) || fruitless === FRUITLESS_ATTEMPTS || isStuck) throw error;
      });
      if (unwritten.size < size) progress.at = this.#monotonic();
    }
  }

  #mutationsOf(write: RowWrite): readonly Mutation[] {
    const { time } = write;
    if (write.kind === 'trimmed') {
      const { from, to } = write.range;
      const key = placeOf('task', idOf(write.range));
      return [
        { kind: 'delete', table: wideTableOf('task'), key, range: { from, to }, time },
        // Leaves one live row, at id -1, in the segment. It counts against a scan's limit, so that one page
        // cannot run into the tombstones of too many segments.
        placeholder('task', { ...key, id: -1 }, time),
      ];
    }
    const table = wideTableOf(write.table);
    if (write.kind === 'replaced') {
      const range = partsOf(write.cells.column as string);
      return [{ kind: 'delete', table, key: primaryKeyOf(write.table, write.cells), range, time }];
    }
    if (write.kind === 'gone') {
      const key = primaryKeyOf(write.table, write.cells);
      // Dates the placeholder `time + 1`, so that it survives the deletion. The next commit has at least `time + 2`, so
      // a new row still overwrites the placeholder.
      return [{ kind: 'delete', table, key, time }, placeholder(write.table, key, time + 1)];
    }
    const cells = Object.assign(placeOf(write.table, write.cells), write.cells, partOf(write.table));
    if (!expires(write.table)) return [{ kind: 'put', table, cells, time }];
    return [
      { kind: 'put', table, cells, time, ttlS: this.#secondsUntil(cells.keepUntil as number | null | undefined) },
    ];
  }

  /** The TTL in seconds for a row that must stay until `at`. 0: the row never expires. */
  #secondsUntil(at: number | null | undefined): number {
    if (at == null || at / 1_000 + EXPIRY_SLACK_S > LAST_EXPIRY_S) return 0;
    return Math.max(MIN_TTL_S, Math.ceil((at - this.#now()) / 1_000) + EXPIRY_SLACK_S);
  }
}

/** Splits writes into batches within `KNOBS.batchRows` and `KNOBS.batchBytes`. */
function batchesOf(writes: readonly RowWrite[]) {
  const batches: { readonly rows: RowWrite[]; bytes: number }[] = [];
  for (const write of writes) {
    const [last, bytes] = [batches.at(-1), bytesOfWrite(write)];
    if (last === undefined || last.rows.length === KNOBS.batchRows || last.bytes + bytes > KNOBS.batchBytes) {
      batches.push({ rows: [write], bytes });
    } else {
      last.rows.push(write);
      last.bytes += bytes;
    }
  }
  return batches;
}

/**
 * Returns the requests for a batch, usually just one. A task's large `result` gets a second request, because payload
 * and result together could exceed Cassandra's limit of 16 MiB for one write.
 */
function requestsOf(batch: readonly RowWrite[]): readonly (readonly RowWrite[])[] {
  const write = batch[0]!;
  // A batch of several rows needs no split, because `batchesOf` gives each oversized row its own batch.
  if (batch.length > 1 || write.kind !== 'row') return [batch];
  const { result, ...cells } = write.cells;
  if (typeof result !== 'string' || result.length <= KNOBS.batchBytes) return [batch];
  return [[{ ...write, cells }], [{ ...write, cells: { ...keyOf(write.table, cells), result } }]];
}

/** The range of all parts that begin with `NAME/`. It ends at `NAME0`, because `0` follows `/` in ASCII. */
const partsOf = (name: string) => ({ from: `${name}/`, to: `${name}0` });

const placeholder = (table: Table, key: Cells, time: number): Mutation => ({
  kind: 'put',
  table: wideTableOf(table),
  cells: { ...partOf(table), ...key, version: 0 },
  time,
  ttlS: MIN_TTL_S,
});

const idOf = ({ topic, tier, from }: TrimmedRange): Cells => ({ topic, tier, id: from });

/** An upper bound for the size that Cassandra counts for a write. Each cell also stores a timestamp and an expiry. */
export function bytesOfWrite(write: Write): number {
  if (write.kind === 'trimmed') return 256;
  let bytes = 32;
  for (const value of Object.values(write.cells))
    bytes += 24 + (typeof value === 'string' ? Buffer.byteLength(value) : 8);
  // A deletion stores its key three times: in both bounds of the tombstone, and in the placeholder row.
  return write.kind === 'row' ? bytes : 3 * bytes;
}
