import { PeerUnreachableError } from '../../cluster/peer-client.ts';
import { ERROR_CODES, QueueError } from '../../core/errors.ts';
import { StoreSealedError } from '../../open.ts';
import { StoreDamagedError, StoreInUseError, StoreMissingError, StoreUnavailableError } from '../../storage/store.ts';

/** An error, as the log shows it. */
export interface SerializedError {
  readonly type: string;
  readonly code?: string | number;
  readonly message: string;
  /** The stack frames, without the message. */
  readonly stack?: string;
  readonly cause?: SerializedError;
}

const WITHHELD = 'message withheld: it may quote a payload or a secret';
/**
 * Error classes of the Cassandra driver. Their messages are safe to log: they contain only addresses and responses of
 * nodes.
 */
const DRIVERS = new Set(['ResponseError', 'NoHostAvailableError', 'OperationTimedOutError', 'AuthenticationError']);
const CAUSES = 5;
/**
 * Our own error classes whose messages are safe to log: they contain only addresses, paths, and responses of a store.
 */
const SAFE_ERRORS = [
  StoreUnavailableError,
  StoreDamagedError,
  StoreInUseError,
  StoreMissingError,
  StoreSealedError,
  PeerUnreachableError,
];

/**
 * Serializes an error for the log: its type, code and stack frames. It keeps the message only if that is known to be
 * safe. V8 and libraries quote input in messages (`"…" is not valid JSON`) and in properties.
 */
export function serializeError(error: unknown, depth = 0): SerializedError {
  if (!(error instanceof Error)) return { type: typeof error, message: WITHHELD };
  const { code } = error as { readonly code?: unknown };
  const isCode = typeof code === 'number' || (typeof code === 'string' && /^\w[\w.-]{0,63}$/.test(code));
  const stack = framesOf(error);
  return {
    type: error.constructor.name,
    ...(isCode ? { code } : {}),
    message: textOf(error),
    ...(stack === '' ? {} : { stack }),
    ...(error.cause === undefined || depth === CAUSES ? {} : { cause: serializeError(error.cause, depth + 1) }),
  };
}

function textOf(error: Error): string {
  // Logs the code's generic description, because the error's own message quotes input.
  if (error instanceof QueueError) return ERROR_CODES[error.code];
  const { code, syscall } = error as NodeJS.ErrnoException;
  const isOfSystem = typeof syscall === 'string' || (typeof code === 'string' && code.startsWith('SQLITE_'));
  return isOfSystem || SAFE_ERRORS.some((type) => error instanceof type) || DRIVERS.has(error.constructor.name)
    ? error.message
    : WITHHELD;
}

/** Extracts the stack frames. It skips the message first, because its lines could look like frames. */
function framesOf({ stack = '', message }: Error): string {
  const at = stack.indexOf(message);
  // Omits the stack if the message has changed since its capture. The stack would leak the old message.
  if (at === -1) return '';
  const lines = stack.slice(at + message.length).split('\n');
  return lines.filter((line) => /^\s+at /.test(line)).join('\n');
}
