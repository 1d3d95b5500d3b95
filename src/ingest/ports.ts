/**
 * The ports of ingestion: a queue with messages, a reader, and a database (sink).
 *
 * A message only names *inputs*: an S3 object, a file, or the data in the message itself. The database knows how far
 * each input was read, its *position*. Records and position are committed in one transaction. So each record is stored
 * exactly once, even if a message comes several times.
 *
 * The clocks of queue, database and process may differ. Only a backfill compares two clocks (see `Listed.createdAt`).
 */
import { createHash } from 'node:crypto';
import type { JsonValue, TaskPayload } from '../api/queue.ts';
import { UnrecoverableError } from '../client/errors.ts';
import { textOfError } from '../core/errors.ts';

/** One delivery of a message. */
export interface Message {
  /** Identifies this delivery in calls to the queue. */
  readonly receipt: string;
  /** The id of the message, the same in every delivery. */
  readonly id: string;
  /** A JSON value or bytes. Queues that only know text, such as SQS, give a string. */
  readonly payload: TaskPayload;
  /** The number of this delivery. The first is 1. */
  readonly attempt: number;
  /** Strings that came with the payload, including the trace context. */
  readonly metadata: Readonly<Record<string, string>>;
  /** Describes a flaw, such as a missing id attribute. The pipeline logs it, and still processes the message. */
  readonly warning?: string;
}

/**
 * A queue that delivers each message at least once. A received message is hidden from other workers until its deadline.
 * After that, the queue delivers it again. An implementation splits and combines calls as its service needs, and
 * repeats calls after short failures. A call rejects if the queue cannot be reached. Then the pipeline tries again
 * later.
 */
export interface QueuePort {
  /**
   * Waits up to 20 s for messages.
   *
   * @param max the maximum number of messages, from 1 to 1,000. The call may return fewer
   * @param deadlineMs how long the messages stay hidden
   * @param signal aborted when the pipeline needs no more messages. The call should then return soon, with the messages
   * it has
   */
  receive(max: number, deadlineMs: number, signal: AbortSignal): Promise<readonly Message[]>;
  /**
   * Sets new deadlines. They can be earlier or later than before.
   * @returns the receipts that the queue refused. Another worker may have these messages now
   */
  modifyDeadlines(receipts: readonly string[], deadlineMs: number): Promise<readonly string[]>;
  /**
   * Deletes finished messages from the queue.
   * @returns the receipts that the queue refused. These messages will come again
   */
  acknowledge(receipts: readonly string[]): Promise<readonly string[]>;
  /**
   * Returns messages to the queue, for redelivery after `afterMs` at the earliest. If the queue supports it, this does
   * not count as a failed attempt.
   */
  release(receipts: readonly string[], afterMs: number): Promise<void>;
  /** Closes the connections that the port has opened. Called once, as the last call. */
  close?(): Promise<void>;
}

/** A source of records, such as a file. It is read once and in order. */
export interface Input {
  /**
   * Identifies the input: `['s3', bucket, key, versionId]`. Two versions of an object are two inputs. The length does
   * not matter, because the database stores only a hash (see `keyOf`).
   */
  readonly identity: readonly string[];
  /** A name for people, such as an address or a path. */
  readonly name: string;
  /** The data that the reader needs to open the input. It is stored, so it must stay valid for a later redrive. */
  readonly source: JsonValue;
}

/** The key of an input in the database: SHA-256 of its identity, in base64url. */
export const keyOf = ({ identity }: Pick<Input, 'identity'>): string =>
  createHash('sha256').update(JSON.stringify(identity)).digest('base64url');

/**
 * The inputs of a message. The pipeline acknowledges the message when all of them are done or dead. It acknowledges a
 * message without inputs at once.
 */
export interface Contents {
  readonly inputs: readonly Input[];
  /** Set if the message, or a part of it, is valid but has nothing to read. Gives the reason, such as a test event. */
  readonly discarded?: string;
  /**
   * Why the message, or a part of it, is invalid. The pipeline still reads its other inputs. It never acknowledges the
   * message, so the queue moves it to its dead letters.
   */
  readonly malformed?: string;
}

/**
 * Finds the inputs of a message. It runs for each delivery, so it should be fast. If it throws, the message counts as
 * malformed.
 */
export type Preprocessor = (message: Message) => Contents | Promise<Contents>;

/**
 * Thrown by a reader for an input that is gone. The pipeline acknowledges its message. If a later message names the
 * input again, the pipeline reads it. A partly stored input becomes dead instead, because a skip would hide the gap.
 */
export class SkippedError extends UnrecoverableError {}

