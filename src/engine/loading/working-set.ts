/**
 * The working set of a call is the rows that the call has loaded for its decision. A pin keeps these rows in the cache.
 * For large rows, the call must also reserve memory in the read budget (Q10).
 *
 * While a call waits for that memory, it gives up its pin. The cache may then evict the rows, and the call must load
 * them again. This does not repeat for ever: each time, the call reserves at least twice as much, until all rows fit.
 */
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { CacheMiss, LoadRequest } from '../state/cache-miss.ts';
import { DecisionTooLargeError } from '../state/decision-too-large.ts';
import type { Reservation } from '../state/read-pool.ts';
import type { Pin, RowCache } from '../state/row-cache.ts';
import type { Loader } from './loader.ts';

/**
 * How often a call may reload its rows after a broken pin (`Pin.isBroken`) before it fails. A call that must reload
 * several topics at once has the lower limit, because it probably names more topics than fit into memory.
 */
const MAX_BROKEN_PINS = { severalTopics: 2, otherwise: 20 };
const DOES_NOT_FIT =
  'The topics of this call do not stay in memory while they load; name fewer topics in one call, or try again in a moment';

export class WorkingSet {
  readonly #loader: Loader;
  readonly #cache: RowCache;
  readonly #maxBytes: number;
  #pin: Pin | null = null;
  readonly #brokenPins = { severalTopics: 0, otherwise: 0 };
  #reservation: Reservation | null = null;
  #reservedBytes = 0;
  /** The bytes of large rows that were loaded since the last wait for memory. */
  #loadedBytes = 0;
  #hasLoadedSlowly = false;
  /** Whether a slowly loaded topic may have been evicted again while the call waited for memory. */
  #mayRepeatSlowLoad = false;

  /** @param maxBytes the maximum bytes of large rows to load */
  constructor(loader: Loader, cache: RowCache, maxBytes: number) {
    this.#loader = loader;
    this.#cache = cache;
    this.#maxBytes = maxBytes;
  }

  get reservedBytes(): number {
    return this.#reservedBytes;
  }

  /**
   * Loads some rows of a cache miss, or waits for the memory that they need. The caller then runs its decision again.
   * @throws DecisionTooLargeError, QueueError `busy`, and the errors of `Loader.load`
   */
  async load(miss: CacheMiss): Promise<void> {
    if (this.#pin?.isBroken) this.#countBrokenPin(miss);
    const requests = this.#loader.nextRequests(miss.requests);
    this.#releaseBeforeLongWait(requests);
    const turn = this.#reserve(miss.topic, this.#bytesNeededFor(requests));
    if (turn !== null) return this.#waitForMemory(turn);
    if (this.#pin === null || this.#pin.isBroken) this.#pin = this.#cache.pin();
    this.#loadedBytes += await this.#loader.load(requests, Math.max(0, this.#maxBytes - this.#loadedBytes));
  }

  /** Lets the cache evict the rows. */
  unpin(): void {
    this.#pin?.end();
  }

  /** Gives up the pin and the reservation. */
  end(): void {
    this.unpin();
    this.#release();
  }

  #release(): void {
    this.#reservation?.release();
    this.#reservation = null;
    this.#reservedBytes = 0;
  }

  /** @throws QueueError `busy` */
  #countBrokenPin({ topicRequests }: CacheMiss): void {
    const kind = topicRequests.length > 1 ? 'severalTopics' : 'otherwise';
    if (++this.#brokenPins[kind] > MAX_BROKEN_PINS[kind]) throw new QueueError('busy', DOES_NOT_FIT);
  }

  /**
   * Releases the call's memory reservation before a long wait, so that other calls can use the memory. Long waits are
   * those for a slow load of a topic (`slow-loads.ts`), and for another call's write of large content.
   *
   * A call that may be repeating a slow load keeps its reservation, so that it finishes this time.
   */
  #releaseBeforeLongWait(requests: readonly LoadRequest[]): void {
    const isSlow = requests.some((request) => this.#loader.awaitsSlowLoad(request));
    if ((isSlow && !this.#mayRepeatSlowLoad) || requests.some((request) => 'written' in request && !request.isOwn))
      this.#release();
    this.#hasLoadedSlowly ||= isSlow;
  }

  /** @throws DecisionTooLargeError */
  #bytesNeededFor(requests: readonly LoadRequest[]): number {
    const missingBytes = this.#loader.largeBytesOf(requests);
    if (missingBytes > 0 && this.#loadedBytes >= this.#maxBytes)
      throw new DecisionTooLargeError(`a decision needs more than ${this.#maxBytes} bytes of large rows`);
    const rowBytes = missingBytes === 0 ? 0 : Math.min(this.#maxBytes, this.#loadedBytes + missingBytes);
    return rowBytes + this.#loader.smallBytesOf(requests);
  }

  /** Grows the reservation to at least `bytes`. @returns a promise if the call must wait for that memory */
  #reserve(topic: string, bytes: number): Promise<void> | null {
    if (bytes < KNOBS.leastReservedBytes || bytes <= this.#reservedBytes) return null;
    const grown = Math.max(bytes, 2 * this.#reservedBytes);
    // Releases the old reservation first. Two calls that each held a part of the budget while they waited for more
    // could deadlock.
    this.#release();
    this.#reservedBytes = grown;
    this.#reservation = this.#loader.budget.rows.reserve(topic, grown);
    return this.#reservation.turn;
  }

  /** Waits without a pin, because a pin would stop the eviction of the rows that other calls load meanwhile. */
  async #waitForMemory(turn: Promise<void>): Promise<void> {
    this.unpin();
    this.#loadedBytes = 0;
    this.#mayRepeatSlowLoad = this.#hasLoadedSlowly;
    await turn;
    this.#pin = this.#cache.pin();
  }
}
