/** Cancels a task. If a worker has the task, the worker loses its lease. */

import type { FullArgs } from '../../api/operations/index.ts';
import type { TaskInfo } from '../../api/queue.ts';
import { checkReason } from '../../api/validate.ts';
import { QueueError } from '../../core/errors.ts';
import { checkTopic } from '../../core/names.ts';
import type { Engine } from '../engine.ts';
import { describe } from '../queries/get-task.ts';
import { end, stateOf } from '../state/transitions.ts';
import { findIf } from './precondition.ts';

/** @throws QueueError `task-not-found`, `task-changed`, `task-settled` */
export function cancel(engine: Engine, name: string, id: string, options: FullArgs<'cancel'>[2]): Promise<TaskInfo> {
  const reason = checkReason(options.reason, '/reason');
  const { state, env } = engine;
  return engine.execute(() => {
    const topic = state.topic(checkTopic(name));
    const now = env.now();
    const task = findIf(state, topic, id, options, now);
    const shown = stateOf(topic, task, now);
    if (shown !== 'leased' && shown !== 'ready' && shown !== 'delayed' && shown !== 'dead')
      throw new QueueError('task-settled');
    return describe(state, end(state, task, 'cancelled', { reason, leaseId: null }, now), now);
  });
}
