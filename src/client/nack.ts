/** A nack reports a failed attempt. This file makes one from whatever a handler throws. */
import { inspect, types } from 'node:util';
import type { SettleRequest } from '../api/queue.ts';
import { describeFailure, read } from '../core/attempt-error.ts';
import { isInstance } from '../core/errors.ts';

export type Nack = Omit<NonNullable<SettleRequest['nack']>[number], 'leaseId'>;

/**
 * The property with which an error sets fields of its nack. The symbol is global, because a handler's error may come
 * from another copy of this package.
 */
export const NACK: unique symbol = Symbol.for('ebbmark.nack');

/** Whether a handler has returned an Error. That fails the task. Otherwise it would complete with the result `{}`. */
export const isError = (value: unknown): boolean => types.isNativeError(value) || isInstance(value, Error);

/** Converts any thrown value into a nack. It never throws. */
export const nackOf = (thrown: unknown): Nack => ({
  ...describeFailure(printable(thrown)),
  ...(read(thrown, NACK) as Nack),
});

/**
 * Returns the thrown value, or a short description if it is not an Error and JSON cannot serialize it. An example is an
 * HTTP response with a cycle.
 */
function printable(thrown: unknown): unknown {
  try {
    if (read(thrown, 'message') === undefined && !types.isProxy(thrown)) JSON.stringify(thrown);
    return thrown;
  } catch {
    try {
      return inspect(thrown, { depth: 0, breakLength: Number.POSITIVE_INFINITY, customInspect: false });
    } catch {
      return thrown;
    }
  }
}