/** A record, and the position after it. */
export interface Step<R> {
  readonly record: R;
  /**
   * The position from which the reader can continue after this record, such as an offset. It is opaque to the pipeline,
   * and must differ for each record. Rereading an input must give the same records and positions.
   */
  readonly next: string;
  /** The approximate size of the record in memory, if known. It limits the size of batches. */
  readonly bytes?: number;
  /** The record's original bytes, which are stored if the record is rejected. Default: the JSON of the record. */
  readonly data?: Uint8Array;
}

/** A record that cannot be read, and the position after it. The option `badRecords` decides what happens to it. */
export interface BadStep {
  /** Where the record is, and what is wrong with it. */
  readonly error: string;
  /** The bytes of the record. */
  readonly data: Uint8Array;
  readonly next: string;
}

/** What a reader yields. An empty array only shows that the reader has not stalled. */
export type Chunk<R> = Step<R> | BadStep | readonly (Step<R> | BadStep)[];

/** An input that `Reader.list` has found, or that a redrive has found in the database. */
export interface Listed extends Input {
  /**
   * When the input was created, in milliseconds since 1970. An input without a row may be new, or ingested and pruned.
   * So a backfill ingests it only if it was created after all pruned inputs had finished (see `SinkPort.commit`).
   */
  readonly createdAt?: number;
}

export interface Reader<R, Q = never> {
  /**
   * Reads an input, beginning at a position. `null` is the start. The input is done when the iteration ends. For speed,
   * yield arrays of `Step`, such as one array for each 64 KiB. The pipeline asks for the next array only when it has
   * room, so memory stays bounded.
   *
   * An UnrecoverableError marks the input as dead at its last position. After any other error, the pipeline retries for
   * `retryMs`, from the last committed position. If a reader yields nothing for twice the commit time-out, the worker
   * releases the input.
   *
   * @param signal aborted when the pipeline needs no more records
   */
  read(input: Input, from: string | null, signal: AbortSignal): AsyncIterable<Chunk<R>>;
  /**
   * Adds the current version, such as an ETag, to an input's identity if its message has no version. It runs for each
   * delivery. After a SkippedError, the pipeline acknowledges the message. After any other error, the queue redelivers
   * the message until it becomes a dead letter.
   */
  identify?(input: Input, signal: AbortSignal): Promise<Input>;
  /** Lists the inputs for `backfill`, which uses no messages. For example, the objects of `{ bucket, prefix }`. */
  list?(request: Q, signal: AbortSignal): AsyncIterable<Listed | readonly Listed[]>;
}

/**
 * - `reading`: the input is partly committed, and a worker reads the rest.
 * - `waiting`: the input is unfinished, and has no owner. The next worker that gets its message continues.
 * - `done`: the input is fully committed.
 * - `dead`: the input has failed for good. Only a redrive continues it.
 */
export const INPUT_STATES = ['reading', 'waiting', 'done', 'dead'] as const;
export type InputState = (typeof INPUT_STATES)[number];

/** The identity of a worker. A worker is one run of a pipeline in one process. */
export interface Owner {
  /** The name of the pipeline. Each pipeline has its own inputs. */
  readonly pipeline: string;
  /** A random id that is new at each start. So a restarted pipeline does not own its former inputs. */
  readonly token: string;
  /** The time limit of a commit. After twice this time without a heartbeat, other workers may take over the inputs. */
  readonly commitTimeoutMs: number;
}

/** An input that the worker may read, as the worker last saw it. */
export type Readable =
  /** The database does not know the input. The first worker to commit owns it. */
  | { readonly is: 'new' }
  /**
   * The worker owns the input, and continues at `position`. `failingMs` is the time since the first failure at that
   * position. It includes the time during which no worker owned the input (see `Move.failingMs`). `wasDead` is set if
   * the input was dead at that position, and has been revived.
   */
  | { readonly is: 'mine'; readonly position: string | null; readonly failingMs?: number; readonly wasDead?: true };

/** The state of an input, as one worker sees it. */
export type Standing =
  | Readable
  /** Another worker owns the input. It becomes free in `staleInMs`, unless that worker sends a heartbeat. */
  | { readonly is: 'taken'; readonly staleInMs: number }
  | { readonly is: 'done' }
  | { readonly is: 'dead' };

/** The result of `SinkPort.open`. */
export interface Opened {
  /** The time of the database, in milliseconds since 1970, like `Listed.createdAt`. */
  readonly at: number;
  /** The state of each input, by key. */
  readonly standings: ReadonlyMap<string, Standing>;
}

