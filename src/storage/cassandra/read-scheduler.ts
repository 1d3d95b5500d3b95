/**
 * The read scheduler limits the concurrent reads of a server, and shares them among tenants (Q10). One call can need a
 * thousand reads. In a single FIFO queue, a few hundred such calls would delay all other reads for minutes.
 *
 * It also limits the total rows that running reads request. The server parses responses in order of arrival, so large
 * reads would delay the response to a commit.
 */
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { Runtime } from '../../core/runtime.ts';
import { StoreUnavailableError } from '../store.ts';

/**
 * A read fails if it has waited longer than this for its turn. Otherwise, during an outage, each read would be sent and
 * time out, and the backlog would clear very slowly.
 */
const MAX_WAIT_MS = 10_000;

/** A running read stops counting for `KNOBS.concurrentRows` after this time, so hanging reads cannot block others. */
const SILENT_MS = 1_000;

export class ReadScheduler {
  readonly #slots = new FairSemaphore(KNOBS.concurrentReads);
  readonly #rows = new FairSemaphore(KNOBS.concurrentRows);
  readonly #runtime: Pick<Runtime, 'monotonic' | 'timer'>;

  constructor(runtime: Pick<Runtime, 'monotonic' | 'timer'>) {
    this.#runtime = runtime;
  }

  /**
   * Runs a read in its turn. Below the limit, the read starts synchronously.
   * @param name the topic or prefix that the read is for. Empty: it belongs to no tenant
   * @param rows the most rows that the read returns
   * @throws StoreUnavailableError after a long wait; any error of the read
   */
  async run<T>(name: string, read: () => Promise<T>, rows = 1): Promise<T> {
    const { monotonic } = this.#runtime;
    const queuedAt = monotonic();
    const isLong = rows > KNOBS.shortReadRows;
    const room = isLong ? this.#rows.reserve(name, rows) : null;
    if (room !== null) await room;
    const releaseRows = isLong ? this.#releaseLater(rows) : null;
    try {
      return await this.#slots.run(name, () => {
        if (monotonic() - queuedAt <= MAX_WAIT_MS) return read();
        throw new StoreUnavailableError(`a read has waited for more than ${MAX_WAIT_MS} ms behind other reads`);
      });
    } finally {
      releaseRows?.();
    }
  }

  /** Releases reserved rows after `SILENT_MS`. @returns a function that releases them earlier */
  #releaseLater(rows: number): () => void {
    let held = rows;
    const release = (): void => {
      cancelTimer();
      this.#rows.release(held);
      held = 0;
    };
    const cancelTimer = this.#runtime.timer(SILENT_MS, release);
    return release;
  }
}
