/** Discards the dead letters that have one failure reason. It works in steps, so that other calls run in between. */

import { DEAD_TIER } from '../../core/bounds.ts';
import { invalid } from '../../core/errors.ts';
import { optionalInteger } from '../../core/numbers.ts';
import { failureKind } from '../../core/reason.ts';
import type { Engine } from '../engine.ts';
import { topicsWithDeadLetters } from '../parking/active-names.ts';
import { forAll } from '../state/cache-miss.ts';
import { stepsOf } from '../state/steps.ts';
import { end, isPastRetention, stateOf } from '../state/transitions.ts';

/** @param only the prefixes of the caller's API key. Null: all topics */
export async function discardDeadLetters(
  engine: Engine,
  { prefix = '', reason, until }: { readonly prefix?: string; readonly reason: string; readonly until?: number },
  only: readonly string[] | null,
): Promise<{ readonly discarded: number }> {
  if (typeof reason !== 'string')
    throw invalid('/reason', reason, 'the reason of a group of dead letters', '"timeout"');
  const latest = optionalInteger(until, '/until', 0, Number.MAX_SAFE_INTEGER) ?? Number.POSITIVE_INFINITY;
  const { state, env } = engine;
  let discarded = 0;
  for await (const name of topicsWithDeadLetters(engine, prefix, only)) {
    for (const places of stepsOf(await engine.execute(() => state.topic(name).log(DEAD_TIER)))) {
      discarded += await engine.step(() => {
        const now = env.now();
        const letters = state
          .all('task', places)
          .filter((task) => stateOf(state.topic(name), task, now) === 'dead' && !isPastRetention(task, now))
          .filter((task) => task.changedAt <= latest && failureKind(task) === reason);
        forAll(letters, (task) => end(state, task, 'cancelled', { reason: 'discarded', leaseId: null }, now));
        return letters.length;
      });
    }
  }
  if (discarded > 0) engine.queryCache.clear();
  return { discarded };
}
