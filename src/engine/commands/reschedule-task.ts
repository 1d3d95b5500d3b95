/** Changes the priority or the due time of a waiting task. */

import type { Queue, TaskInfo } from '../../api/queue.ts';
import { checkDue } from '../../core/due.ts';
import { invalid, QueueError } from '../../core/errors.ts';
import { messageIdKey } from '../../core/message-keys.ts';
import { priorityFault } from '../../core/priority.ts';
import { time } from '../../core/text.ts';
import type { Engine } from '../engine.ts';
import { describeTask } from '../queries/get-task.ts';
import { changed } from '../state/task-row.ts';
import type { Topic } from '../state/topic.ts';
import { addsRow, isHeld, move, stateOf, tierIn } from '../state/transitions.ts';
import { findIf } from './precondition.ts';

/** @throws QueueError `task-not-found`, `task-changed`, `task-settled`, `task-leased`, `invalid-input`, `store-full` */
export function reschedule(
  engine: Engine,
  name: string,
  id: string,
  change: Parameters<Queue['reschedule']>[2],
): Promise<TaskInfo> {
  const { priority } = change;
  if (priority === undefined && change.delayMs === undefined && change.runAt === undefined) {
    throw invalid('', change, 'a change: priority, delayMs or runAt', '{"priority": 9}');
  }
  const { state, env } = engine;
  // Reads the clock only once. The due time is part of a delayed task's key, and must not change when the decision runs
  // again.
  const askedAt = env.now();
  // Checks for a full store only once. The task's own large payload is written between two runs of the decision, and
  // may fill the store. The second run must not fail for that.
  const isStoreFull = engine.store.isFull();
  let due: number | null = null;
  const locate = (topic: Topic, now: number) => {
    const fault = priority === undefined ? null : priorityFault(priority, topic.settings);
    if (fault !== null) throw invalid('/priority', priority, fault, '9');
    due = checkDue(change, askedAt, '');
    return findIf(state, topic, id, change, now);
  };
  return describeTask(engine, name, locate, (task, topic, now) => {
    const shown = stateOf(topic, task, now);
    if (shown === 'leased') throw new QueueError('task-leased');
    if (shown !== 'ready' && shown !== 'delayed') throw new QueueError('task-settled');
    if (due !== null && task.expiresAt !== null && due >= task.expiresAt) {
      const field = change.delayMs === undefined ? 'runAt' : 'delayMs';
      const rule = `a time before the task expires (${time(task.expiresAt)}, by its ttlMs)`;
      throw invalid(`/${field}`, change[field], rule, '0');
    }
    // A debounced task (see `HELD`) must keep waiting for the running task with its message id (Q6). So the new due
    // time goes into `heldDueAt`, which applies when the running task has ended.
    if (due !== null && isHeld(task)) {
      const message = state.get('message', { topic: topic.name, key: messageIdKey(task.messageId!) })!;
      state.put('message', message, changed(message, { heldDueAt: due }));
    }
    const dueAt = isHeld(task) ? task.dueAt : (due ?? task.dueAt);
    const patch = { priority: priority ?? task.priority };
    const to = dueAt !== null && dueAt > now ? { dueAt } : { tier: tierIn(topic, patch.priority) };
    if (isStoreFull && addsRow(topic, task, to)) throw new QueueError('store-full');
    return move(state, task, to, patch, now);
  });
}
