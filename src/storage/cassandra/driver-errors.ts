/**
 * What an error of the driver means for a write:
 *
 * - `unavailable`: nothing was written, and nothing will be. The request was refused early, or never sent.
 * - `unknown`: the write may be applied, now or later. There was a timeout, or the connection broke.
 * - `refused`: the statement is wrong, or its table does not exist.
 *
 * In doubt, the answer is `unknown`. Then the write is repeated, which is safe. A wrong `unavailable` could lose a write.
 *
 * Codes: https://github.com/apache/cassandra/blob/trunk/doc/native_protocol_v4.spec, section 9
 */
import cassandra from 'cassandra-driver';
import { StoreDamagedError, StoreUnavailableError } from '../store.ts';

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
  // The driver throws this only if it sent no request, or if no request was executed. The retry policy never tries a
  // second host after a request was sent.
  if (error instanceof cassandra.errors.NoHostAvailableError) return 'unavailable';
  if (error instanceof cassandra.errors.BusyConnectionError) return 'unavailable';
  if (error instanceof cassandra.errors.AuthenticationError) return 'unavailable';
  if (error instanceof cassandra.errors.OperationTimedOutError) return 'unknown';
  if (error instanceof cassandra.errors.ResponseError) return verdictOfResponse(detailsOf(error));
  const { isSocketError, requestNotWritten, message } = detailsOf(error);
  // The driver throws a plain error if it fails before sending, while it prepares the statement.
  if (message === NO_CONNECTION) return 'unavailable';
  if (isSocketError === true) return requestNotWritten === true ? 'unavailable' : 'unknown';
  return 'refused';
}

function verdictOfResponse({ code, message = '', consistencies: level }: Details): Verdict {
  switch (code) {
    case CODES.unavailableException:
      // With a serial level, the error comes before Paxos proposes the write. With another level, it comes after (Paxos
      // v1).
      return level === consistencies.serial || level === consistencies.localSerial ? 'unavailable' : 'unknown';
    case CODES.overloaded:
      // A node refuses early if it is overloaded. Only "Too many in flight hints" comes after the write.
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

/** Whether the node gave no answer at all. */
export const wasSilent = (error: unknown): boolean => error instanceof cassandra.errors.OperationTimedOutError;

export const coordinatorOf = (error: unknown): string | null => detailsOf(error).coordinator ?? null;

/** Whether another node may answer now. For reads, and writes that are safe to repeat. */
export const isWorthAnotherTry = (error: unknown): boolean =>
  wasSilent(error) || detailsOf(error).isSocketError === true || detailsOf(error).code === CODES.readTimeout;

/** Converts an error of the driver to an error of the port. Other errors are bugs, and stay as they are. */
export function storeError(error: unknown, store: string): unknown {
  if (error instanceof StoreUnavailableError || error instanceof StoreDamagedError) return error;
  if (verdictOf(error) !== 'refused')
    return new StoreUnavailableError(`${store}: ${reasonOf(error)}`, { cause: error });
  const { code, message = '' } = detailsOf(error);
  if (code === CODES.invalid && /unconfigured table|keyspace .* does not exist|undefined column/i.test(message)) {
    return new StoreDamagedError(`${store} lacks tables or columns: ${message}`, { cause: error });
  }
  return error;
}

/** The message of an error. If no node answered, it has the reason of the first one. */
function reasonOf(error: unknown): string {
  const { message = String(error), innerErrors } = detailsOf(error);
  const first = Object.entries(innerErrors ?? {})[0];
  if (first === undefined) return message;
  const inner = first[1];
  return `no node answered (${first[0]}: ${inner instanceof Error ? inner.message : String(inner)})`;
}
