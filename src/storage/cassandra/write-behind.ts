/**
 * The write-behind is the background service that copies durable rows from the row buffer to the tables. It waits about
 * a second, so a task that is enqueued, leased and acked in that time costs one write.
 *
 * Its budget: one write for each partition at a time, `maxRetainedBytes` for all writes, and the limits of
 * `TableWriter`. It retries a failed write until `stop` is called. The journal keeps the rows meanwhile, and the store
 * refuses new tasks when the buffer is full.
 *
 * While a tenant is active, the service *paces* its writes: it limits the rows in flight (Q10). A burst of one tenant's
 * rows would otherwise occupy the event loop and the nodes for seconds, and delay all commits. If that limit holds
 * partitions back, the engine throttles writes.
 */
import { backoffMs } from '../../core/backoff.ts';
import { KNOBS } from '../../core/knobs.ts';
import { pause } from '../../core/runtime.ts';
import { FencedError, StoreUnavailableError } from '../store.ts';
import { shardOfRow } from '../tables.ts';
import { maxBacklogBytes, maxRetainedBytes } from './buffer-limits.ts';
import type { Journal } from './journal.ts';
import type { Keyspace } from './keyspace.ts';
import type { Write } from './record.ts';
import type { RowBuffer } from './row-buffer.ts';
import type { Partition } from './row-buffer-entries.ts';
import { type TableWriter, WRITE_BYTES } from './table-writer.ts';

/**
 * The service looks for due partitions this many times per `KNOBS.writeBehindMs`. A *tick* is the time between two of
 * those checks.
 */
const TICKS = 4;
const RETRY = { backoffMs: 100, maxBackoffMs: 2_000 };
export const FLUSH_TIMEOUT_MS = 10_000;
const FLUSH_POLL_MS = 10;
/** Limits the writes in flight while a tenant is active, to about `KNOBS.pacedRows` rows. */
const PACE = {
  /** Each partition counts as this many extra rows, for the overhead of its request. */
  rowsPerPartition: 3,
  /** The latency of a nearby database. If the fastest write took twice as long, the limit doubles. */
  nearMs: 5,
  /** Once partitions have waited this many ticks, the limit doubles with each tick, so that a backlog ends. */
  patientTicks: 4,
  /** A slow write stops counting after this time (longer for a large write), so that it cannot block the others. */
  countsMs: 50,
  /** How often the service checks for room while partitions wait. */
  pollMs: 3,
  /** The most requests in flight for one partition, on a nearby database. */
  batches: 2,
};

export class WriteBehind {
  readonly #keyspace: Keyspace;
  readonly #journal: Journal;
  readonly #writer: TableWriter;
  readonly #buffer: RowBuffer;
  #cancelTimer: (() => void) | null = null;
  #isStopped = false;
  /** The writes under way that have not failed so far. */
  #healthyWrites = 0;
  /** The partitions whose write has failed, and has not succeeded since. */
  readonly #stalled = new Set<Partition>();
  readonly #isTenantActive: () => boolean;
  /** The running writes that count against the limit on rows in flight (`PACE`). Each counts until the time `until`. */
  readonly #paced = new Set<{ readonly rows: number; readonly until: number }>();
  /** Since when the limit on rows in flight (`PACE`) has been holding due partitions back. Null: no partition waits. */
  #waitingSince: number | null = null;
  /** The duration of the fastest write. Null: none has ended yet. */
  #fastestMs: number | null = null;

  /** @param isTenantActive see `Environment.isTenantActive` */
  constructor(
    keyspace: Keyspace,
    journal: Journal,
    writer: TableWriter,
    buffer: RowBuffer,
    isTenantActive: () => boolean,
  ) {
    this.#isTenantActive = isTenantActive;
    this.#keyspace = keyspace;
    this.#journal = journal;
    this.#writer = writer;
    this.#buffer = buffer;
  }

  isStalled(partition: Partition): boolean {
    return this.#isStopped || this.#stalled.has(partition);
  }

