/**
 * Counts the errors of a client for `soak`. `countFailures` counts failed calls, which the client hides by retrying.
 * `countTrouble` counts what the client reports to `onError`, such as a refused ack inside a successful call.
 */
import type { Backend } from '../../src/client/backend.ts';
import type { ErrorContext } from '../../src/client/index.ts';
import type { CountedError, Windows } from './windows.ts';

/** Wraps a queue, and counts each call that fails. */
export function countFailures(queue: Backend, windows: Windows): Backend {
  const counted = async <T>(call: Promise<T>, kind?: CountedError): Promise<T> => {
    try {
      return await call;
    } catch (error) {
      windows.error(error, kind);
      throw error;
    }
  };
  return {
    enqueue: (...args) => counted(queue.enqueue(...args)),
    enqueueMany: (...args) => counted(queue.enqueueMany(...args)),
    task: (...args) => counted(queue.task(...args)),
    watchLeases: (request) => queue.watchLeases(request),
    lease: (request) => counted(queue.lease(request), 'pull_errors'),
    settle: (request) => counted(queue.settle(request), 'completion_errors'),
  };
}

/** Returns an `onError` callback that counts the errors which the client reports. */
export function countTrouble(windows: Windows): (error: unknown, trouble: ErrorContext) => void {
  return (error, { during }) => {
    if (during === 'lease') windows.error(error, 'pull_errors');
    else if (during === 'settle' || during === 'extend') windows.error(error, 'completion_errors');
    else windows.error(error);
  };
}
