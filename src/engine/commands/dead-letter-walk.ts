/** The walk over dead letters that a redrive and a discard share. It works in steps, so that other calls run in between. */
import { DEAD_TIER } from '../../core/bounds.ts';
import type { TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { stepsOf } from '../state/steps.ts';
import { isPastRetention, stateOf } from '../state/transitions.ts';
import { acrossTopics } from './across-topics.ts';

/**
 * Runs a decision on each page of the dead letters of some topics.
 * @param change changes some of the letters, and returns their number
 * @param limit the walk ends when it has changed this many letters
 * @returns the number of changed letters
 * @throws QueueError `topic-damaged`, after it has walked the other topics. `outcome-unknown` if a step fails after an
 * earlier one has changed letters
 */
export async function walkDeadLetters(
  engine: Engine,
  topics: Iterable<string> | AsyncIterable<string>,
  change: (letters: readonly TaskRow[]) => number,
  limit = Number.POSITIVE_INFINITY,
): Promise<number> {
  const { state, env } = engine;
  const isLetter = (task: TaskRow): boolean =>
    stateOf(state.topic(task.topic), task, env.now()) === 'dead' && !isPastRetention(task, env.now());
  let changed = 0;
  const walk = async (topic: string): Promise<void> => {
    for (const places of stepsOf(await engine.execute(() => state.topic(topic).log(DEAD_TIER)))) {
      changed += await engine.step(() => change(state.all('task', places).filter(isLetter)));
      if (changed === limit) return;
    }
  };
  const walkAll = async (deferDamage: (error: unknown) => void): Promise<void> => {
    for await (const topic of topics) {
      await walk(topic).catch(deferDamage);
      if (changed === limit) break;
    }
  };
  try {
    await acrossTopics(walkAll, () => changed > 0);
  } finally {
    if (changed > 0) engine.queryCache.clear();
  }
  return changed;
}
