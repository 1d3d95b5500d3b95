/** Discards the dead letters that have one failure reason. */

import { type FullArgs, shardsOf } from '../../api/operations/index.ts';
import type { DeadLetterGroup } from '../../api/queue.ts';
import { PAGE_TASKS } from '../../core/bounds.ts';
import { invalid } from '../../core/errors.ts';
import { optionalInteger } from '../../core/numbers.ts';
import type { Engine } from '../engine.ts';
import { topicsWithDeadLetters } from '../parking/active-names.ts';
import { forAll } from '../state/cache-miss.ts';
import { end } from '../state/transitions.ts';
import { walkDeadLetters } from './dead-letter-walk.ts';

type Counts = DeadLetterGroup['topics'];

/** @param only the prefixes of the caller's API key. Null: all topics */
export async function discardDeadLetters(
  engine: Engine,
  request: FullArgs<'discardDeadLetters'>[0],
  only: readonly string[] | null,
): Promise<{ readonly discarded: number }> {
  const { prefix = '', reason, until, topics, signal } = request;
  if (typeof prefix !== 'string') throw invalid('/prefix', prefix, 'a text', '"mail/"');
  if (typeof reason !== 'string')
    throw invalid('/reason', reason, 'the reason of a group of dead letters', '"timeout"');
  const latest = optionalInteger(until, '/until', 0, Number.MAX_SAFE_INTEGER) ?? Number.POSITIVE_INFINITY;
  const left = topics === undefined ? null : limitsOf(topics);
  async function* names(): AsyncGenerator<string> {
    for await (const name of topicsWithDeadLetters(engine, prefix, only, shardsOf(request)))
      if (left?.has(name) ?? true) yield name;
  }
  const { state, env } = engine;
  const discarded = await walkDeadLetters(engine, names(), { reason, signal }, (all) => {
    const topic = all[0]?.topic ?? '';
    const limit = left?.get(topic) ?? all.length;
    const letters = all.filter((task) => task.changedAt <= latest).slice(0, limit);
    forAll(letters, (task) => end(state, task, 'cancelled', { reason: 'discarded', leaseId: null }, env.now()));
    if (letters.length > 0) state.undo.afterDecision(() => left?.set(topic, limit - letters.length));
    return letters.length;
  });
  return { discarded };
}

/** The number of letters that a discard may take in each topic. */
function limitsOf(topics: Counts): Map<string, number> {
  const isValid = (one: Counts[number] | null): boolean =>
    typeof one?.topic === 'string' && Number.isInteger(one.count) && one.count >= 0;
  if (!Array.isArray(topics) || topics.length > PAGE_TASKS || !topics.every(isValid))
    throw invalid(
      '/topics',
      topics,
      `a list of up to ${PAGE_TASKS} topics with counts`,
      '[{"topic":"mail","count":3}]',
    );
  return new Map(topics.map(({ topic, count }) => [topic, count]));
}
