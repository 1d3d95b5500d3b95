/**
 * The read scheduler limits the concurrent reads of a server, and shares them among tenants (Q10). One call can need a
 * thousand reads. In a single FIFO queue, a few hundred such calls would delay all other reads for minutes.
 *
 * The scheduler also limits the total rows that running reads request. The server parses responses in order of arrival,
 * so large reads would delay the response to a commit.
 *
 * If a tenant has called lately, the scheduler also *paces* reads: it allows only a few in flight. A commit passes
 * several times through the queues of the driver and the node, and each time waits behind the reads in flight.
 *
 * A tenant's reads can wait for seconds in that tenant's queue. Some reads already hold a resource that all tenants
 * share: room in the transfer window, or a part of the limit on rows. Their wait would block other tenants, so they go
 * into a separate queue (`expedited`).
 */
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { InFlightLimit } from '../../core/in-flight-limit.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { Runtime } from '../../core/runtime.ts';
import { StoreUnavailableError } from '../store.ts';
import { holdsTransferWindow } from '../transfer-window.ts';

/**
 * A read fails if it has waited longer than this for its turn. Otherwise, during an outage, each read would be sent and
 * time out, and the backlog would clear very slowly.
 */
const MAX_WAIT_MS = 10_000;

/**
 * How long a running read counts against each limit, at most. After that time, other reads may use its share.
 * - `rows`, for the limit `KNOBS.concurrentRows`: a hanging read blocks other reads for a second at most.
 * - `pace`, for the limit `KNOBS.pacedReads`: each of its slots is free again after 10 ms. So a slot admits at least
 *   100 reads a second, even if the database is far away.
 */
const COUNTS_MS = { rows: 1_000, pace: 10 };

export class ReadScheduler {
  /** Whether to limit the reads in flight to `KNOBS.pacedReads`. The store sets it to `Environment.isTenantActive`. */
  isPaced = (): boolean => false;
  readonly #slots = new FairSemaphore(KNOBS.concurrentReads);
  readonly #rows: InFlightLimit;
  readonly #pace: InFlightLimit;
  readonly #runtime: Pick<Runtime, 'monotonic'>;

  constructor(runtime: Pick<Runtime, 'monotonic' | 'timer'>) {
    this.#runtime = runtime;
    this.#rows = new InFlightLimit(KNOBS.concurrentRows, COUNTS_MS.rows, runtime);
    this.#pace = new InFlightLimit(KNOBS.pacedReads, COUNTS_MS.pace, runtime);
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
    const inSlot = (queue: string) =>
      this.#slots.run(queue, () => (this.isPaced() ? this.#pace.run(queue, 1, send) : send()));
    const queue = holdsTransferWindow() ? expedited(name) : name;
    return rows > KNOBS.shortReadRows ? this.#rows.run(queue, rows, () => inSlot(expedited(name))) : inSlot(queue);
  }
}

/** Returns the name of a tenant's express queue, for reads that must not wait behind its ordinary reads. */
const expedited = (name: string): string => `/${name}`;
