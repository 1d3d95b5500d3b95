import type { Duration } from '../core/units.ts';
import type { NameOf, ParsedPayloadOf, ResultOf, Selected, Untyped } from './topic-types.ts';

/** A worker's changes to a task that it fails or releases. */
export interface TaskChange {
  /** The payload of the next attempt: any JSON value, or bytes. */
  readonly payload?: unknown;
  readonly priority?: number | undefined;
}

/** A task that a worker has leased. The client extends the lease until the task is settled. */
export interface Task<P = unknown, N extends string = string, R = unknown> {
  readonly topic: N;
  readonly id: string;
  /** The publisher's own id for the task. Null: none. */
  readonly messageId: string | null;
  readonly payload: P;
  readonly metadata: Readonly<Record<string, string>>;
  readonly priority: number;
  /** 1 for the first attempt. */
  readonly attempt: number;
  readonly maxAttempts: number;
  /** Whether a failure of this attempt makes the task a dead letter. */
  readonly isLastAttempt: boolean;
  /** The position that an earlier attempt saved with `saveProgress`, or null. */
  readonly progress: Untyped;
  /** When the task was enqueued, in milliseconds since 1970, on the clock of the queue. */
  readonly enqueuedAt: number;
  /**
   * Aborted within a second after the attempt has ended: by a time-out, a cancel, a purge, an operator, a lost lease or
   * a drain. The reason is an `AttemptEndedError`, whose `code` says which, or a `ClientClosedError` after `close()`.
   * Pass the signal to `fetch` and other long calls.
   */
  readonly signal: AbortSignal;
  /**
   * Completes the task. A handler need not call this: it can return the result.
   *
   * @param result any JSON value, or bytes. The publisher gets it from `result()`.
   * @throws QueueError `lease-lost`: another worker may have the task. `result-too-large`, `invalid-input`: the result
   *   was refused, but the worker keeps its lease, and can try again. `task-settled`: this worker has already settled
   *   the task.
   */
  success(result?: R): Promise<void>;
  /**
   * Fails this attempt. The queue tries the task again after the topic's backoff. If no attempts are left, the task
   * becomes a dead letter. A handler need not call this: it can throw the reason. Once a drain has aborted the signal,
   * `fail` releases the task instead, so the attempt does not count.
   *
   * If the queue refuses a `fail`, `release` or `snooze`, and the handler then just returns, the attempt fails with
   * that refusal.
   *
   * @param reason an error or a text. The queue keeps its message, class, code, causes and stack. An
   *   `UnrecoverableError` makes the task a dead letter at once, and a `RetryAfterError` chooses when it is tried
   *   again.
   * @param change a new payload or priority for the next attempt
   * @throws QueueError `lease-lost`, `task-settled`
   */
  fail(reason: unknown, change?: TaskChange): Promise<void>;
  /**
   * Returns the task to the queue at once. The attempt does not count.
   *
   * @param change a new payload or priority
   * @throws QueueError `lease-lost`, `task-settled`
   */
  release(change?: TaskChange): Promise<void>;
  /**
   * Returns the task to the queue for a while. The attempt does not count: `if (!isReady) return task.snooze(60_000)`.
   *
   * @param ms the delay, in milliseconds or such as `'5m'`; at most 366 days. A negative number counts as 0.
   * @throws QueueError `lease-lost`, `task-settled`, `invalid-input`
   */
  snooze(ms: number | Duration, change?: TaskChange): Promise<void>;
  /**
   * Saves progress. If this attempt fails, the next one finds it in `progress`. Await each call before the next,
   * because concurrent calls can arrive in any order.
   *
   * @param position any JSON value, or bytes. At most 64 KiB
   * @throws QueueError `lease-lost`, `payload-too-large`, `invalid-input`
   */
  saveProgress(position: unknown): Promise<void>;
}

/** The type of the tasks of some topics: a union, discriminated by `topic`. */
export type TaskOf<T, N, Name = Selected<T, N>> = Name extends string
  ? Task<ParsedPayloadOf<T, Name>, NameOf<Name>, ResultOf<T, Name>>
  : never;

/** The result that a handler gives for a task. */
export type TaskResult<K> = K extends { success(result?: infer R): Promise<void> } ? R : never;

// biome-ignore lint/suspicious/noConfusingVoidType: a handler may return nothing, or settle its task itself
type Optional<T> = T | void;
type Returned<T> = Optional<T> | Promise<Optional<T>>;

/**
 * Works on one task. When it returns, the task is complete, and the returned JSON value is its result. When it throws
 * or returns an Error, the task has failed, and is tried again later (see `Task.fail`). Once the task's signal is
 * aborted, neither counts.
 */
export type Handler<K extends Task> = (task: K) => Returned<TaskResult<K> | Error>;

/**
 * Works on several tasks. The handler reports their outcomes in one of three ways:
 * - It returns nothing: all tasks are complete.
 * - It throws, or returns one Error: all tasks have failed.
 * - It returns an array with an outcome for each task, in the same order. An `Error` fails that task, and any other
 *   value is its result. Promises in the array are awaited.
 *
 * A task that the handler has settled itself keeps that outcome. A rejected entry of `Promise.allSettled` fails its
 * task. To store a result of that shape, call `task.success`.
 *
 * If the handler throws only because the attempt of one task has ended, the other tasks are released, not failed.
 *
 * If it returns any other value, or an array of the wrong length, the tasks become dead letters. A retry would repeat
 * finished work.
 */
export type BatchHandler<K extends Task> = (
  tasks: readonly K[],
) => Returned<readonly Returned<TaskResult<K> | Error>[] | Error>;
