/** A failure's kind is its description without the details that vary between tasks. It groups dead letters. */

import { parseHistory } from './attempt-history.ts';
import { fnv1a } from './message-keys.ts';

/**
 * Matches a URL, a mail address, a host name, or a quoted value other than a status such as `'404 Not Found'`. The
 * look-behinds keep its cost linear.
 */
const NAMES =
  /\b[a-z][a-z0-9+]{0,15}:\/\/\S+|(?<![\w.+-])[\w.+-]{1,64}@[\w.-]+|(?<![\w.-])(?:[a-z0-9-]{1,63}\.){1,8}[a-z]{2,24}(?::\d+)?(?![\w(])|"[^"]{1,200}"|(?<!\w)'(?![45]\d\d [A-Z])[^']{1,200}'(?!\w)/g;
/**
 * Matches numbers, addresses and ids. Group 1 captures an HTTP or SMTP status code, but no duration such as `451 ms`.
 */
const NUMBERS = /(\b[45]\d\d\b(?!\.\d| ?m?s\b))|\b[0-9a-f]{8}[0-9a-f-]*\b|\d+(?:[.:]\d+)*/gi;
/** Matches the codes of HTTP and SMTP that failures usually have. */
const COMMON_STATUS = /^(?:40[0-589]|41[035]|42[129]|45[0-2]|50[0-4]|55[0-4])/;
/**
 * Matches the text before a number that is probably an id (`order 404`, `#404`, `id=404`, `/orders/404`) or an amount
 * of money (`$404`).
 */
const BEFORE_ID = /(?:[a-z] |[#/$€£¥-]|id\W{1,4})$/i;
/** Matches the rest of a phone number or of a street address, as in `(415) 555-0100` or `404 Main Street`. */
const REST_OF_ADDRESS =
  /^(?:(?:(?:\) ?|-)\d{3}[- ]|-)\d{4}\b| (?:[A-Z]\w+ ){1,2}(?:Ave|Avenue|Drive|Lane|Rd|Road|St|Street)\b)/;
/** Matches the words that announce a status code, as in `HTTP 404`, `status=503` or `responded with a 404`. */
const BEFORE_STATUS =
  /(?:http(?:\/\S+)?|smtp|api|status|code|error|response|\bgot|\bwith|answered|failed|received|refused|rejected|replied|responded|returned|sent|gave|threw)(?: is| was| of| an?)?[ :=(]+$/i;
/**
 * Matches what follows a status code: its phrase, as in `502 Bad Gateway`, or the details of SMTP, as in `550 5.1.1`.
 */
const AFTER_STATUS =
  /^(?: (?:Bad|Conflict|Forbidden|Gateway|Gone|Internal|Method|Not|Pay(?:load|ment)|Precondition|Request|Service|Too|Un[a-z]{6,})\b|[ -][45]\.\d)/;
/** The number of characters around a number that decide whether it is a status code. */
const CONTEXT = 24;

/**
 * Whether a number from 400 to 599 is a status code, and not an id. In doubt, a common code counts as a status.
 * Mistaking an id for a status only splits a group of dead letters. The opposite mistake merges different failures, so
 * a user could discard tasks that can still succeed.
 */
function isStatus(text: string, at: number): boolean {
  const [before, after] = [text.slice(Math.max(0, at - CONTEXT), at), text.slice(at + 3, at + CONTEXT)];
  if (REST_OF_ADDRESS.test(after)) return false;
  const isAnnounced = at === 0 ? /^:? /.test(after) : BEFORE_STATUS.test(before) || AFTER_STATUS.test(after);
  return isAnnounced || (COMMON_STATUS.test(text.slice(at, at + 3)) && !BEFORE_ID.test(before));
}

/**
 * Masks the parts of a failure reason that differ between tasks: `550 mailbox 7 is full` becomes `550 mailbox … is
 * full`.
 */
function maskedText(reason: string): string {
  const text = reason.replace(NAMES, '…');
  return text.replace(NUMBERS, (_, status: string | undefined, at: number) =>
    status !== undefined && isStatus(text, at) ? status : '…',
  );
}

/** Matches a field of JSON with its text or number. The text may be cut off. */
const JSON_FIELD = /"(\w{1,64})": ?(?:"((?:[^"\\]|\\.)*)"?|(-?[\d.]+))/g;
const CODE_FIELD = /^(?:code|errno|status|status_?code)$/i;
const MESSAGE_FIELD = /error|message|reason|^(?:detail|msg|name|title|type)$/i;

/** Replaces the varying parts of a reason with `…`. In a JSON reason, only codes and masked messages remain. */
function masked(reason: string): string {
  if (!reason.startsWith('{"')) return maskedText(reason);
  return reason.replace(JSON_FIELD, (field, name: string, text: string | undefined) =>
    CODE_FIELD.test(name)
      ? field
      : `"${name}":${text === undefined || !MESSAGE_FIELD.test(name) ? '…' : `"${maskedText(text.replaceAll('\\"', '"'))}"`}`,
  );
}

