/** A redrive moves dead letters back into their topic. It works in steps, so that other calls go on in between. */

import { type FullArgs, shardsOf } from '../../api/operations/index.ts';
import type { RedriveResult } from '../../api/queue.ts';
import { checkCount } from '../../api/validate.ts';
import { ENQUEUE_TASKS, REDRIVE_TASKS, REFUSALS_SHOWN } from '../../core/bounds.ts';
import { invalid, QueueError } from '../../core/errors.ts';
import { checkTopics, isPrefix } from '../../core/names.ts';
import { optionalInteger } from '../../core/numbers.ts';
import type { Engine } from '../engine.ts';
import { topicsWithDeadLetters } from '../parking/active-names.ts';
import { forAll } from '../state/cache-miss.ts';
import { FRONT_TIER } from '../state/ordered-topics.ts';
import type { State } from '../state/state.ts';
import { type AnyTask, taskIdOf } from '../state/task-id.ts';
import { changed } from '../state/task-row.ts';
import { find, isByUid, move, pointersOf, stateOf, tierIn } from '../state/transitions.ts';
import { partlyDone, stopIfAborted } from '../store-errors.ts';
import { walkDeadLetters } from './dead-letter-walk.ts';

type Refusal = RedriveResult['refused'][number];
type Letter = AnyTask | Refusal;

interface Tally {
  redriven: number;
  readonly refused: Refusal[];
}

export async function redrive(engine: Engine, name: string, request: FullArgs<'redrive'>[1]): Promise<RedriveResult> {
  const { ids, reason, signal } = request;
  const isOfPrefix = isPrefix(checkTopics(name));
  if (isOfPrefix && ids !== undefined) throw invalid('/ids', ids, 'given for one topic only', '{}');
  if (ids !== undefined && reason !== undefined)
    throw invalid('/reason', reason, 'given only without `ids`', '{"reason": "timeout"}');
  const limit = optionalInteger(request.limit, '/limit', 1, REDRIVE_TASKS) ?? REDRIVE_TASKS;
  stopIfAborted(signal);
  if (ids !== undefined) return redriveIds(engine, name, ids, limit);
  const tally: Tally = { redriven: 0, refused: [] };
  const topics = isOfPrefix ? topicsWithDeadLetters(engine, name.slice(0, -1), null, shardsOf(request)) : [name];
  const options = { reason, limit: request.limit ?? undefined, signal };
  await walkDeadLetters(engine, topics, options, (some) => redriveSome(engine, tally, limit, some));
  return tally;
}

async function redriveIds(engine: Engine, name: string, ids: readonly string[], limit: number): Promise<RedriveResult> {
  checkCount(ids, '/ids', ENQUEUE_TASKS, '["01ARZ3NDEKTSV4RRFFQ69G5FAV.5.17"]');
  const tally: Tally = { redriven: 0, refused: [] };
  const decide = (some: readonly string[]): readonly string[] => {
    const letters = forAll(some, (id) => letterOf(engine, name, id));
    redriveSome(engine, tally, limit, letters);
    return some;
  };
  const { rows } = engine.steps;
  for (let at = 0; at < ids.length && tally.redriven < limit; at += rows) {
    if (at > 0) await engine.steps.turn(name);
    await engine.executeInSteps(ids.slice(at, at + rows), decide).catch((error: unknown) => {
      throw at === 0 ? error : partlyDone(error);
    });
  }
  return tally;
}

/**
 * Redrives some dead letters in the running decision. Refused letters do not count towards `limit`. Otherwise they
 * could use up the limit of every call, and block the letters behind them.
 * @param letters each dead letter, or the refusal for its id
 * @returns the number of redriven letters
 */
function redriveSome({ state, env }: Engine, tally: Tally, limit: number, letters: readonly Letter[]): number {
  const now = env.now();
  const checked = forAll(letters, (one) => ('code' in one ? one : (refusalToRedrive(state, one, now) ?? one)));
  const [tasks, refused] = [new Map<string, AnyTask>(), [] as Refusal[]];
  for (const one of checked) {
    if (tally.redriven + tasks.size === limit) break;
    if ('code' in one) refused.push(one);
    else tasks.set(one.uid, one);
  }
  forAll([...tasks.values()], (task) => requeue(state, task, now));
  state.undo.afterDecision(() => {
    tally.redriven += tasks.size;
    tally.refused.push(...refused.slice(0, REFUSALS_SHOWN - tally.refused.length));
  });
  return tasks.size;
}

function letterOf({ state, env }: Engine, name: string, id: string): Letter {
  try {
    const topic = state.topic(name);
    const task = find(state, topic, id, env.now());
    if (stateOf(topic, task, env.now()) !== 'dead') throw new QueueError('invalid-input', 'the task is not dead');
    return task;
  } catch (error) {
    if (!(error instanceof QueueError)) throw error;
    return { id, code: error.code, detail: error.detail };
  }
}

/**
 * Returns the words that complete the hint "enqueue it …" in an error message. For a task with a message id, they
 * mention `onDuplicate: 'again'`, because a plain enqueue could be dropped as a duplicate.
 */
export const anew = ({ messageId }: Pick<AnyTask, 'messageId'>): string =>
  messageId === null ? 'anew' : 'anew (under the same message id only with onDuplicate "again")';

/** Why a dead letter cannot be redriven. Null: it can. */
export function refusalToRedrive(state: State, task: AnyTask, now: number): Refusal | null {
  const id = taskIdOf(task);
  if (task.messageId !== null && pointersOf(state, task).every(isByUid))
    return { id, code: 'task-replaced', detail: 'another task has taken its message id; cancel this dead letter' };
  if (task.expiresAt !== null && task.expiresAt <= now)
    return {
      id,
      code: 'task-settled',
      detail: `its time to live is over; enqueue it ${anew(task)}, and cancel this dead letter`,
    };
  return null;
}

function requeue(state: State, task: AnyTask, now: number): void {
  const topic = state.topic(task.topic);
  for (const pointer of pointersOf(state, task))
    state.put('message', pointer, changed(pointer, { settledAt: null, keepUntil: null }));
  const tier = topic.settings.ordered ? FRONT_TIER : tierIn(topic, task.priority);
  move(state, task, { tier }, { attempt: 0 }, now);
}
