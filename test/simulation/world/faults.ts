/** What goes wrong between a server and its store, drawn from the seed. */

import type { Random } from '../random.ts';
import type { EventLoop } from './event-loop.ts';

/** How likely each fault is at a call of the store, and how slow the store is. */
export interface FaultRates {
  /** Mean time to the tables, and back, in milliseconds. */
  readonly delayMs: number;
  /** A call now and then takes so much longer. */
  readonly slowMs: number;
  readonly slow: number;
  readonly unavailable: number;
  readonly unknownBefore: number;
  readonly unknownAfter: number;
  /** Unknown, and applied only later. */
  readonly unknownLater: number;
  readonly laterMs: number;
  readonly crashBefore: number;
  readonly crashAfter: number;
  /** Crashes at the most. */
  readonly crashes: number;
  /** The store is away for a while: every call fails. */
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

/** Takes a line for people to read; it is made only where somebody reads. */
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
  #awayUntil = 0;
  /** When the last of the calls that were sent so far is answered, however slow it is. */
  inFlightUntil = 0;
  /** Writes sent whose sender has given up on them, and that will still be applied. */
  late = 0;

  constructor(loop: EventLoop, random: Random, rates: FaultRates) {
    this.#loop = loop;
    this.random = random;
    this.rates = rates;
  }

  /**
   * What goes wrong with a call.
   * @param isWrite only a write may come out unknown
   * @param factor how much more often something goes wrong with it than with others
   */
  draw(isWrite: boolean, random = this.random, factor = 1): Fault {
    const { rates } = this;
    if (this.#loop.now < this.#awayUntil) return 'unavailable';
    if (rates.outage > 0 && random.chance(rates.outage)) {
      this.counts.outage++;
      this.#awayUntil = this.#loop.now + random.exponential(rates.outageMs);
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

  /** How long a call takes to the store, or back. */
  delay(random = this.random): number {
    if (this.rates.slow > 0 && random.chance(this.rates.slow)) {
      this.counts.slow++;
      // The driver gives a request up in the end.
      return Math.min(SLOWEST_MS, random.exponential(this.rates.slowMs));
    }
    return random.exponential(this.rates.delayMs);
  }
}
