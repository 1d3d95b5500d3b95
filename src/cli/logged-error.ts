import { PeerUnreachableError } from '../cluster/peer-client.ts';
import { ERROR_CODES, QueueError } from '../core/errors.ts';
import { StoreDamagedError, StoreInUseError, StoreOutdatedError, StoreUnavailableError } from '../storage/store.ts';

/** An error, as the log shows it. */
export interface LoggedError {
  readonly type: string;
  readonly code?: string | number;
  readonly message: string;
  /** The places in the code, without the message. */
  readonly stack?: string;
  readonly cause?: LoggedError;
}

const WITHHELD = 'message withheld: it may quote a payload or a secret';
/** Errors of Cassandra's driver. Their messages have only addresses and answers of nodes. */
const DRIVERS = new Set(['ResponseError', 'NoHostAvailableError', 'OperationTimedOutError', 'AuthenticationError']);
const CAUSES = 5;
/** Errors whose messages contain only addresses, paths, and answers of a store. */
const TELLING = [StoreUnavailableError, StoreDamagedError, StoreInUseError, StoreOutdatedError, PeerUnreachableError];

/**
 * Reduces an error to its type, its code and the places in the code. It keeps the message only of errors that are known
 * to quote no input. V8 and libraries put input into messages (`"…" is not valid JSON`) and into properties (`input` of
 * an invalid URL).
 */
export function loggedError(error: unknown, depth = 0): LoggedError {
  if (!(error instanceof Error)) return { type: typeof error, message: WITHHELD };
  const { code } = error as { readonly code?: unknown };
  const isCode = typeof code === 'number' || (typeof code === 'string' && /^\w[\w.-]{0,63}$/.test(code));
  const stack = framesOf(error);
  return {
    type: error.constructor.name,
    ...(isCode ? { code } : {}),
    message: textOf(error),
    ...(stack === '' ? {} : { stack }),
    ...(error.cause === undefined || depth === CAUSES ? {} : { cause: loggedError(error.cause, depth + 1) }),
  };
}

function textOf(error: Error): string {
  // The detail quotes values.
  if (error instanceof QueueError) return ERROR_CODES[error.code];
  const { code, syscall } = error as NodeJS.ErrnoException;
  const isOfSystem = typeof syscall === 'string' || (typeof code === 'string' && code.startsWith('SQLITE_'));
  return isOfSystem || TELLING.some((type) => error instanceof type) || DRIVERS.has(error.constructor.name)
    ? error.message
    : WITHHELD;
}

/** The lines of a stack that name places. The message stands before them, and its own lines could look the same. */
function framesOf({ stack = '', message }: Error): string {
  const at = stack.indexOf(message);
  // The message was changed later, so it cannot be told from the places.
  if (at === -1) return '';
  const lines = stack.slice(at + message.length).split('\n');
  return lines.filter((line) => /^\s+at /.test(line)).join('\n');
}