  /**
   * Whether the backlog is so large that the engine must throttle writes. True in two cases:
   * - The limit on rows in flight (`PACE`) has held partitions back for over a tick.
   * - Too many partitions are being written, or too many bytes are unwritten. This counts only while a write that has
   *   not failed is running, so failing partitions alone do not throttle the engine.
   */
  get isBehind(): boolean {
    if (this.#waitedTicks > 1) return true;
    if (this.#healthyWrites === 0) return false;
    return this.#healthyWrites > KNOBS.backlogPartitions || this.#buffer.bytes > maxBacklogBytes();
  }

  /** The estimated memory overhead of retrying the partitions whose writes are failing. It excludes their rows. */
  get stalledBytes(): number {
    return this.#stalled.size * WRITE_BYTES;
  }

  /** The shards that have rows in a partition whose writes are failing. */
  get stalledShards(): ReadonlySet<number> {
    const [stalled, { shards }] = [new Set<number>(), this.#keyspace];
    // Reports all shards if failing writes have used up the memory budget, because no other write can start then.
    if (this.stalledBytes > maxRetainedBytes()) return new Set(Array(shards).keys());
    for (const { entries, trims } of this.#stalled) {
      for (const { table, key } of entries.values()) stalled.add(shardOfRow(table, key, shards));
      for (const { range } of trims) stalled.add(shardOfRow('task', range, shards));
    }
    return stalled;
  }

  /** Call this after each commit. It starts a timer, which repeats until the tables have all durable rows. */
  schedule(): void {
    if (this.#cancelTimer !== null || this.#isStopped || this.#buffer.isEmpty) return;
    const { runtime } = this.#keyspace;
    this.#cancelTimer = runtime.timer(this.#waitingSince === null ? KNOBS.writeBehindMs / TICKS : PACE.pollMs, () => {
      this.#cancelTimer = null;
      this.#writeDue();
      this.schedule();
    });
  }

  /** Starts no more writes or retries. The next owner replays the unwritten rows from the journal. */
  stop(): void {
    this.#isStopped = true;
    this.#waitingSince = null;
    this.#cancelTimer?.();
  }

  /** Starts to write the durable rows of one partition, or of all, without the usual delay or pace. */
  writeNow(only?: Partition): void {
    for (const partition of this.#due(Number.POSITIVE_INFINITY)) {
      if (only === undefined && this.#isOutOfMemory) return;
      if (only === undefined || partition === only) void this.#write(partition);
    }
  }

  /**
   * Writes rows until `isDone` holds. By default, that is when the tables have all durable rows.
   * @throws StoreUnavailableError after `FLUSH_TIMEOUT_MS`, or after `stop`
   */
  async flush(isDone = (): boolean => this.#buffer.isEmpty): Promise<void> {
    const { database, runtime } = this.#keyspace;
    for (const deadline = runtime.monotonic() + FLUSH_TIMEOUT_MS; !isDone(); await pause(runtime, FLUSH_POLL_MS)) {
      if (this.#isStopped)
        throw new StoreUnavailableError(`${database.name}: this server no longer writes to the tables`);
      if (runtime.monotonic() > deadline) {
        throw new StoreUnavailableError(
          `${database.name}: failed to write to the tables within ${FLUSH_TIMEOUT_MS} ms`,
        );
      }
      this.writeNow();
    }
  }

  /**
   * Like `flush`, but waits for a slow database for as long as it makes progress. Use it only while no commits arrive.
   * @throws StoreUnavailableError if only failing writes are left
   */
  async drain(): Promise<void> {
    for (;;) {
      const { bytes } = this.#buffer;
      try {
        return await this.flush();
      } catch (error) {
        if (this.#isStopped || (this.#healthyWrites === 0 && this.#buffer.bytes >= bytes)) throw error;
      }
    }
  }

  /** Starts to write the partitions whose delay is over, as far as the pace allows. */
  #writeDue(): void {
    const now = this.#keyspace.runtime.monotonic();
    const isPaced = this.#isTenantActive();
    const waitingSince = this.#waitingSince ?? now;
    const maxRows = KNOBS.pacedRows * this.#distance * 2 ** Math.max(0, this.#waitedTicks - PACE.patientTicks);
    this.#waitingSince = null;
    for (const write of this.#paced) if (now > write.until) this.#paced.delete(write);
    let room = this.#paced.values().reduce((left, { rows }) => left - rows, maxRows);
    for (const partition of this.#due(now - KNOBS.writeBehindMs)) {
      if (this.#isOutOfMemory) return;
      if (!isPaced) void this.#write(partition);
      else if (room > 0) {
        const rows = partition.entries.size + PACE.rowsPerPartition;
        const write = { rows, until: now + PACE.countsMs * Math.ceil(rows / KNOBS.pacedRows) };
        room -= rows;
        this.#paced.add(write);
        void this.#write(partition, Math.ceil(PACE.batches * this.#distance)).then(() => this.#paced.delete(write));
      } else {
        this.#waitingSince = waitingSince;
        return;
      }
    }
  }

  /** How many times slower the database answers than a nearby one (`PACE.nearMs`). At least 1. */
  get #distance(): number {
    return Math.max(1, (this.#fastestMs ?? 0) / PACE.nearMs);
  }

  /** For how many ticks the limit on rows in flight (`PACE`) has been holding due partitions back. */
  get #waitedTicks(): number {
    if (this.#waitingSince === null) return 0;
    return (this.#keyspace.runtime.monotonic() - this.#waitingSince) / (KNOBS.writeBehindMs / TICKS);
  }

  #due(changedBefore: number): Iterable<Partition> {
    return this.#isStopped ? [] : this.#buffer.due(changedBefore, this.#journal.count - KNOBS.journalRecords / 2);
  }

  /** Whether the running writes and the retries use up their memory budget. If so, further writes must wait. */
  get #isOutOfMemory(): boolean {
    return this.#healthyWrites * WRITE_BYTES + this.stalledBytes > maxRetainedBytes();
  }

  /** Writes one partition. It never rejects. @param batches see `TableWriter.write` */
  #write(partition: Partition, batches?: number): Promise<void> {
    // `#writeWithRetries` rejects only after `stop`, or when the connection or the journal is closed. All of these are
    // final, so the service stops.
    return this.#buffer
      .write(partition, (writes) => this.#writeWithRetries(partition, writes, batches))
      .catch(() => this.stop());
  }

  async #writeWithRetries(partition: Partition, writes: readonly Write[], batches?: number): Promise<void> {
    const { database, runtime } = this.#keyspace;
    const [unwritten, begunAt] = [new Set(writes), runtime.monotonic()];
    for (let attempt = 1; ; attempt++) {
      const healthy = Number(attempt === 1);
      this.#healthyWrites += healthy;
      try {
        await this.#writer.write(unwritten, attempt > 1, batches).finally(() => (this.#healthyWrites -= healthy));
        this.#stalled.delete(partition);
        const tookMs = runtime.monotonic() - begunAt;
        if (writes.length > 0) this.#fastestMs = Math.min(this.#fastestMs ?? tookMs, tookMs);
        return;
      } catch (error) {
        this.#stalled.add(partition);
        if (this.#isStopped || database.isClosed || error instanceof FencedError) throw error;
        const fields = { err: error, attempt, unwrittenBytes: this.#buffer.bytes };
        database.warn(fields, 'failed to write rows from the journal to the tables; will retry');
        await pause(runtime, backoffMs(attempt, RETRY, runtime.random()));
      }
    }
  }
}
