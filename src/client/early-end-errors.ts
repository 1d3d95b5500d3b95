/** The errors for an attempt that has ended early. */
import type { EndCause } from '../core/attempt-history.ts';

/** The reason of a task's aborted `signal`. After `close()`, the reason is a `ClientClosedError` instead. */
export class AttemptEndedError extends Error {
  override readonly name = 'AttemptEndedError';
  /**
   * - `timed-out`: the attempt has reached the `maxRunMs` of its task, topic or subscriber.
   * - `cancelled`, `purged`: the task is no longer wanted.
   * - `aborted`: an operator has ended the attempt.
   * - `lease-lost`: the lease has run out, and another worker may have the task.
   * - `drained`: a drain has reached its deadline. The task goes back to the queue, and the attempt does not count.
   */
  readonly code: EndCause | 'drained';

  constructor(code: AttemptEndedError['code'], message: string) {
    super(message);
    this.code = code;
  }
}

/**
 * A handler is still running although its signal was aborted. `onError` receives this, and `cause` is the signal's
 * reason.
 */
export class HandlerHungError extends Error {
  override readonly name = 'HandlerHungError';

  constructor(afterMs: number, cause: unknown) {
    super(
      `The handler has ignored its signal for ${afterMs} ms, so its slot goes to the next task. ` +
        'Pass task.signal to everything that waits, or run the handler with isolated() from ebbmark/threads',
      { cause },
    );
  }
}
