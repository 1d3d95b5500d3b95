import { textOfError } from '../core/errors.ts';
import type { ErrorContext } from './client-context.ts';
import { nackOf } from './nack.ts';

const WINDOW_MS = 60_000;
/** The maximum number of warnings in one window. A handler that fails on every task must not flood the log. */
const MAX_WARNINGS = 20;

/** The first words of a warning, by the kind of failure. */
const SUBJECTS: Readonly<Record<ErrorContext['during'], string>> = {
  connection: 'cannot reach the queue',
  lease: 'failed to lease tasks',
  extend: 'failed to extend a lease',
  settle: 'failed to settle a task',
  handler: 'a handler failed',
  attempt: 'aborted a handler',
  drain: 'failed to drain',
};

/**
 * Emits errors as process warnings, for clients without `onError`. It emits each distinct error once a minute, and at
 * most 20 errors a minute.
 */
export class Warnings {
  readonly #shown = new Set<string>();
  #since = Number.NEGATIVE_INFINITY;

  report(error: unknown, { during, topic, id }: ErrorContext): void {
    // Emits no warning for a RetryAfterError, with which the handler postpones the task on purpose.
    if (during === 'handler' && nackOf(error).delayMs !== undefined) return;
    // Omits the message id, which follows the ~ in a task id, because it may be a URL with a secret token.
    const task = id === undefined ? '' : ` (task ${id.split('~', 1)[0]} of ${topic})`;
    this.show(SUBJECTS[during], error, task);
  }

  /**
   * Emits a warning, unless it is a duplicate or over the limit.
   * @param where names the task. Warnings that differ only in `where` count as duplicates
   */
  show(subject: string, error: unknown, where = ''): void {
    const now = performance.now();
    if (now - this.#since >= WINDOW_MS) {
      this.#since = now;
      this.#shown.clear();
    }
    const text = textOfError(error);
    const key = `${subject}: ${text}`;
    if (this.#shown.has(key) || this.#shown.size >= MAX_WARNINGS) return;
    this.#shown.add(key);
    process.emitWarning(`${subject}${where}: ${text}`, {
      type: 'EbbmarkClientWarning',
      detail: `${framesOf(error)}Each distinct error is shown once a minute. To handle all of them: new Client(url, { onError }).`,
    });
  }
}

/** Returns the stack frames without the message, which the warning already shows. */
function framesOf(error: unknown): string {
  try {
    const frames = (error as Error).stack!.split('\n').filter((line) => /^\s+at /.test(line));
    return frames.map((frame) => `${frame}\n`).join('');
  } catch {
    return '';
  }
}
