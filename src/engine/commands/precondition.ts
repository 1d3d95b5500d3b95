/**
 * A precondition (`ifState`, `ifLeasedAt`) lets a command change a task only if the task is still as the caller saw it.
 * The check and the change are in one decision, so nothing can happen in between.
 */
import type { Infer } from '../../api/schemas/schema.ts';
import { TASK_STATES, type TaskPrecondition } from '../../api/schemas/tasks.ts';
import { invalid, QueueError } from '../../core/errors.ts';
import { optionalInteger } from '../../core/numbers.ts';
import type { State } from '../state/state.ts';
import type { AnyTask } from '../state/task-id.ts';
import type { Topic } from '../state/topic.ts';
import { find, stateOf } from '../state/transitions.ts';

/**
 * Finds the task that a command changes.
 * @throws QueueError `task-not-found`, `task-changed`, `invalid-input`; CacheMiss
 */
export function findIf(
  state: State,
  topic: Topic,
  id: string,
  precondition: Infer<typeof TaskPrecondition>,
  now: number,
): AnyTask {
  const { ifState } = precondition;
  if (ifState !== undefined && !TASK_STATES.includes(ifState))
    throw invalid('/ifState', ifState, `one of ${TASK_STATES.join(', ')}`, '"ready"');
  const leasedAt = optionalInteger(precondition.ifLeasedAt, '/ifLeasedAt', 0, Number.MAX_SAFE_INTEGER);
  const task = find(state, topic, id, now);
  const current = stateOf(topic, task, now);
  if (ifState !== undefined && current !== ifState)
    throw new QueueError('task-changed', `The task is ${current} now, not ${ifState}.`);
  if (leasedAt !== null && (current !== 'leased' || task.leasedAt !== leasedAt))
    throw new QueueError('task-changed', `That attempt has ended already. The task is ${current} now.`);
  return task;
}
