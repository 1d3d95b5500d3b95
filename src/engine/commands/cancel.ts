/** Cancels a task. If a worker has the task, the worker loses its lease. */

import type { FullArgs, Output } from '../../api/operations/index.ts';
import type { TaskInfo } from '../../api/queue.ts';
import { checkCount, checkReason } from '../../api/validate.ts';
import { CANCEL_TASKS } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { checkTopic } from '../../core/names.ts';
import type { Engine } from '../engine.ts';
import { describeTask } from '../queries/get-task.ts';
import { forAll } from '../state/cache-miss.ts';
import type { State } from '../state/state.ts';
import type { AnyTask } from '../state/task-id.ts';
import type { Topic } from '../state/topic.ts';
import { end, find, stateOf } from '../state/transitions.ts';
import { findIf } from './precondition.ts';

/** @throws QueueError `task-not-found`, `task-changed`, `task-settled` */
export function cancel(engine: Engine, name: string, id: string, options: FullArgs<'cancel'>[2]): Promise<TaskInfo> {
  const reason = checkReason(options.reason, '/reason');
  const { state } = engine;
  const locate = (topic: Topic, now: number) => findIf(state, topic, id, options, now);
  return describeTask(engine, name, locate, (task, topic, now) => cancelTask(state, topic, task, reason, now));
}

/** Cancels several tasks. Unlike `cancel`, it does not return the tasks, so it need not parse their content (Q10). */
export async function cancelTasks(
  engine: Engine,
  name: string,
  { ids, ...options }: FullArgs<'cancelTasks'>[1],
): Promise<Output<'cancelTasks'>> {
  checkCount(ids, '/ids', CANCEL_TASKS, '["01MANZGSAAVEYXWTQ4DHEJ000N.5.1"]');
  const reason = checkReason(options.reason, '/reason');
  const { state, env } = engine;
  const cancelOrRefuse = (id: string) => {
    const [topic, now] = [state.topic(checkTopic(name)), env.now()];
    try {
      cancelTask(state, topic, find(state, topic, id, now), reason, now);
      return [];
    } catch (error) {
      if (!(error instanceof QueueError && ['task-not-found', 'task-settled'].includes(error.code))) throw error;
      return [{ id, code: error.code, detail: error.message }];
    }
  };
  const refused = (await engine.executeInSteps(ids, (step) => forAll(step, cancelOrRefuse))).flat();
  return { cancelled: ids.length - refused.length, refused };
}

/** @throws QueueError `task-settled` */
function cancelTask(state: State, topic: Topic, task: AnyTask, reason: string | null, now: number): AnyTask {
  const shown = stateOf(topic, task, now);
  if (shown !== 'leased' && shown !== 'ready' && shown !== 'delayed' && shown !== 'dead')
    throw new QueueError('task-settled');
  return end(state, task, 'cancelled', { reason, leaseId: null }, now);
}
