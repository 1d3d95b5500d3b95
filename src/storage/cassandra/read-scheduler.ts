/**
 * The read scheduler limits the concurrent reads of a server, and shares them among tenants (Q10). One call can need a
 * thousand reads. In a single FIFO queue, a few hundred such calls would delay all other reads for minutes.
 *
 * It also limits the rows that reads have asked for. The server parses answers as they arrive, and the answer to a commit
 * waits behind them.
 */
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { KNOBS } from '../../core/knobs.ts';
import { StoreUnavailableError } from '../store.ts';

/**
 * A read fails if it has waited longer than this for its turn. Otherwise, during an outage, each read would be sent and
 * time out, and the backlog would clear very slowly.
 */
const MAX_WAIT_MS = 10_000;

/** A read of up to this many rows does not count for `KNOBS.concurrentRows`, so it never waits behind long ones. */
const FEW_ROWS = 16;

export class ReadScheduler {
  readonly #slots = new FairSemaphore(KNOBS.concurrentReads);
  readonly #rows = new FairSemaphore(KNOBS.concurrentRows);
  readonly #monotonic: () => number;

  constructor(monotonic: () => number) {
    this.#monotonic = monotonic;
  }

  /**
   * Runs a read in its turn. Below the limit, the read starts synchronously.
   * @param name the topic or prefix that the read is for. Empty: it belongs to no tenant
   * @param rows the most rows that the read returns
   * @throws StoreUnavailableError after a long wait; any error of the read
   */
  async run<T>(name: string, read: () => Promise<T>, rows = 1): Promise<T> {
    const [queuedAt, counted] = [this.#monotonic(), rows > FEW_ROWS ? rows : 0];
    const room = counted === 0 ? null : this.#rows.reserve(name, counted);
    if (room !== null) await room;
    const turn = this.#slots.reserve(name, 1);
    if (turn !== null) await turn;
    try {
      if (this.#monotonic() - queuedAt <= MAX_WAIT_MS) return await read();
      throw new StoreUnavailableError(`a read has waited for more than ${MAX_WAIT_MS} ms behind other reads`);
    } finally {
      this.#slots.release(1);
      this.#rows.release(counted);
    }
  }
}
