/** Helpers for waiting that stop early when an AbortSignal aborts. */

/** The minimum time to wait for the queue's answer. So even a wait with `timeoutMs: 0` can find finished work. */
export const ANSWER_MS = 1_000;
/** The longest delay that `setTimeout` supports. With a longer delay, Node fires the timer at once. */
export const LONGEST_TIMER_MS = 2 ** 31 - 1;

/** Waits for a promise. @throws the signal's reason, if it is aborted first */
export function untilAborted<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal.reason);
    if (signal.aborted) abort();
    else signal.addEventListener('abort', abort, { once: true });
    promise.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort));
  });
}

/** Waits for a time. @throws the signal's reason, if it is aborted first */
export function sleep(ms: number, signal: AbortSignal): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const over = new Promise<void>((resolve) => {
    timer = setTimeout(resolve, ms);
  });
  return untilAborted(over, signal).finally(() => clearTimeout(timer));
}

/**
 * Creates a controller that aborts when any of the signals aborts. Call `unlink` afterwards to remove its listeners.
 */
export function abortedBy(...signals: readonly (AbortSignal | undefined)[]): {
  readonly controller: AbortController;
  readonly unlink: () => void;
} {
  const controller = new AbortController();
  const links = signals.flatMap((signal) => {
    if (signal === undefined) return [];
    const abort = (): void => controller.abort(signal.reason);
    if (signal.aborted) abort();
    signal.addEventListener('abort', abort, { once: true });
    return [() => signal.removeEventListener('abort', abort)];
  });
  return {
    controller,
    unlink: () => {
      for (const unlink of links) unlink();
    },
  };
}

/**
 * Runs `wait`, and aborts it after `timeoutMs` (at least `ANSWER_MS`), even if the server does not answer.
 * @returns false if the time-out or the signal ends the wait
 */
export async function trueWithin(
  timeoutMs: number,
  signal: AbortSignal | undefined,
  wait: (signal: AbortSignal) => Promise<boolean>,
): Promise<boolean> {
  const { controller, unlink } = abortedBy(signal);
  const ms = Math.max(timeoutMs, ANSWER_MS);
  const timer = ms > LONGEST_TIMER_MS ? undefined : setTimeout(() => controller.abort(), ms);
  try {
    return await wait(controller.signal);
  } catch (error) {
    if (controller.signal.aborted) return false;
    throw error;
  } finally {
    clearTimeout(timer);
    unlink();
  }
}
