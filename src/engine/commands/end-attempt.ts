/**
 * Lets an operator end the running attempt of a task. The attempt counts as failed, so the task is retried or
 * dead-lettered.
 */
import type { FullArgs } from '../../api/operations/index.ts';
import type { TaskInfo } from '../../api/queue.ts';
import { checkReason } from '../../api/validate.ts';
import { backoffMs } from '../../core/backoff.ts';
import { QueueError } from '../../core/errors.ts';
import { checkTopic } from '../../core/names.ts';
import type { Engine } from '../engine.ts';
import { describe } from '../queries/get-task.ts';
import { find, isDelayed } from '../state/transitions.ts';
import { findIf } from './precondition.ts';
import { fail } from './retry.ts';

/** @throws QueueError `task-not-found`, `task-changed`, `task-not-leased` */
export function endAttempt(
  engine: Engine,
  name: string,
  id: string,
  options: FullArgs<'endAttempt'>[2],
): Promise<TaskInfo> {
  const reason = checkReason(options.reason, '/reason') ?? 'an operator ended the attempt';
  const { state, env } = engine;
  const jitter = env.random();
  return engine.execute(() => {
    const topic = state.topic(checkTopic(name));
    const now = env.now();
    const task = findIf(state, topic, id, options, now);
    if (isDelayed(task) || task.status !== 'leased') throw new QueueError('task-not-leased');
    const waitMs = backoffMs(task.attempt, topic.settings, jitter);
    fail(engine, topic, task, { outcome: 'aborted', reason, waitMs, byWorker: false }, now);
    return describe(state, find(state, topic, id, now), now);
  });
}
