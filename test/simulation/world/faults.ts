/** Draws the faults of store calls from the seed: delays, refusals, unknown outcomes, outages and crashes. */

import type { Random } from '../random.ts';
import type { EventLoop } from './event-loop.ts';

/** The probability of each fault for one store call, and the store's latency. */
export interface FaultRates {
  /** The mean one-way latency between server and store. */
  readonly delayMs: number;
  /** The mean latency of a slow call. */
  readonly slowMs: number;
  readonly slow: number;
  readonly unavailable: number;
  readonly unknownBefore: number;
  readonly unknownAfter: number;
  /** The probability that a write times out and is applied later. */
  readonly unknownLater: number;
  readonly laterMs: number;
  readonly crashBefore: number;
  readonly crashAfter: number;
  /** The maximum number of crashes in one seed. */
  readonly crashes: number;
  /** The probability that an outage begins. All calls fail during an outage. */
  readonly outage: number;
  readonly outageMs: number;
}

export const NO_FAULTS: FaultRates = {
  delayMs: 1,
  slowMs: 0,
  slow: 0,
  unavailable: 0,
  unknownBefore: 0,
  unknownAfter: 0,
  unknownLater: 0,
  laterMs: 0,
  crashBefore: 0,
  crashAfter: 0,
  crashes: 0,
  outage: 0,
  outageMs: 0,
};

export type FaultKind =
  | 'slow'
  | 'unavailable'
  | 'unknown'
  | 'late'
  | 'crash'
  | 'pause'
  | 'jump'
  | 'outage'
  | 'disconnect';
export type FaultCounts = Record<FaultKind, number>;

type Fault =
  | 'none'
  | 'crash-before'
  | 'crash-after'
  | 'unavailable'
  | 'unknown-before'
  | 'unknown-after'
  | 'unknown-later';

/** Records a line for `--trace`. The argument is a function, so that untraced runs do not format lines. */
export type Trace = (line: () => string) => void;

const SLOWEST_MS = 6_000;

export class Faults {
  readonly #loop: EventLoop;
  readonly random: Random;
  rates: FaultRates;
  calls = 0;
  readonly counts: FaultCounts = {
    slow: 0,
    unavailable: 0,
    unknown: 0,
    late: 0,
    crash: 0,
    pause: 0,
    jump: 0,
    outage: 0,
    disconnect: 0,
  };
  #outageUntil = 0;
  /** The simulation time by which all commits that have arrived are answered. */
  inFlightUntil = 0;
  /** The number of timed-out writes that will still be applied. */
  late = 0;

  constructor(loop: EventLoop, random: Random, rates: FaultRates) {
    this.#loop = loop;
    this.random = random;
    this.rates = rates;
  }

  /**
   * Draws the fault of one store call.
   * @param isWrite only writes can have an unknown outcome
   * @param factor multiplies the probability of each fault
   */
  draw(isWrite: boolean, random = this.random, factor = 1): Fault {
    const { rates } = this;
    if (this.#loop.now < this.#outageUntil) return 'unavailable';
    if (rates.outage > 0 && random.chance(rates.outage)) {
      this.counts.outage++;
      this.#outageUntil = this.#loop.now + random.exponential(rates.outageMs);
    }
    let at = random.next() / factor;
    const falls = (probability: number): boolean => {
      at -= probability;
      return at < 0;
    };
    const mayCrash = this.counts.crash < rates.crashes;
    if (falls(rates.crashBefore)) return mayCrash ? 'crash-before' : 'none';
    if (falls(rates.crashAfter)) return mayCrash ? 'crash-after' : 'none';
    if (falls(rates.unavailable)) return 'unavailable';
    if (!isWrite) return 'none';
    if (falls(rates.unknownBefore)) return 'unknown-before';
    if (falls(rates.unknownAfter)) return 'unknown-after';
    if (falls(rates.unknownLater)) return 'unknown-later';
    return 'none';
  }

  /** Draws the one-way latency of a store call. */
  delay(random = this.random): number {
    if (this.rates.slow > 0 && random.chance(this.rates.slow)) {
      this.counts.slow++;
      // A real driver times out, so the latency has an upper bound.
      return Math.min(SLOWEST_MS, random.exponential(this.rates.slowMs));
    }
    return random.exponential(this.rates.delayMs);
  }
}
