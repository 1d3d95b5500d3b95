/** The kind of a failure is what tasks with the same fault have in common. Dead letters are grouped by it. */

import { parseHistory } from './attempt-history.ts';

/** Matches a URL, a mail address, a host name, or a quoted value. The look-behinds keep its cost linear. */
const NAMES =
  /\b[a-z][a-z0-9+]{0,15}:\/\/\S+|(?<![\w.+-])[\w.+-]{1,64}@[\w.-]+|(?<![\w.-])(?:[a-z0-9-]{1,63}\.){1,8}[a-z]{2,24}(?::\d+)?(?![\w(])|"[^"]{1,200}"|(?<!\w)'[^']{1,200}'(?!\w)/g;
/** Matches numbers, addresses and ids. Group 1 captures an HTTP or SMTP status code, but no duration such as `451 ms`. */
const NUMBERS = /(\b[45]\d\d\b(?!\.\d| ?m?s\b))|\b[0-9a-f]{8}[0-9a-f-]*\b|\d+(?:[.:]\d+)*/gi;

/** Masks the parts of a failure reason that differ between tasks: `550 mailbox 7 is full` becomes `550 mailbox … is full`. */
const masked = (reason: string): string =>
  reason.replace(NAMES, '…').replace(NUMBERS, (_, status?: string) => status ?? '…');

/**
 * Returns the kind of a dead letter's last failure. With a stack, that is the class, the code or status, and the place:
 * `HttpError 503 at hooks.js:12`. Otherwise it is the masked reason.
 */
export function failureKind(task: { readonly reason: string | null; readonly history: string | null }): string {
  const error = parseHistory(task.history).at(-1)?.error;
  const reason = masked(task.reason ?? '');
  const place = placeIn(error?.stack ?? '');
  if (!error || place === null) return reason;
  const code = error.code ?? /\b[45]\d\d\b/.exec(reason)?.[0];
  return `${error.name}${code === undefined ? '' : ` ${code}`} at ${place}`;
}

const JAVASCRIPT_FRAME = /^ +at (?:.*\()?([^(]+):(\d+):\d+\)?(?: \{)?$/;
const PYTHON_FRAME = /^ +File "([^"]+)", line (\d+)/;
const LIBRARY = /^node:|node_modules|(?:site|dist)-packages|[\\/]lib[\\/]python\d/;

/** The innermost frame of a stack that is not in a library, as `FILE:LINE`. Null: the stack has no such frame. */
function placeIn(stack: string): string | null {
  const framesOf = (pattern: RegExp) =>
    stack.split('\n').flatMap((line) => [pattern.exec(line)].filter((one) => one !== null));
  // Python lists the innermost frame last.
  const frames = [...framesOf(JAVASCRIPT_FRAME), ...framesOf(PYTHON_FRAME).reverse()];
  const frame = frames.find(([, file]) => !LIBRARY.test(file!));
  return frame === undefined ? null : `${frame[1]!.split(/[\\/]/).at(-1)}:${frame[2]}`;
}
