import type { TaskInfo, TaskState } from '../api/queue.ts';
import type { AttemptError } from '../core/attempt-error.ts';
import { DELAY_MS } from '../core/bounds.ts';
import { type ErrorCode, isInstance, QueueError } from '../core/errors.ts';
import { integer } from '../core/numbers.ts';
import type { Duration } from '../core/units.ts';
import { NACK, type Nack } from './nack.ts';
import { delayMsOf } from './with-units.ts';

/** The client accepts no new work, because `startDraining()` or `drain()` was called. */
export class ClientDrainingError extends Error {
  override readonly name = 'ClientDrainingError';
  constructor() {
    super('The client is draining and accepts no new work; make a new client for it');
  }
}

/** The client, publisher or subscriber is closed. A `result()` that outlasts a drain's deadline also throws this. */
export class ClientClosedError extends Error {
  override readonly name = 'ClientClosedError';
  constructor() {
    super('The client is closed; running calls were cancelled');
  }
}

/** The drain gave up, because the queue had not confirmed all calls three seconds after the deadline of `drain()`. */
export class DrainTimeoutError extends Error {
  override readonly name = 'DrainTimeoutError';

  constructor(timeoutMs: number) {
    super(
      `The queue has not confirmed all calls of a drain of ${timeoutMs} ms; ` +
        'unconfirmed publishes may be lost, and unsettled tasks return when their leases expire',
    );
  }
}

/** The client got no answer, or an answer that does not come from an Ebbmark server, such as a proxy's 502. */
export class ConnectionError extends Error {
  override readonly name = 'ConnectionError';
  readonly url: string;
  /** Whether the request may have reached the server, and taken effect. */
  readonly mayHaveArrived: boolean;
  /** Whether the server closed an idle connection just when the call used it. A new connection may work. */
  readonly wasIdle: boolean;

  constructor(
    url: string,
    what: string,
    {
      mayHaveArrived = true,
      wasIdle = false,
      cause,
    }: { mayHaveArrived?: boolean; wasIdle?: boolean; cause?: unknown } = {},
  ) {
    super(`${url} ${what}`, { cause });
    this.url = url;
    this.mayHaveArrived = mayHaveArrived;
    this.wasIdle = wasIdle;
  }
}

/** The task was not settled within `timeoutMs`. It stays in the queue. */
export class ResultTimeoutError extends Error {
  override readonly name = 'ResultTimeoutError';
  constructor(topic: string, id: string, timeoutMs: number) {
    super(`Task ${id} of ${topic} was not settled within ${timeoutMs} ms; it goes on, and you can call result() again`);
  }
}

/** The task ended without a result: it is a dead letter, has expired, or was cancelled. */
export class TaskFailedError extends Error {
  override readonly name = 'TaskFailedError';
  readonly topic: string;
  readonly id: string;
  readonly state: TaskState;
  /** The reason for the failure or cancellation, as the worker or the cancelling caller gave it. */
  readonly reason: string | null;
  readonly attempt: number;
  /** The class, code, causes and stack of the error that made the task a dead letter. */
  readonly error: AttemptError | null;

  constructor({ topic, id, state, reason, attempt, attempts }: TaskInfo) {
    super(`Task ${id} of ${topic} is ${state}${reason === null ? '' : `: ${reason}`}`);
    this.topic = topic;
    this.id = id;
    this.state = state;
    this.reason = reason;
    this.attempt = attempt;
    this.error = state === 'dead' ? (attempts.at(-1)?.error ?? null) : null;
  }
}

/** A handler throws this if a retry would not help: the task becomes a dead letter at once. */
export class UnrecoverableError extends Error {
  override name: string = this.constructor === UnrecoverableError ? 'UnrecoverableError' : this.constructor.name;

  get [NACK](): Nack {
    return { dead: true };
  }
}

/**
 * A handler throws this to set the delay of the retry, in place of the topic's backoff. It counts as a failed attempt;
 * `task.snooze(ms)` does not.
 */
export class RetryAfterError extends Error {
  override name: string = this.constructor === RetryAfterError ? 'RetryAfterError' : this.constructor.name;
  readonly ms: number;

  /**
   * @param ms the delay before the retry: milliseconds, or a duration such as `'5m'`. At most 366 days. A
   *   negative number counts as 0
   */
  constructor(ms: number | Duration, message?: string) {
    const delayMs = delayMsOf(ms);
    super(message ?? `will be tried again in ${delayMs} ms`);
    this.ms = integer(delayMs, '/ms', 0, DELAY_MS.max);
  }

  get [NACK](): Nack {
    return { delayMs: this.ms };
  }
}

/** Prevents an unhandled rejection if the caller does not await the promise. */
export function handled<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => {});
  return promise;
}

const TRANSIENT: ReadonlySet<ErrorCode> = new Set([
  'busy',
  'not-owner',
  'outcome-unknown',
  'rate-limited',
  'request-timeout',
  'shutting-down',
  'store-unavailable',
]);

/** Whether the error is temporary, so that a retry of the same call can succeed. */
export const isTransient = (error: unknown): boolean =>
  isInstance(error, ConnectionError) || (isInstance(error, QueueError) && TRANSIENT.has(error.code));

/** Whether the queue has rejected the call, and would reject a retry too. */
export const isRefusal = (error: unknown): error is QueueError =>
  isInstance(error, QueueError) && error.code !== 'internal' && !TRANSIENT.has(error.code);

const BATCH_WIDE: ReadonlySet<ErrorCode> = new Set(['topic-full', 'store-full', 'unauthenticated', 'forbidden']);

/** Whether the error applies to every item of a batch, so that sending them one by one would not help. */
export const isBatchWide = (error: QueueError): boolean => BATCH_WIDE.has(error.code);

const ABOUT_CONTENT: ReadonlySet<ErrorCode> = new Set(['invalid-input', 'result-too-large', 'body-too-large']);

/** Whether a value was refused because it is invalid or too large. */
export const isAboutContent = (error: unknown): boolean =>
  isInstance(error, QueueError) && ABOUT_CONTENT.has(error.code);

/** Whether the worker has lost its lease. */
export const isLeaseLost = (code: string): boolean => code === 'lease-lost' || code === 'lease-invalid';

/** Converts the result of a rejected settlement into an error. */
export const refusalOf = ({ code, detail }: { readonly code: string; readonly detail: string }): QueueError =>
  new QueueError(code as ErrorCode, detail);

const FROM_PROXY = 'A proxy in front of ';

/** The error for a call that a proxy has refused. @param what the address, and the proxy's answer */
export const proxyRefusal = (code: ErrorCode, what: string): QueueError => new QueueError(code, FROM_PROXY + what);

export const isProxyRefusal = ({ detail }: Pick<QueueError, 'detail'>): boolean => detail.startsWith(FROM_PROXY);
