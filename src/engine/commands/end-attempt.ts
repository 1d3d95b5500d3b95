/**
 * Lets an operator end the running attempt of a task. The attempt counts as failed, so the task is retried or
 * dead-lettered.
 */
import type { FullArgs } from '../../api/operations/index.ts';
import type { TaskInfo } from '../../api/queue.ts';
import { checkReason } from '../../api/validate.ts';
import { backoffMs } from '../../core/backoff.ts';
import { QueueError } from '../../core/errors.ts';
import type { Engine } from '../engine.ts';
import { describeTask } from '../queries/get-task.ts';
import type { Topic } from '../state/topic.ts';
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
  // Reads the clock and the jitter only once, so that each rerun of the decision computes the same due time for the
  // retry (see `receivedAt` in `settle.ts`).
  const [askedAt, jitter] = [env.now(), env.random()];
  const locate = (topic: Topic, now: number) => findIf(state, topic, id, options, now);
  return describeTask(engine, name, locate, (task, topic, now) => {
    if (isDelayed(task) || task.status !== 'leased') throw new QueueError('task-not-leased');
    const waitMs = askedAt + backoffMs(task.attempt, topic.settings, jitter) - now;
    fail(engine, topic, task, { outcome: 'aborted', reason, waitMs, byWorker: false }, now);
    return find(state, topic, id, now);
  });
}
