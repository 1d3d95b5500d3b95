/** Discards the dead letters that have one failure reason. */

import { invalid } from '../../core/errors.ts';
import { optionalInteger } from '../../core/numbers.ts';
import { failureKind } from '../../core/reason.ts';
import type { Engine } from '../engine.ts';
import { topicsWithDeadLetters } from '../parking/active-names.ts';
import { forAll } from '../state/cache-miss.ts';
import { end } from '../state/transitions.ts';
import { walkDeadLetters } from './dead-letter-walk.ts';

/** @param only the prefixes of the caller's API key. Null: all topics */
export async function discardDeadLetters(
  engine: Engine,
  request: { readonly prefix?: string; readonly reason: string; readonly until?: number },
  only: readonly string[] | null,
): Promise<{ readonly discarded: number }> {
  const { prefix = '', reason, until } = request;
  if (typeof reason !== 'string')
    throw invalid('/reason', reason, 'the reason of a group of dead letters', '"timeout"');
  const latest = optionalInteger(until, '/until', 0, Number.MAX_SAFE_INTEGER) ?? Number.POSITIVE_INFINITY;
  const { state, env } = engine;
  const discarded = await walkDeadLetters(engine, topicsWithDeadLetters(engine, prefix, only), (all) => {
    const letters = all.filter((task) => task.changedAt <= latest && failureKind(task) === reason);
    forAll(letters, (task) => end(state, task, 'cancelled', { reason: 'discarded', leaseId: null }, env.now()));
    return letters.length;
  });
  return { discarded };
}
