import type { Input, Readable } from './ports.ts';

/** How a worker's work on an input has ended. */
export type InputOutcome =
  /** The input is fully committed, now or earlier. */
  | { readonly is: 'done' }
  /** The input has failed for good. */
  | { readonly is: 'dead' }
  /** Another worker has the input, or this one is stopping. Try again after `afterMs`. */
  | { readonly is: 'open'; readonly afterMs: number };

/** The source of a request to read an input: a delivery, or a call of `redrive` or `backfill`. */
export interface Requester {
  /** True if the queue may have redelivered the message to another worker. */
  readonly isGone: boolean;
  /** The metadata of the message, including its trace context. */
  readonly metadata: Readonly<Record<string, string>>;
  /** Called once for each input. */
  ended(outcome: InputOutcome): void;
}

/**
 * An input that a worker has taken.
 *
 *     opening ──▶ ready ──▶ reading ──▶ committing ──▶ ended
 *        │          ▲          │  ▲          │
 *        │          │          │  └──(more)──┤
 *        │          └─ pausing ◀──(failed)───┘
 *        └──(done, dead, or with a live worker)──▶ ended
 */
export interface ActiveInput {
  readonly key: string;
  readonly input: Input;
  /** The messages and calls that asked for the input, including redeliveries. */
  readonly requesters: Set<Requester>;
  /** A time, by the clock of the database, at which the queue still had a message with this input. */
  since: number;
  /** The state of the input, as the worker last saw it. */
  standing: Readable;
  /** The record limit of the next batch. It halves after `write` throws, to isolate the record at fault. */
  maxRecords: number;
  /** The time of the first failure since the last progress, on the monotonic clock. Null: no failure. */
  failingSince: number | null;
  failures: number;
}