/** The change of one input in a commit. */
export interface Move {
  readonly key: string;
  readonly input: Input;
  readonly from: Readable;
  /**
   * A time, on the database's clock, at which the input's message was still in the queue. The sink needs it to tell a
   * new input from a finished one whose row was pruned, because neither has a row. The input counts as new only if this
   * time is well after the last pruned input finished (see `SinkPort.commit`).
   */
  readonly since: number;
  /** The position after the last record of the commit. */
  readonly to: string | null;
  readonly state: InputState;
  /** Why the input is dead. Null unless `state` is `dead`. */
  readonly error: string | null;
  /**
   * How long the input has been failing at this position. A worker sets this when it releases the input, so that all
   * workers count `retryMs` from the first failure. If absent, the stored time is cleared.
   */
  readonly failingMs?: number | undefined;
  /** The number of records in the commit, without rejects. */
  readonly records: number;
  /** The bad records that the commit stores in `ebbmark_rejects`. */
  readonly rejects: readonly BadStep[];
}

/** An input in the database. */
export interface InputInfo {
  readonly id: string;
  readonly name: string;
  readonly state: InputState;
  readonly position: string | null;
  /** The number of committed records. */
  readonly records: number;
  readonly error: string | null;
  /** Milliseconds since 1970, by the clock of the database. */
  readonly openedAt: number;
  readonly updatedAt: number;
  /** The input itself, kept for a redrive. Null once the input is done. */
  readonly input: Input | null;
}

/** Writes records in the open transaction. `passed` has the keys of the inputs whose records may be written. */
export type WriteMoves<T> = (transaction: T, passed: ReadonlySet<string>) => unknown;

/**
 * The user's database. It has a row for each input, next to the user's own tables.
 *
 * A call rejects with a WriteError if `write` threw. Any other error means that the database failed. Then a commit may
 * or may not be stored, so the pipeline looks up its inputs before it continues.
 */
export interface SinkPort<T> {
  /** Creates missing tables, and registers the pipeline. */
  prepare(pipeline: string): Promise<void>;
  /**
   * Returns the state of inputs. The caller takes over each unfinished input that has no owner, or a stale one. For
   * inputs that the caller already owns, the call is a heartbeat.
   *
   * If an input finished more than two commit time-outs ago, the call resets its finish time to now. Example: an object
   * is ingested on Monday, and uploaded again unchanged on Friday. Its `Listed.createdAt` is now Friday. If its row
   * were pruned with Monday's finish time, a backfill would take the object for new, and store it twice.
   *
   * @param revive also takes over dead inputs
   */
  open(owner: Owner, keys: readonly string[], revive: boolean): Promise<Opened>;
  /**
   * Advances the positions of inputs and writes their records, in one transaction.
   *
   * The guard, an optimistic concurrency check, comes first. It decides which moves pass:
   *
   * - A known input passes if the worker still owns it, and its position is unchanged.
   * - A new input passes if it still has no row, and cannot be a finished input whose row was pruned. To rule that out,
   *   `Move.since` must be more than two commit time-outs after the latest finish time of a pruned input.
   *
   * Then the sink stores the rejects of the moves that passed, and calls `write` if any has passed. The transaction
   * that `write` gets must refuse all calls after `write` has ended.
   *
   * @returns the keys that passed. All of them are committed
   */
  commit(owner: Owner, moves: readonly Move[], write: WriteMoves<T>): Promise<ReadonlySet<string>>;
  /**
   * Deletes the rows of inputs that finished more than `keepMs` ago. It also deletes the oldest rows beyond
   * `keepInputs`, if they are older than `leastMs`.
   *
   * @param limit the maximum number of rows to delete
   * @returns how many were deleted
   */
  prune(pipeline: string, keep: Keep, limit: number): Promise<number>;
  /** Lists inputs in the order of their keys, beginning after the key `after`. */
  list(pipeline: string, request: ListInputs): Promise<readonly InputInfo[]>;
  /**
   * Lists up to 1,000 partly stored inputs with one of these names. An input is partly stored if some records are
   * committed, and others are unread or rejected. Dead inputs always count, because a redrive may store their records.
   */
  partlyStored(pipeline: string, names: readonly string[]): Promise<readonly InputInfo[]>;
}

/** The retention of finished inputs; see `SinkPort.prune`. */
export interface Keep {
  readonly keepMs: number;
  readonly keepInputs: number;
  readonly leastMs: number;
}

export interface ListInputs {
  /** Lists only inputs in this state. Default: all. */
  readonly state?: InputState | undefined;
  readonly after?: string | undefined;
  readonly limit: number;
}

/** The user's `write` threw or took too long, and the transaction was rolled back. */
export class WriteError extends Error {
  override readonly name = 'WriteError';
  /** True if the database has refused a value, so that a retry would fail too. */
  readonly isBadData: boolean;

  constructor(cause: unknown, isBadData = false) {
    super(`write failed: ${textOfError(cause)}`, { cause });
    this.isBadData = isBadData;
  }
}
