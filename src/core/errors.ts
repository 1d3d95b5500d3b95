/**
 * All error codes, each with its title. Both are stable. The `detail` and the `issues` of an error vary from call to
 * call. `http/errors/status-codes.ts` maps each code to its HTTP status.
 */
export const ERROR_CODES = {
  'invalid-input': 'The input breaks a rule.',
  'topic-invalid': 'The topic name breaks a rule.',
  'payload-too-large': 'The payload is larger than allowed.',
  'body-too-large': 'The request body is larger than allowed.',
  'unsupported-media-type': 'The server reads only bodies of the type application/json.',
  'unsupported-encoding': 'The server cannot read this Content-Encoding.',
  'headers-too-large': 'The request line and headers are larger than allowed.',
  'request-timeout': 'The request did not arrive in time.',
  unauthenticated: 'This call needs a valid API key.',
  forbidden: 'The caller is not allowed to do this.',
  'rate-limited': 'The API key has sent more requests than its rate allows.',
  'not-found': 'There is nothing at this address.',
  'method-not-allowed': 'This address does not support this method.',
  'task-not-found': 'The task does not exist, or it was deleted after its retention.',
  'topic-not-found': 'The topic has no tasks: none was enqueued yet, or all were settled and deleted.',
  'schedule-not-found': 'The schedule does not exist.',
  'key-not-found': 'The API key does not exist.',
  'too-many-keys': 'The store holds as many API keys as it can.',
  'task-settled': 'The task is already settled.',
  'task-leased': 'A worker holds a lease on the task.',
  'task-not-leased': 'No worker holds a lease on the task.',
  'task-changed': 'The task no longer meets the precondition of the call (ifState, ifLeasedAt).',
  'idempotency-key-reused': 'The Idempotency-Key was used before, for a call with other payloads.',
  'sequence-reused': 'The producer has used this sequence number before, for another task or an earlier call.',
  'task-replaced': 'Another task has taken over the message id.',
  'lease-lost': 'The lease has ended: it ran out, or the task was settled or cancelled.',
  'lease-invalid': 'The server never gave out this lease id.',
  'run-limit': 'The attempt has reached its time-out (maxRunMs).',
  'result-too-large': 'The result is larger than allowed. The worker keeps its lease.',
  'settings-conflict': 'Another call changed the settings at the same time. Try again.',
  'topic-full': 'The quota of the topic is used up by waiting tasks (maxWaiting, maxWaitingBytes).',
  'topic-damaged': 'The stored rows of the topic contradict each other. Run `ebbmark audit`.',
  'store-full':
    'The store, or the memory for topics, is full. There is room again once old tasks are completed and deleted.',
  'store-unavailable': 'The store cannot be reached, or refuses to write. Nothing was written.',
  'outcome-unknown':
    'The store did not confirm the change in time. An enqueue is safe to retry while the topic remembers its message ids.',
  'shutting-down': 'This server is shutting down.',
  'not-owner': 'No server could take over this topic in time. Repeat the call.',
  unsupported: 'The store of this queue does not support this.',
  busy: 'The server is handling as much as it can. Try again in a moment.',
  internal: 'The server failed unexpectedly. Its log says why.',
} as const;

export type ErrorCode = keyof typeof ERROR_CODES;

/** One validation error in the input. */
export interface InputIssue {
  /** JSON pointer into the input. */
  readonly path: string;
  /** Names the invalid value, the broken rule, and a valid example. */
  readonly message: string;
}

/** The error of every refused call. Check its `code`. */
export class QueueError extends Error {
  override readonly name = 'QueueError';
  readonly code: ErrorCode;
  readonly detail: string;
  readonly issues: readonly InputIssue[];

  /** Makes `instanceof` also accept a `QueueError` from another loaded copy of this package. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return value instanceof Error && value.name === 'QueueError' && 'code' in value && 'issues' in value;
  }

  constructor(
    code: ErrorCode,
    detail: string = ERROR_CODES[code],
    issues: readonly InputIssue[] = [],
    cause?: unknown,
  ) {
    super(`${code}: ${detail}`, cause === undefined ? undefined : { cause });
    this.code = code;
    this.detail = detail;
    this.issues = issues;
  }
}

/** Makes a `catch` callback that returns null for an error with one of these codes, and rethrows any other. */
export const nullIf =
  (...codes: readonly ErrorCode[]) =>
  (error: unknown): null => {
    if (error instanceof QueueError && codes.includes(error.code)) return null;
    throw error;
  };

/** Shortens a value to 80 characters for a message. Never throws, even if the value has getters that do. */
export function show(value: unknown): string {
  const text = typeof value === 'bigint' ? `${value}n` : jsonOrText(value);
  return text.length > 80 ? `${text.slice(0, 77)}…` : text;
}

/**
 * Returns the message of an error, or the text of any other thrown value. Never throws, even for a proxy that throws on
 * access.
 */
export function textOfError(error: unknown): string {
  const message = isInstance(error, Error) ? messageOf(error) : error;
  return typeof message === 'string' ? message : jsonOrText(message);
}

/** Like `instanceof`, but returns false if a proxy throws. */
export function isInstance<T>(value: unknown, type: abstract new (...args: never[]) => T): value is T {
  try {
    return value instanceof type;
  } catch {
    return false;
  }
}

function messageOf(error: Error): unknown {
  try {
    return error.message;
  } catch {
    return 'an error whose message cannot be read';
  }
}

function jsonOrText(value: unknown): string {
  try {
    return JSON.stringify(value) ?? String(value);
  } catch {
    return 'a value without a text form';
  }
}

/** Makes an `invalid-input` error that names the invalid value, the broken rule, and a valid example. */
export function invalid(path: string, value: unknown, rule: string, example: string): QueueError {
  return refused(path, `${show(value)} is not ${rule}; for example: ${example}`);
}

/** Makes an `invalid-input` error with a message of its own. */
export function refused(path: string, message: string): QueueError {
  return new QueueError('invalid-input', `${path || 'input'}: ${message}`, [{ path, message }]);
}

/** The abort reason for a call whose answer nobody awaits. Such a call is not retried, and builds no answer (Q10). */
export const UNWANTED = new QueueError('request-timeout', 'The caller no longer waits for the answer');
