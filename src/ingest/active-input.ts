import type { BatchReader } from './batch-reader.ts';
import type { Input, Message, Readable } from './ports.ts';

/** How a worker's work on an input has ended. */
export type InputOutcome =
  /** The input is fully committed, now or earlier, or it was skipped as missing. */
  | { readonly is: 'done' }
  /** The input has failed for good. */
  | { readonly is: 'dead' }
  /**
   * The input is unfinished, and its message should come again after `afterMs`. For example, another worker owns the
   * input, or this worker is stopping, or has too many failing inputs.
   */
  | { readonly is: 'open'; readonly afterMs: number };

/** The source of a request to read an input: a delivery, or a call of `redrive` or `backfill`. */
export interface Requester {
  /** True if the queue may have redelivered the message to another worker. */
  readonly isGone: boolean;
  /** The message that names the input. Null for `redrive` and `backfill`, whose inputs no queue can redeliver. */
  readonly message: Message | null;
  /** The size of the message's payload or, without a message, of the input's `source`. */
  readonly bytes: number;
  /** The metadata of the message, including its trace context. */
  readonly metadata: Readonly<Record<string, string>>;
  /** Reports the outcome of an input. The worker calls this once for each requested input. */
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
export interface ActiveInput<R = unknown> {
  readonly key: string;
  readonly input: Input;
  /** The messages and calls that asked for the input, including redeliveries. */
  readonly requesters: Set<Requester>;
  /**
   * A database timestamp at which the input's message was still in the queue. The sink uses it to tell a new input from
   * a finished input whose row was pruned. See `Move.since`.
   */
  since: number;
  /** The state of the input, as the worker last saw it. */
  standing: Readable;
  /** The open reader. It stays open until its last batch is committed. */
  reader: BatchReader<R> | null;
  /** The record limit of the next batch. It halves after a failed commit, to isolate the record at fault. */
  maxRecords: number;
  /** Whether a redrive has asked for the input. */
  readonly isRedriven: boolean;
  /**
   * The kind of error for which the worker last rejected a record (`faultOf` in verdicts.ts). An outage may have caused
   * that error. So `noteProgress` waits for a successful `write` before it moves the kind to `recordFaults`. A foreign
   * key violation needs no such `write`.
   */
  suspectedFault: string | null;
  /**
   * The kinds of error that are known to come from bad records, not from an outage. The worker rejects a record with
   * such an error without a retry. `noteProgress` adds a kind once `write` succeeds again after the rejection. For a
   * foreign key violation, it does not wait for that success.
   */
  readonly recordFaults: string[];
  /** The time of the first failure since the last progress, on the monotonic clock. Null: no failure. */
  failingSince: number | null;
  failures: number;
}

export const positionOf = ({ standing }: ActiveInput): string | null =>
  standing.is === 'mine' ? standing.position : null;

export function closeReader(work: ActiveInput): void {
  void work.reader?.close();
  work.reader = null;
}
