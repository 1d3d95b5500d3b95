/** The translation of a store's errors into the errors that callers of the queue see. */
import { QueueError } from '../core/errors.ts';
import {
  FencedError,
  OutcomeUnknownError,
  StoreDamagedError,
  StoreMissingError,
  StoreUnavailableError,
} from '../storage/store.ts';

/** Converts an error of the store to the matching QueueError. Returns other errors unchanged. */
export function toQueueError(error: unknown): unknown {
  if (error instanceof OutcomeUnknownError) return new QueueError('outcome-unknown', error.message, [], error);
  if (error instanceof StoreUnavailableError) return new QueueError('store-unavailable', error.message, [], error);
  if (error instanceof FencedError) return new QueueError('not-owner', error.message, [], error);
  return error;
}

/**
 * Wraps the error of a partly committed call as `outcome-unknown`. Otherwise an error such as `store-unavailable` would
 * wrongly tell the client that nothing was written, and the client would repeat the call.
 */
export const partlyDone = (cause: unknown): QueueError => new QueueError('outcome-unknown', undefined, [], cause);

/**
 * Throws if `signal` has aborted. Bulk calls run this check between their steps. Without it, an aborted purge would
 * keep running, and cancel the tasks that its caller enqueues next.
 * @throws QueueError `outcome-unknown`
 */
export function stopIfAborted(signal: AbortSignal | undefined): void {
  if (!signal?.aborted) return;
  const detail = 'The call was aborted, and may have changed only some of its tasks. Repeat it to change the rest.';
  throw new QueueError('outcome-unknown', detail, [], signal.reason);
}

/** The outage and overload errors that mean that nothing was written. */
const NOTHING_WRITTEN: ReadonlySet<string> = new Set([
  'store-unavailable',
  'not-owner',
  'shutting-down',
  'busy',
  'rate-limited',
]);

/** Rethrows the error of a partly applied call. An error in `NOTHING_WRITTEN` becomes `outcome-unknown`. */
export function failAfterChange(error: unknown): never {
  throw error instanceof QueueError && NOTHING_WRITTEN.has(error.code) ? partlyDone(error) : error;
}

export const isOutcomeUnknown = (error: unknown): boolean =>
  error instanceof OutcomeUnknownError || (error instanceof QueueError && error.code === 'outcome-unknown');

export const isNotOwner = (error: unknown): boolean =>
  error instanceof FencedError || (error instanceof QueueError && error.code === 'not-owner');

/** Returns a description that any caller may see. An unexpected error may contain secrets, so its text is withheld. */
export const reasonOf = (error: unknown): string =>
  error instanceof StoreUnavailableError || error instanceof StoreDamagedError || error instanceof StoreMissingError
    ? error.message
    : 'an unexpected error; see the log';
