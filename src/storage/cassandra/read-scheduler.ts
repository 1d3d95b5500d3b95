/**
 * The read scheduler limits the concurrent reads of a server, and shares them among tenants (Q10). One call can need a
 * thousand reads. In a single FIFO queue, a few hundred such calls would delay all other reads for minutes.
 */
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { KNOBS } from '../../core/knobs.ts';
import { StoreUnavailableError } from '../store.ts';

/**
 * A read fails if it has waited longer than this for its turn. Otherwise, during an outage, each read would be sent and
 * time out, and the backlog would clear very slowly.
 */
const MAX_WAIT_MS = 10_000;

export class ReadScheduler {
  readonly #slots = new FairSemaphore(KNOBS.concurrentReads);
  readonly #monotonic: () => number;

  constructor(monotonic: () => number) {
    this.#monotonic = monotonic;
  }

  /**
   * Runs a read in its turn. Below the limit, the read starts synchronously.
   * @param name the topic or prefix that the read is for. Empty: it belongs to no tenant
   * @throws StoreUnavailableError after a long wait; any error of the read
   */
  async run<T>(name: string, read: () => Promise<T>): Promise<T> {
    const queuedAt = this.#monotonic();
    const turn = this.#slots.reserve(name, 1);
    if (turn !== null) await turn;
    try {
      if (this.#monotonic() - queuedAt <= MAX_WAIT_MS) return await read();
      throw new StoreUnavailableError(`a read has waited for more than ${MAX_WAIT_MS} ms behind other reads`);
    } finally {
      this.#slots.release(1);
    }
  }
}
