import { Limiter } from './limiter.ts';

const LONGEST_SHORT_MS = 1_000;
const SHORTEST_MS = 100;

/**
 * Shares connections among waits for results. Each wait takes one, and a server has a limited number.
 *
 * - Half of the connections are for long waits. While they are free, every wait is a long one.
 * - A quarter is for new waits beyond those: they ask once without waiting. So a result that is there is found at once,
 *   whatever the other waits are waiting for.
 * - A quarter is for short waits, in turn. The longer the line, the shorter the turns.
 */
export class LongPollPool {
  readonly #longMs: number;
  readonly #longMost: number;
  readonly #long: Limiter;
  readonly #looks: Limiter;
  readonly #short: Limiter;
  readonly #shortMost: number;

  /**
   * @param most connections in all, at least 4
   * @param longMs how long a long wait may take
   */
  constructor(most: number, longMs: number) {
    this.#longMs = longMs;
    this.#longMost = most / 2;
    this.#shortMost = most / 4;
    this.#long = new Limiter(this.#longMost);
    this.#looks = new Limiter(this.#shortMost);
    this.#short = new Limiter(this.#shortMost);
  }

  /**
   * @param isFirst whether this wait has not asked before
   * @param wait called at its turn, with the milliseconds that it may take
   * @throws the signal's reason, if it is aborted before the turn comes
   */
  take<T>(signal: AbortSignal, isFirst: boolean, wait: (ms: number) => Promise<T>): Promise<T> {
    if (this.#long.running < this.#longMost) return this.#long.run(() => wait(this.#longMs), signal);
    if (isFirst) return this.#looks.run(() => wait(0), signal);
    return this.#short.run(() => wait(this.#shortMs()), signal);
  }

  /** Short enough that each wait in line has its turn within about a second, but not so short that the server is flooded. */
  #shortMs(): number {
    const turns = (this.#short.waiting + 1) / this.#shortMost;
    return Math.round(Math.max(SHORTEST_MS, LONGEST_SHORT_MS / Math.max(1, turns)));
  }
}
