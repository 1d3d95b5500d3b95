/**
 * The write-behind is the background service that copies durable rows from the row buffer to the tables. It waits about a
 * second, so a task that is enqueued, leased and acked in that time costs one write.
 *
 * Its budget: one write for each partition at a time, and the limits of `TableWriter`. It retries a failed write until it
 * stops. The journal keeps the rows meanwhile, and the store refuses new tasks when the buffer is full.
 */
import { setTimeout as wait } from 'node:timers/promises';
import { backoffMs } from '../../core/backoff.ts';
import { StoreUnavailableError } from '../store.ts';
import { type Journal, RECORDS } from './journal.ts';
import type { Keyspace } from './keyspace.ts';
import type { Write } from './record.ts';
import type { RowBuffer } from './row-buffer.ts';

/** The delay between a partition's change and its write. The write comes earlier if half of the journal is in use. */
const DELAY_MS = 1_000;
const TICK_MS = 250;
const RETRY = { backoffMs: 100, maxBackoffMs: 2_000 };
export const FLUSH_TIMEOUT_MS = 10_000;
const FLUSH_POLL_MS = 10;

export class WriteBehind {
  readonly #keyspace: Keyspace;
  readonly #journal: Journal;
  readonly #buffer: RowBuffer;
  #timer: NodeJS.Timeout | undefined;
  #isStopped = false;

  constructor(keyspace: Keyspace, journal: Journal, buffer: RowBuffer) {
    this.#keyspace = keyspace;
    this.#journal = journal;
    this.#buffer = buffer;
  }

  start(): void {
    this.#timer = setInterval(() => this.#writeDue(performance.now() - DELAY_MS), TICK_MS).unref();
  }

  /** Starts no more writes or retries. The next owner replays the unwritten rows from the journal. */
  stop(): void {
    this.#isStopped = true;
    clearInterval(this.#timer);
  }

  /** Starts to write all durable rows, without the usual delay. */
  writeNow(): void {
    this.#writeDue(Number.POSITIVE_INFINITY);
  }

  /**
   * Writes rows until `isDone` holds. By default, that is when the tables have all durable rows.
   * @throws StoreUnavailableError after `FLUSH_TIMEOUT_MS`
   */
  async flush(isDone = (): boolean => this.#buffer.isEmpty): Promise<void> {
    for (const deadline = performance.now() + FLUSH_TIMEOUT_MS; !isDone(); await wait(FLUSH_POLL_MS)) {
      if (performance.now() > deadline) {
        const { name } = this.#keyspace.cluster;
        throw new StoreUnavailableError(`${name}: failed to write to the tables within ${FLUSH_TIMEOUT_MS} ms`);
      }
      this.writeNow();
    }
  }

  #writeDue(changedBefore: number): void {
    for (const partition of this.#buffer.due(changedBefore, this.#journal.count - RECORDS / 2)) {
      // The write rejects only after `stop`.
      this.#buffer.write(partition, (writes) => this.#writeWithRetries(writes)).catch(() => {});
    }
  }

  async #writeWithRetries(writes: readonly Write[]): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#keyspace.writer.write(writes);
      } catch (error) {
        if (this.#isStopped) throw error;
        const fields = { err: error, attempt, unwrittenBytes: this.#buffer.bytes };
        this.#keyspace.cluster.warn(fields, 'failed to write rows from the journal to the tables; will retry');
        await wait(backoffMs(attempt, RETRY, Math.random()), undefined, { ref: false });
      }
    }
  }
}
