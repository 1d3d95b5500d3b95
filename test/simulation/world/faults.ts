/** Draws the faults of store calls from the seed: delays, refusals, unknown outcomes, outages and crashes. */

import type { Change } from '../../../src/storage/store.ts';
import type { TaskRow } from '../../../src/storage/tables.ts';
import type { Random } from '../random.ts';
import type { EventLoop } from './event-loop.ts';
import type { ServerProcess } from './server-process.ts';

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

/** How often each kind of fault has occurred. */
export type FaultCounts = Record<string, number>;

type Fault =
  'none' | 'crash-before' | 'crash-after' | 'unavailable' | 'unknown-before' | 'unknown-after' | 'unknown-later';

/** Records a line for `--trace`. The argument is a function, so that untraced runs do not format lines. */
export type Trace = (line: () => string) => void;

/** Describes a changed row for `--trace`. */
export function describeChange({ table, before, after }: Change): string {
  const row = (after ?? before)! as Partial<TaskRow> & { readonly key?: string };
  const what = [row.topic, row.tier, row.id ?? row.key ?? row.dueAt].filter((part) => part !== undefined).join('/');
  return `${table} ${what} ${before === null ? 'new ' : ''}${after === null ? 'deleted' : (row.status ?? '')}`.trim();
}

const SLOWEST_MS = 6_000;

export class Faults {
  readonly #loop: EventLoop;
  readonly random: Random;
  rates: FaultRates;
  calls = 0;
  readonly counts: FaultCounts = {};
  #outageUntil = 0;
  /** The simulation time at which the last slow, failing or crashing store call will end. */
  inFlightUntil = 0;
  /** The number of timed-out writes that will still be applied. */
  late = 0;

  constructor(loop: EventLoop, random: Random, rates: FaultRates) {
    this.#loop = loop;
    this.random = random;
    this.rates = rates;
  }

  count(kind: string): void {
    this.counts[kind] = (this.counts[kind] ?? 0) + 1;
  }

  /** Records that a store call will end in `ms`. The checks after the faults wait for it. */
  inFlightFor(ms: number): void {
    this.inFlightUntil = Math.max(this.inFlightUntil, this.#loop.now + ms);
  }

  /** Kills a process after `ms`, in the middle of a store call. */
  crash(process: ServerProcess, ms: number): void {
    this.count('crash');
    this.inFlightFor(ms);
    if (ms === 0) process.exit('kill');
    else this.#loop.after(ms, () => process.exit('kill'));
  }

  /**
   * Draws the fault of one store call.
   * @param isWrite only writes can have an unknown outcome
   * @param factor multiplies each probability except `outage`
   */
  draw(isWrite: boolean, random = this.random, factor = 1): Fault {
    const { rates } = this;
    if (this.#loop.now < this.#outageUntil) return 'unavailable';
    if (rates.outage > 0 && random.chance(rates.outage)) {
      this.count('outage');
      this.#outageUntil = this.#loop.now + random.exponential(rates.outageMs);
    }
    let at = random.next() / factor;
    const falls = (probability: number): boolean => {
      at -= probability;
      return at < 0;
    };
    const mayCrash = (this.counts.crash ?? 0) < rates.crashes;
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
      this.count('slow');
      // A real driver times out, so the latency has an upper bound.
      return Math.min(SLOWEST_MS, random.exponential(this.rates.slowMs));
    }
    return random.exponential(this.rates.delayMs);
  }
}
