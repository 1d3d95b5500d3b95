import type { ClockLag } from '../history.ts';

/** Readings within this time share one entry. */
const PERIOD_MS = 100;

/**
 * Records the periods in which a clock lagged. A clock lags if it reads less than any clock has read before. For
 * example, if one server reads 1,000 and another then reads 990, the lag is 10 ms.
 *
 * Only a lag can make a later event get an earlier timestamp. So when a checker compares two calls, it tolerates only
 * the largest lag from the start of the first call to the end of the second (`clockErrorIn`).
 */
export class ClockLags {
  readonly periods: { -readonly [K in keyof ClockLag]: ClockLag[K] }[] = [];
  /** The largest lag so far. */
  mostMs = 0;
  #highest = 0;

  /** How far `time` is behind the highest reading so far. */
  lagOf(time: number): number {
    return Math.max(0, this.#highest - time);
  }

  /** Records a reading at the simulation time `at`, and returns the reading. */
  read(at: number, time: number): number {
    this.#highest = Math.max(this.#highest, time);
    const ms = this.lagOf(time);
    if (ms === 0) return time;
    this.mostMs = Math.max(this.mostMs, ms);
    const last = this.periods.at(-1);
    if (last === undefined || at > last.from + PERIOD_MS) this.periods.push({ from: at, to: at, ms });
    else [last.to, last.ms] = [at, Math.max(last.ms, ms)];
    return time;
  }
}
