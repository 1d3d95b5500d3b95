/** A window is a fixed interval of a `soak` run. Each window counts round trips, and errors by kind. */
import { type ErrorCode, QueueError } from '../../src/core/errors.ts';
import { type Percentiles, Times } from './rounds.ts';

/** The kinds of errors that publishers get. */
const CALL_ERRORS = ['connection_lost', 'unavailable', 'broker_busy', 'timeouts', 'other'] as const;
type CallError = (typeof CALL_ERRORS)[number];
/** All error columns. Errors of workers are grouped by the call (lease or settle), not by their cause. */
export const ERRORS = [...CALL_ERRORS, 'pull_errors', 'completion_errors'] as const;
export type CountedError = (typeof ERRORS)[number];

/** The CSV header. */
export const WINDOW_COLUMNS = ['time', 'second', 'rate', 'p50', 'p99', 'errors', ...ERRORS].join(',');

const KINDS: Readonly<Partial<Record<ErrorCode, CallError>>> = {
  'store-unavailable': 'unavailable',
  'shutting-down': 'unavailable',
  'not-owner': 'unavailable',
  'outcome-unknown': 'unavailable',
  busy: 'broker_busy',
  'request-timeout': 'timeouts',
};

/** Classifies an error of the client. It compares names, because `instanceof` fails for the classes in dist/. */
export function kindOfError(error: unknown): CallError {
  if (!(error instanceof Error)) return 'other';
  if (error.name === QueueError.name) return KINDS[(error as QueueError).code] ?? 'other';
  if (error.name === 'ResultTimeoutError') return 'timeouts';
  if (error.name !== 'ConnectionError') return 'other';
  return / no answer within \d+ ms$/.test(error.message) ? 'timeouts' : 'connection_lost';
}

export class Tally {
  readonly #times = new Times();
  readonly #errors = new Map<CountedError, number>();

  roundTrip(ms: number): void {
    this.#times.add(ms);
  }

  error(kind: CountedError): void {
    this.#errors.set(kind, this.errors(kind) + 1);
  }

  get roundTrips(): number {
    return this.#times.count;
  }

  percentiles(): Percentiles {
    return this.#times.percentiles();
  }

  errors(kind: CountedError): number {
    return this.#errors.get(kind) ?? 0;
  }

  /** The number of errors that publishers got. */
  get callErrors(): number {
    return CALL_ERRORS.reduce((sum, kind) => sum + this.errors(kind), 0);
  }
}

/** Counts each round trip and error in the current window. Events outside all windows are ignored. */
export class Windows {
  readonly count: number;
  readonly #windowMs: number;
  readonly #now: () => number;
  /** Only open windows keep a tally, because a histogram is large and a run may last for days. */
  readonly #tallies = new Map<number, Tally>();
  /** The sum of all windows. */
  readonly total = new Tally();
  readonly #counted = new WeakSet<object>();
  #start = Number.POSITIVE_INFINITY;
  #startedAt = 0;

  /** @param now a monotonic clock, in milliseconds */
  constructor(count: number, windowMs: number, now: () => number = () => performance.now()) {
    this.count = count;
    this.#windowMs = windowMs;
    this.#now = now;
  }

  /** Starts the first window. `at` is the wall-clock time, in milliseconds since 1970. */
  begin(at: number): void {
    this.#start = this.#now();
    this.#startedAt = at;
  }

  /** Returns the time until a window ends. */
  leftMs(index: number): number {
    return this.#start + (index + 1) * this.#windowMs - this.#now();
  }

  roundTrip(ms: number): void {
    for (const tally of this.#current()) tally.roundTrip(ms);
  }

  /** Counts each error object once. One failed call can reject several promises with the same error. */
  error(error: unknown, kind: CountedError = kindOfError(error)): void {
    if (typeof error === 'object' && error !== null) {
      if (this.#counted.has(error)) return;
      this.#counted.add(error);
    }
    for (const tally of this.#current()) tally.error(kind);
  }

  /** Closes a window, and returns its CSV line. Percentiles are empty if the window had no round trips. */
  close(index: number): string {
    const tally = this.#tallies.get(index) ?? new Tally();
    this.#tallies.delete(index);
    const { p50, p99 } = tally.percentiles();
    const times = tally.roundTrips === 0 ? ['', ''] : [p50, p99];
    const startMs = index * this.#windowMs;
    return [
      new Date(this.#startedAt + startMs).toISOString(),
      startMs / 1_000,
      (tally.roundTrips * 1_000) / this.#windowMs,
      ...times,
      tally.callErrors,
      ...ERRORS.map((kind) => tally.errors(kind)),
    ].join(',');
  }

  #current(): readonly Tally[] {
    const index = Math.floor((this.#now() - this.#start) / this.#windowMs);
    if (index < 0 || index >= this.count) return [];
    const tally = this.#tallies.get(index) ?? new Tally();
    this.#tallies.set(index, tally);
    return [tally, this.total];
  }
}
