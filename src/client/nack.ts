/** A nack reports a failed attempt. This file makes one from whatever a handler throws. */
import type { SettleRequest } from '../api/queue.ts';
import { describeFailure, read } from '../core/attempt-error.ts';

export type Nack = Omit<NonNullable<SettleRequest['nack']>[number], 'leaseId'>;

/**
 * The property with which an error sets fields of its nack. The symbol is global, because a handler's error may come from
 * another copy of this package.
 */
export const NACK: unique symbol = Symbol.for('ebbmark.nack');

/** Converts any thrown value into a nack. It never throws. */
export const nackOf = (thrown: unknown): Nack => ({ ...describeFailure(thrown), ...(read(thrown, NACK) as Nack) });
