import { QueueError } from '../core/errors.ts';
import {
  FencedError,
  OutcomeUnknownError,
  StoreDamagedError,
  StoreOutdatedError,
  StoreUnavailableError,
} from '../storage/store.ts';

/** Turns an error of the store into one of the API. Other errors stay as they are. */
export function forCallers(error: unknown): unknown {
  if (error instanceof OutcomeUnknownError) return new QueueError('outcome-unknown', error.message, [], error);
  if (error instanceof StoreUnavailableError) return new QueueError('store-unavailable', error.message, [], error);
  if (error instanceof FencedError) return new QueueError('not-owner', error.message, [], error);
  return error;
}

/** The text of an error, if any caller may see it. */
export const reasonOf = (error: unknown): string =>
  error instanceof StoreUnavailableError || error instanceof StoreDamagedError || error instanceof StoreOutdatedError
    ? error.message
    : 'an unexpected error; see the log';
