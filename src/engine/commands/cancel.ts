/** Cancels a task. If a worker has the task, the worker loses its lease. */

import type { FullArgs } from '../../api/operations/index.ts';
import type { TaskInfo } from '../../api/queue.ts';
import { checkReason } from '../../api/validate.ts';
import { QueueError } from '../../core/errors.ts';
import type { Engine } from '../engine.ts';
import { describeTask } from '../queries/get-task.ts';
import type { Topic } from '../state/topic.ts';
import { end, stateOf } from '../state/transitions.ts';
import { findIf } from './precondition.ts';

/** @throws QueueError `task-not-found`, `task-changed`, `task-settled` */
export function cancel(engine: Engine, name: string, id: string, options: FullArgs<'cancel'>[2]): Promise<TaskInfo> {
  const reason = checkReason(options.reason, '/reason');
  const { state } = engine;
  const locate = (topic: Topic, now: number) => findIf(state, topic, id, options, now);
  return describeTask(engine, name, locate, (task, topic, now) => {
    const shown = stateOf(topic, task, now);
    if (shown !== 'leased' && shown !== 'ready' && shown !== 'delayed' && shown !== 'dead')
      throw new QueueError('task-settled');
    return end(state, task, 'cancelled', { reason, leaseId: null }, now);
  });
}
