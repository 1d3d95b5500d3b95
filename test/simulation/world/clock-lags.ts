import type { ClockLag } from '../history.ts';

/** Readings within this time share one entry. */
const PERIOD_MS = 100;

/**
 * Records the lag of clocks: how far a reading is behind the highest earlier reading of any clock. Only a lag can make
 * an event seem early. So `clockErrorIn` tolerates only the lag that was recorded during the calls in question.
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
