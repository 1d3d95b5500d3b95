/** Puts dead letters back into their topic, in steps, so that leases go on in between. */
import { DEAD_TIER, ENQUEUE_TASKS } from '../../core/bounds.ts';
import { invalid, QueueError } from '../../core/errors.ts';
import { checkTopics, isPrefix } from '../../core/names.ts';
import { optionalInteger } from '../../core/numbers.ts';
import { reasonKind } from '../../core/reason.ts';
import type { RedriveRequest, RedriveResult } from '../../queue/api.ts';
import { checkCount } from '../../queue/validate.ts';
import type { TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { FRONT_TIER } from '../order.ts';
import { changed, forAll } from '../state.ts';
import { taskIdOf } from '../task-id.ts';
import { find, isDelayed, move, pointerOf, stepsOf, tierIn } from '../tasks.ts';

const REDRIVE_MOST = 1_000_000;

type Refusal = RedriveResult['refused'][number];

export async function redrive(engine: Engine, name: string, request: RedriveRequest): Promise<RedriveResult> {
  const { ids, reason } = request;
  const isBelow = isPrefix(checkTopics(name));
  if (isBelow && ids !== undefined) throw invalid('/ids', ids, 'given for one topic only', '{}');
  const limit = optionalInteger(request.limit, '/limit', 1, REDRIVE_MOST) ?? REDRIVE_MOST;
  if (ids !== undefined) {
    checkCount(ids, '/ids', ENQUEUE_TASKS, '["01ARZ3NDEKTSV4RRFFQ69G5FAV.5.17"]');
    return resultOf(await redriveTasks(engine, name, ids.slice(0, limit)));
  }
  const refusals: (Refusal | null)[] = [];
  for (const topic of isBelow ? await engine.survey.below(name, (topic) => topic.counts().dead > 0) : [name]) {
    if (refusals.length >= limit) break;
    // There may be more of them than a call can have arguments.
    for (const one of await redriveTopic(engine, topic, reason, limit - refusals.length)) refusals.push(one);
  }
  return resultOf(refusals);
}

const redriveTasks = (engine: Engine, name: string, ids: readonly string[]): Promise<(Refusal | null)[]> =>
  engine.execute(() =>
    forAll(ids, (id): Refusal | null => {
      const { state, env } = engine;
      try {
        const task = find(state, state.topic(name), id, env.now());
        if (isDelayed(task) || task.tier !== DEAD_TIER || task.status !== 'ready') {
          throw new QueueError('invalid-input', 'the task is not dead');
        }
        return bringBack(engine, task);
      } catch (error) {
        if (!(error instanceof QueueError)) throw error;
        return { id, code: error.code, detail: error.detail };
      }
    }),
  );

/** @param reason only tasks that died for it; undefined: all */
async function redriveTopic(
  engine: Engine,
  name: string,
  reason: string | undefined,
  limit: number,
): Promise<readonly (Refusal | null)[]> {
  const { state } = engine;
  const log = await engine.execute(() => state.topic(name).log(DEAD_TIER));
  const refusals: (Refusal | null)[] = [];
  for (const places of stepsOf(log)) {
    if (refusals.length >= limit) break;
    const some = await engine.execute(() => {
      const dead = state
        .all('task', places)
        .filter((task) => task.status === 'ready' && (reason === undefined || reasonKind(task.reason) === reason));
      return forAll(dead.slice(0, limit - refusals.length), (task) => bringBack(engine, task));
    });
    refusals.push(...some);
  }
  return refusals;
}

const resultOf = (refusals: readonly (Refusal | null)[]): RedriveResult => {
  const refused = refusals.filter((refusal) => refusal !== null);
  return { redriven: refusals.length - refused.length, refused };
};

/** @returns why the task stays where it is; null: it is back */
function bringBack({ state, env }: Engine, task: TaskRow): Refusal | null {
  const topic = state.topic(task.topic);
  const pointer = pointerOf(state, task);
  if (pointer === null) {
    const detail = 'another task owns its message id by now';
    return { id: taskIdOf(task), code: 'task-replaced', detail };
  }
  state.put('message', pointer, changed(pointer, { settledAt: null, keepUntil: null }));
  const tier = topic.settings.ordered ? FRONT_TIER : tierIn(topic, task.priority);
  move(state, task, { tier }, { attempt: 0 }, env.now());
  return null;
}
