/** An attempt error holds the details of a handler's error. Its message is stored separately, in `reason`. */

import { ATTEMPT_ERROR, ERROR_STATUS, REASON_CHARACTERS } from './bounds.ts';
import { invalid, textOfError } from './errors.ts';
import { checkFields } from './fields.ts';
import { integer } from './numbers.ts';
import { detached } from './text.ts';

export interface ErrorKind {
  /** The class of the error. */
  readonly name: string;
  readonly code?: string;
  /** The status of HTTP or SMTP that the error reports. */
  readonly status?: number;
}

export interface AttemptError extends ErrorKind {
  readonly stack?: string;
  /** The error's causes, the direct cause first. */
  readonly causes?: readonly (ErrorKind & { readonly message: string })[];
}

const ERROR_FIELDS: ReadonlySet<string> = new Set<keyof AttemptError>(['name', 'code', 'status', 'stack', 'causes']);
const CAUSE_FIELDS: ReadonlySet<string> = new Set(['name', 'code', 'status', 'message']);
/** The property paths of an error's HTTP or SMTP status: in most libraries, in nodemailer, and in the AWS SDK. */
const STATUS_PATHS = [
  ...[['status'], ['statusCode'], ['response', 'status'], ['response', 'statusCode']],
  ['responseCode'],
  ['$metadata', 'httpStatusCode'],
];
const FRAME = /^ {4}at /m;
const EXAMPLE = '{"name": "TypeError"}';

/**
 * Cuts a text to a length, without leaving half of a surrogate pair. Other lone surrogates become U+FFFD, as in the
 * store.
 */
export const cut = (text: string, length: number): string =>
  detached(
    text
      .slice(0, length)
      .replace(/[\ud800-\udbff]$/, '')
      .replace(/\p{Surrogate}/gu, '\ufffd'),
  );

/** Validates an attempt error, and cuts it to its bounds. @throws QueueError `invalid-input` */
export function checkAttemptError(value: unknown, path: string): AttemptError {
  const { stack, causes = [], ...kind } = fieldsOf(value, path, ERROR_FIELDS);
  if (!Array.isArray(causes)) throw invalid(`${path}/causes`, causes, 'an array', '[{"name": "Error", "message": ""}]');
  const checkedCauses = causes.slice(0, ATTEMPT_ERROR.causes).map((cause: unknown, index) => {
    const at = `${path}/causes/${index}`;
    const fields = fieldsOf(cause, at, CAUSE_FIELDS);
    return { ...checkKind(fields, at), message: checkText(fields.message, `${at}/message`, ATTEMPT_ERROR.message) };
  });
  return {
    ...checkKind(kind, path),
    ...(stack !== undefined && { stack: checkText(stack, `${path}/stack`, ATTEMPT_ERROR.stack) }),
    ...(checkedCauses.length > 0 && { causes: checkedCauses }),
  };
}

function fieldsOf(value: unknown, path: string, known: ReadonlySet<string>): Readonly<Record<string, unknown>> {
  if (typeof value !== 'object' || value === null) throw invalid(path, value, 'an object with a name', EXAMPLE);
  checkFields(value, path, 'an error', known, EXAMPLE);
  return value as Record<string, unknown>;
}

const checkKind = ({ name, code, status }: Readonly<Record<string, unknown>>, path: string): ErrorKind => ({
  name: checkText(name, `${path}/name`, ATTEMPT_ERROR.name),
  ...(code !== undefined && { code: checkText(code, `${path}/code`, ATTEMPT_ERROR.name) }),
  ...(status !== undefined && { status: integer(status, `${path}/status`, ERROR_STATUS.min, ERROR_STATUS.max) }),
});

function checkText(value: unknown, path: string, length: number): string {
  if (typeof value !== 'string') throw invalid(path, value, 'a string', '"ECONNREFUSED"');
  return cut(value, length);
}

/**
 * Converts a thrown value to the `reason` and `error` of a nack, cut to their size limits. It never throws. It detects
 * errors by their fields, because `instanceof Error` fails across realms.
 * @returns a reason that is never empty for an error, and the error's details
 */
export function describeFailure(thrown: unknown): { readonly reason: string; readonly error?: AttemptError } {
  const message = read(thrown, 'message');
  const stack = read(thrown, 'stack');
  const kind = kindOf(thrown);
  if (typeof message !== 'string' && kind.code === undefined && kind.status === undefined)
    return { reason: cut(textOfError(thrown), REASON_CHARACTERS) };
  const causes = causesOf(thrown).map((cause) => ({ ...kindOf(cause), message: messageOf(cause) }));
  // Some libraries throw other objects, such as `{ code, message }` or a `Response`.
  if (typeof message !== 'string' || typeof stack !== 'string') {
    const error = checkAttemptError({ ...kind, causes }, '/error');
    return { reason: cut(textOfError(thrown), REASON_CHARACTERS), error };
  }
  const frames = framesOf(stack, message);
  const error = checkAttemptError({ ...kind, stack: frames, causes }, '/error');
  const reason = message || causes.find((cause) => cause.message !== '')?.message || error.name;
  return { reason: cut(reason, REASON_CHARACTERS), error };
}

/** Drops the message that V8 puts above the frames. A long message would use up the stack's size limit. */
function framesOf(stack: string, message: string): string {
  // The message may quote the frames of another error, such as that of a child process.
  const rest =
    FRAME.test(message) && stack.includes(message) ? stack.slice(stack.indexOf(message) + message.length) : stack;
  return rest.slice(Math.max(0, rest.search(FRAME)));
}

/** Collects an error's nested `cause` and `errors`, breadth first. Stops once it has `ATTEMPT_ERROR.causes` of them. */
function causesOf(error: unknown): readonly unknown[] {
  const found = [error];
  for (let index = 0; index < found.length && found.length <= ATTEMPT_ERROR.causes; index++) {
    const errors = read(found[index], 'errors');
    const next = [read(found[index], 'cause'), ...(Array.isArray(errors) ? errors.slice(0, ATTEMPT_ERROR.causes) : [])];
    found.push(...next.filter((cause) => cause !== undefined && cause !== null && !found.includes(cause)));
  }
  return found.slice(1);
}

function kindOf(error: unknown): ErrorKind {
  const [name, code] = [read(error, 'name'), read(error, 'code')];
  const status = STATUS_PATHS.map((path) => path.reduce(read, error)).find(isErrorStatus);
  // Falls back to the constructor's name, because a subclass that sets no `name` inherits "Error".
  const className = typeof name === 'string' && name !== 'Error' ? name : read(read(error, 'constructor'), 'name');
  return {
    name: typeof className === 'string' && className !== '' ? className : 'Error',
    ...((typeof code === 'string' || typeof code === 'number') && { code: String(code) }),
    ...(status !== undefined && { status }),
  };
}

const isErrorStatus = (value: unknown): value is number =>
  Number.isInteger(value) && Number(value) >= ERROR_STATUS.min && Number(value) <= ERROR_STATUS.max;

function messageOf(error: unknown): string {
  const message = read(error, 'message');
  return typeof message === 'string' ? message : textOfError(error);
}

/** Reads a property of any value. Returns undefined if a getter or a proxy throws. */
export function read(value: unknown, property: string | symbol): unknown {
  try {
    return (value as Record<string | symbol, unknown>)[property];
  } catch {
    return undefined;
  }
}
