/**
 * A read pool is a memory budget that tenants share (Q10). Callers reserve bytes from its main pool, a `FairSemaphore`
 * at which tenants take turns. Turns alone are not enough: one tenant's calls can hold all bytes for seconds, for
 * example while they wait in the write throttle.
 *
 * A prefix is *dominant* if its topics hold more than half of the main pool. While the main pool is full, topics
 * outside a dominant prefix reserve from a spare pool instead. So they need not wait for that prefix's calls.
 *
 * There is one spare pool for each prefix depth, so that one tenant cannot fill the spare pool that others need.
 * Suppose `a/x/` is dominant, and so `a/` is too. Reservations for `a/y/` then use the spare pool of depth 2, and those
 * for `b/` use the spare pool of depth 1.
 */
import { PREFIX_DEPTH } from '../../core/bounds.ts';
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { prefixesOf } from './prefixes.ts';

/**
 * The capacity of the spare pool at each depth, as a share of the main pool's capacity. Use `large` for a pool that
 * refuses callers instead of making them wait (`tryReserve`).
 */
export const SPARES = { small: () => 1 / 32, large: (depth: number) => [0, 1 / 2, 1 / 4][depth] ?? 1 / 32 };
/**
 * The largest reservation that the spare pool of a depth accepts, as a multiple of the main pool's capacity. Deeper
 * pools get lower limits, because one tenant can fill several of them, with topics such as `a/x/t` and `a/x/y/t`.
 */
const largestShareAt = (depth: number): number => [0, 2, 1 / 2][depth] ?? 1 / 8;

export interface Reservation {
  /** Resolves when the bytes are reserved. Null: they are reserved already. */
  readonly turn: Promise<void> | null;
  /** Releases the bytes. Call it once, and only after `turn` has resolved. */
  readonly release: () => void;
}

export class ReadPool {
  readonly #capacity: number;
  readonly #main: FairSemaphore;
  readonly #spares: readonly FairSemaphore[];
  /** The bytes that each prefix holds of the main pool. */
  readonly #held = new Map<string, number>();
  /** The depth of each dominant prefix. */
  readonly #dominant = new Map<string, number>();

  constructor(capacity: number, spareShareAt: (depth: number) => number = SPARES.small) {
    this.#capacity = capacity;
    this.#main = new FairSemaphore(capacity);
    this.#spares = Array.from(
      { length: PREFIX_DEPTH + 1 },
      (_, depth) => new FairSemaphore(capacity * spareShareAt(depth)),
    );
  }

  get hasWaiters(): boolean {
    return this.#main.hasWaiters || this.#spares.some(({ hasWaiters }) => hasWaiters);
  }

  /** @param topic identifies the tenant */
  reserve(topic: string, bytes: number): Reservation {
    const prefixes = prefixesOf(topic);
    const spare = this.#main.isFull ? this.#spareFor(prefixes, bytes) : undefined;
    if (spare !== undefined) return { turn: spare.reserve(topic, bytes), release: () => spare.release(bytes) };
    const turn = this.#main.reserve(topic, bytes);
    const count = (): void => this.#count(prefixes, bytes);
    if (turn === null) count();
    const release = (): void => {
      this.#count(prefixes, -bytes);
      this.#main.release(bytes);
    };
    return { turn: turn?.then(count) ?? null, release };
  }

  /** Like `reserve`, but never waits. @returns a function that releases the bytes. Null: there is no room */
  tryReserve(topic: string, bytes: number): (() => void) | null {
    const hasRoom = !this.#main.isFull || this.#spareFor(prefixesOf(topic), bytes)?.isFull === false;
    return hasRoom ? this.reserve(topic, bytes).release : null;
  }

  /**
   * Selects the spare pool for a caller. It finds the shortest dominant prefix that does not contain the caller's
   * topic, and returns the pool of that prefix's depth. The header of this file has an example.
   * @param own the prefixes of the caller's topic, the shortest first
   * @returns undefined if there is no such dominant prefix, or if `bytes` is too large for that pool
   */
  #spareFor(own: readonly string[], bytes: number): FairSemaphore | undefined {
    const depths = [...this.#dominant].filter(([prefix, depth]) => own[depth] !== prefix).map(([, depth]) => depth);
    const depth = Math.min(...depths);
    return bytes <= this.#capacity * largestShareAt(depth) ? this.#spares[depth] : undefined;
  }

  #count(prefixes: readonly string[], bytes: number): void {
    for (const [depth, prefix] of prefixes.entries()) {
      const held = (this.#held.get(prefix) ?? 0) + bytes;
      // Counts less than a byte as nothing, because sums of estimates have rounding errors.
      if (held < 1) this.#held.delete(prefix);
      else this.#held.set(prefix, held);
      if (held > this.#capacity / 2) this.#dominant.set(prefix, depth);
      else this.#dominant.delete(prefix);
    }
  }
}
