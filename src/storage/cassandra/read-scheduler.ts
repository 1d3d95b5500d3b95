/**
 * The read scheduler limits the concurrent reads of a server, and shares them among tenants (Q10). One call can need a
 * thousand reads. In a single FIFO queue, a few hundred such calls would delay all other reads for minutes.
 *
 * It also limits the total rows that running reads request. The server parses responses in order of arrival, so large
 * reads would delay the response to a commit.
 *
 * While a tenant is active, it also *paces* reads, so that only a few are in flight. A commit makes several trips
 * through the queues of the node and the driver, and waits behind those reads each time.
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

/**
 * How long a running read counts against `KNOBS.concurrentRows` and against `KNOBS.pacedReads`. So hanging reads cannot
 * block others, and the pace admits 1,600 reads a second even if the database is far away.
 */
const COUNTS_MS = { rows: 1_000, pace: 10 };

export class ReadScheduler {
  /** Whether reads are paced. The store sets it to `Environment.isTenantActive`. */
  isPaced = (): boolean => false;
  readonly #slots = new FairSemaphore(KNOBS.concurrentReads);
  readonly #rows = new FairSemaphore(KNOBS.concurrentRows);
  readonly #pace = new FairSemaphore(KNOBS.pacedReads);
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
  run<T>(name: string, read: () => Promise<T>, rows = 1): Promise<T> {
    const { monotonic } = this.#runtime;
    const queuedAt = monotonic();
    const send = (): Promise<T> => {
      if (monotonic() - queuedAt <= MAX_WAIT_MS) return read();
      throw new StoreUnavailableError(`a read has waited for more than ${MAX_WAIT_MS} ms behind other reads`);
    };
    const inPace = () => (this.isPaced() ? this.#holding(this.#pace, name, 1, COUNTS_MS.pace, send) : send());
    const inSlot = () => this.#slots.run(name, inPace);
    return rows > KNOBS.shortReadRows ? this.#holding(this.#rows, name, rows, COUNTS_MS.rows, inSlot) : inSlot();
  }

  /** Reserves an amount of a semaphore, and runs `work`. Releases the amount when `work` ends, or after `maxMs`. */
  async #holding<T>(limit: FairSemaphore, name: string, amount: number, maxMs: number, work: () => Promise<T>) {
    const turn = limit.reserve(name, amount);
    if (turn !== null) await turn;
    let held = amount;
    const release = (): void => {
      cancelTimer();
      limit.release(held);
      held = 0;
    };
    const cancelTimer = this.#runtime.timer(maxMs, release);
    try {
      return await work();
    } finally {
      release();
    }
  }
}
