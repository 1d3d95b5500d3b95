/**
 * Classifies the driver's errors by the outcome of the failed write:
 *
 * - `unavailable`: Cassandra has not applied the write, and never will. The request was refused early, or never sent.
 * - `unknown`: Cassandra may apply the write, now or later. The request timed out, or its connection broke.
 * - `refused`: the statement is invalid, its table does not exist, or the error's class is not listed here.
 *
 * If Cassandra answers with an error code that this file does not list, the verdict is `unknown`. That is the safe
 * guess, because it only causes a retry. A wrong `unavailable` would make the engine roll back a commit that Cassandra
 * has stored.
 *
 * Codes: https://github.com/apache/cassandra/blob/trunk/doc/native_protocol_v4.spec, section 9
 */
import cassandra from 'cassandra-driver';
import {
  PartitionTimeoutError,
  PartitionUnavailableError,
  StoreDamagedError,
  StoreUnavailableError,
} from '../../store.ts';

export type Verdict = 'unavailable' | 'unknown' | 'refused';

const { responseErrorCodes: CODES, consistencies } = cassandra.types;

const NO_CONNECTION = 'No connection available';

/** Fields that the driver sets on many kinds of errors. */
interface Details {
  readonly code?: unknown;
  readonly message?: string;
  /** The consistency level of the request, if the error is about consistency. */
  readonly consistencies?: number;
  readonly isSocketError?: boolean;
  readonly requestNotWritten?: boolean;
  readonly innerErrors?: Readonly<Record<string, unknown>> | null;
  readonly coordinator?: string;
}

const detailsOf = (error: unknown): Details => (typeof error === 'object' && error !== null ? error : {});

export function verdictOf(error: unknown): Verdict {
  // The request was never sent, because the driver reports this error only before sending (see `client.ts`).
  if (error instanceof cassandra.errors.NoHostAvailableError) return 'unavailable';
  if (error instanceof cassandra.errors.BusyConnectionError) return 'unavailable';
  if (error instanceof cassandra.errors.AuthenticationError) return 'unavailable';
  if (error instanceof cassandra.errors.OperationTimedOutError) return 'unknown';
  // The driver may have failed to parse the response, so the node may have applied the write.
  if (error instanceof cassandra.errors.DriverInternalError) return 'unknown';
  if (error instanceof cassandra.errors.ResponseError) return verdictOfResponse(detailsOf(error));
  const { isSocketError, requestNotWritten, message } = detailsOf(error);
  // The driver throws this plain `Error` while it prepares the statement, so the write was never sent.
  if (message === NO_CONNECTION) return 'unavailable';
  if (isSocketError === true) return requestNotWritten === true ? 'unavailable' : 'unknown';
  return 'refused';
}

function verdictOfResponse({ code, message = '', consistencies: level }: Details): Verdict {
  switch (code) {
    case CODES.unavailableException:
      // If the error names a serial consistency level, it arose before the Paxos proposal, so nothing was written. With
      // any other level it arose after the proposal (Paxos v1), so the write may have been applied.
      return level === consistencies.serial || level === consistencies.localSerial ? 'unavailable' : 'unknown';
    case CODES.overloaded:
      // An overloaded node refuses before it writes. Only "Too many in flight hints" comes after the write.
      return /hints/i.test(message) ? 'unknown' : 'unavailable';
    case CODES.isBootstrapping:
    case CODES.unauthorized:
    case CODES.badCredentials:
      return 'unavailable';
    case CODES.syntaxError:
    case CODES.invalid:
    case CODES.configError:
    case CODES.alreadyExists:
    case CODES.unprepared:
    case CODES.protocolError:
      return 'refused';
    default:
      return 'unknown';
  }
}

/** Whether the node sent no response at all. */
export const wasSilent = (error: unknown): boolean => error instanceof cassandra.errors.OperationTimedOutError;

export const coordinatorOf = (error: unknown): string | null => detailsOf(error).coordinator ?? null;

/**
 * Whether to retry a read or an idempotent write on another node: only after no response, or a socket error. If the
 * node reports that its replicas timed out, another node would just wait for the same replicas.
 */
export const isWorthAnotherTry = (error: unknown): boolean =>
  wasSilent(error) || detailsOf(error).isSocketError === true;

/** Converts a driver error to a store error (`storage/store.ts`). Any other error is a bug, and passes unchanged. */
export function storeError(error: unknown, store: string): unknown {
  if (error instanceof StoreUnavailableError || error instanceof StoreDamagedError) return error;
  const { code, message = '' } = detailsOf(error);
  if (code === CODES.unavailableException || code === CODES.readFailure)
    return new PartitionUnavailableError(`${store}: ${message}`, { cause: error });
  if (code === CODES.readTimeout) return new PartitionTimeoutError(`${store}: ${message}`, { cause: error });
  if (verdictOf(error) !== 'refused')
    return new StoreUnavailableError(`${store}: ${reasonOf(error)}`, { cause: error });
  if (code === CODES.invalid && /unconfigured table|keyspace .* does not exist|undefined column/i.test(message)) {
    // Reports a temporary error: the schema was complete at start-up, so this node's schema may just be behind.
    return new StoreUnavailableError(`${store} lacks tables or columns: ${message}`, { cause: error });
  }
  return error;
}

/** The error's message. If all nodes failed, it gives the first node's reason. */
function reasonOf(error: unknown): string {
  const { message = String(error), innerErrors } = detailsOf(error);
  const first = Object.entries(innerErrors ?? {})[0];
  if (first === undefined) return message;
  const inner = first[1];
  const reason = `${first[0]}: ${inner instanceof Error ? inner.message : String(inner)}`;
  return inner instanceof cassandra.errors.AuthenticationError
    ? `failed to log in (${reason}). Check the user and the password: --cassandra-user and --cassandra-password-file`
    : `no node answered (${reason})`;
}
