/**
 * An in-flight limit bounds the requests that are under way to a database, by their number or their size (Q10). Tenants
 * get equal shares of the capacity, however large their requests are.
 *
 * A slow request stops counting against the limit after `countsMs`. Otherwise requests to one unresponsive partition
 * could fill the capacity, and block all others until they time out.
 */
import { FairSemaphore } from './fair-semaphore.ts';
import type { Runtime } from './runtime.ts';

/** A request for the whole capacity costs its tenant this many turns. */
const TURNS_OF_CAPACITY = 256;

export class InFlightLimit {
  readonly #semaphore: FairSemaphore;
  readonly #amountPerTurn: number;
  readonly #countsMs: number;
  readonly #runtime: Pick<Runtime, 'timer'>;

  /** @param countsMs how long a running request counts against `capacity` */
  constructor(capacity: number, countsMs: number, runtime: Pick<Runtime, 'timer'>) {
    this.#semaphore = new FairSemaphore(capacity);
    this.#amountPerTurn = Math.max(1, capacity / TURNS_OF_CAPACITY);
    this.#countsMs = countsMs;
    this.#runtime = runtime;
  }

  /** Runs a request when there is room. @param name the topic or prefix that the request is for */
  async run<T>(name: string, amount: number, request: () => Promise<T>): Promise<T> {
    const turn = this.#semaphore.reserve(name, amount, Math.max(1, Math.ceil(amount / this.#amountPerTurn)));
    if (turn !== null) await turn;
    let reserved = amount;
    const release = (): void => {
      this.#semaphore.release(reserved);
      reserved = 0;
    };
    const cancelTimer = this.#runtime.timer(this.#countsMs, release);
    try {
      return await request();
    } finally {
      cancelTimer();
      release();
    }
  }
}