/**
 * Returns the text by which a dead letter is grouped: the class, code, status and source line of its last error, as in
 * `HttpError 503 at /app/hooks.js:12`. Without a stack, the masked reason replaces the source line.
 */
export function failureKind(task: { readonly reason: string | null; readonly history: string | null }): string {
  const error = parseHistory(task.history).at(-1)?.error;
  const reason = masked(task.reason ?? '');
  const place = placeIn(error?.stack ?? '');
  // Searches the causes too, because a wrapping error such as `fetch failed` has no code of its own.
  const chain = error ? [error, ...(error.causes ?? [])] : [];
  const code = chain.find((one) => one.code !== undefined)?.code;
  // A library may use one code, such as `EENVELOPE`, for transient and permanent failures. The status tells them apart.
  const status =
    chain.find((one) => one.status !== undefined)?.status?.toString() ??
    statusIn(reason) ??
    error?.causes?.map(({ message }) => statusIn(masked(message))).find(Boolean);
  const name = error?.name === 'Error' ? undefined : error?.name;
  if (!error || place === null)
    return wordsOf([...[name, code, status].filter((one) => !reason.includes(one ?? '')), reason]);
  return `${wordsOf([error.name, code, status])} at ${place}`;
}

/** Finds the first HTTP or SMTP status code in a result of `masked`. */
const statusIn = (text: string): string | undefined => /\b[45]\d\d\b/.exec(text)?.[0];

const wordsOf = (parts: readonly (string | undefined)[]): string =>
  [...new Set(parts)].filter((part) => part !== undefined).join(' ');

const JAVASCRIPT_FRAME = /^ +at (?:[^(]* \(|async )?(.+):(\d+):(\d+)\)?(?: \{)?$/;
const PYTHON_FRAME = /^ +File "([^"]+)", line (\d+)/;
/**
 * A file and a line as other languages write them: `Mail.java:12`, `/app/mail.go:12`, `Mail.cs:line 12`,
 * `mail.php(12)`.
 */
const OTHER_FRAME =
  /(?<![^\s(])([^\s(]{1,200}\.(?:java|kt|scala|groovy|clj|go|rb|cs|fs|php|rs|exs?|erl|swift|dart|c|cc|cpp))(?::line |:|\()(\d+)/;
const LIBRARY = /^node:|^<(?:frozen |string>)|node_modules|(?:site|dist)-packages|[\\/]lib[\\/]python\d/;
/** Matches the lines of some well-known libraries in stacks of other languages. */
const OTHER_LIBRARY =
  /\/(?:gems|vendor|lib\/ruby|pkg\/mod|src\/runtime|rustc|\.cargo)\/|at (?:javax?|jdk|sun|System)\./;
/** Matches a release's hash or timestamp in a path. It is masked, so that dead-letter groups survive a deployment. */
const RELEASE = /\b[0-9a-f]{8,}\b/g;
/** A stack frame at this column or beyond comes from minified code, where the line alone does not identify a place. */
const MINIFIED_COLUMN = 200;
const PATH_LENGTH = 200;

/**
 * Returns where an error was thrown, as `PATH:LINE`, or `PATH:LINE:COLUMN` in minified code. It takes the innermost
 * frame outside libraries, or else the innermost frame. It keeps the directories, because many files are named
 * `index.js`. Null: the stack has no frames.
 */
function placeIn(stack: string): string | null {
  const framesOf = (pattern: RegExp) =>
    stack.split('\n').flatMap((line) => [pattern.exec(line)].filter((one) => one !== null));
  // Python lists the innermost frame last.
  const frames = [...framesOf(JAVASCRIPT_FRAME), ...framesOf(PYTHON_FRAME).reverse()];
  // Rust frames match `JAVASCRIPT_FRAME` too, but are handled below with the other languages.
  if (frames.length > 0 && !frames[0]![1]!.endsWith('.rs'))
    return placeOf(frames.find(([, file]) => !LIBRARY.test(file!)) ?? frames[0]!);
  // Appends a hash of all frames, because `OTHER_LIBRARY` knows only some libraries. Without the hash, errors from
  // different callers of an unknown library would get the same place.
  const others = framesOf(OTHER_FRAME);
  const frame = others.find(({ input }) => !OTHER_LIBRARY.test(input)) ?? others[0];
  return frame ? `${placeOf(frame)} #${fnv1a(others.map(placeOf).join()).toString(36)}` : null;
}

function placeOf([, file, line, column]: RegExpExecArray): string {
  const path = [...file!.replace('file://', '').replace(RELEASE, '…')].slice(-PATH_LENGTH).join('');
  return Number(column) >= MINIFIED_COLUMN ? `${path}:${line}:${column}` : `${path}:${line}`;
}
