/**
 * A replacement gives a waiting task the content of a later enqueue with the same message id. It implements
 * `onDuplicate: 'replace'` and `'debounce'`.
 */
import { type CheckedTask, dueWithin, ttlTooShort } from '../../api/validate.ts';
import { QueueError } from '../../core/errors.ts';
import { refusalOf } from '../../core/quota.ts';
import type { MessageRow, TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { replaceContent } from '../state/task-content.ts';
import type { AnyTask } from '../state/task-id.ts';
import { changed, isUntouched, taskBytes } from '../state/task-row.ts';
import type { Topic } from '../state/topic.ts';
import { HELD, isDelayed, isHeld, move, tierIn } from '../state/transitions.ts';

/**
 * Gives a waiting task a new payload, metadata, priority and time to live. The task keeps its delay or back-off unless
 * the caller sets a delay.
 * @param index the position of `task` in its call, for errors
 * @returns the reason for a refusal. Null: the task was replaced
 */
export function replace(
  engine: Engine,
  { topic, now, isStoreFull }: { readonly topic: Topic; readonly now: number; readonly isStoreFull: boolean },
  message: MessageRow,
  known: AnyTask,
  task: CheckedTask,
  index: number,
): QueueError | null {
  const { state } = engine;
  const { metadata, priority, expiresAt } = task;
  const dueAt = dueAfterReplacement(message, known, task, now);
  if (dueAt !== null && expiresAt !== null && dueAt >= expiresAt)
    return ttlTooShort(`/tasks/${index}`, expiresAt - now, dueAt - now);
  // A full store refuses even a replacement that shrinks the task, because the task may move to an additional row.
  if (isStoreFull) return new QueueError('store-full');
  const [before, after] = [taskBytes(known), taskBytes({ ...task, history: known.history })];
  const others = { tasks: 0, bytes: topic.waitingBytes - before };
  const noRoom = after > before ? refusalOf(topic.settings, others, after) : null;
  if (noRoom !== null) return noRoom;
  const key = { topic: topic.name, uid: known.uid, name: 'payload' } as const;
  const payload = replaceContent(engine, key, known.payload, task.payload);
  // Clears the saved progress. It belongs to the old payload, and would make a worker skip a part of the new one.
  const patch = { payload, metadata, priority, expiresAt, progress: null };
  if (isHeld(known)) {
    if (dueAt !== message.heldDueAt) state.put('message', message, changed(message, { heldDueAt: dueAt }));
    move(state, known, { dueAt: HELD }, patch, now);
  } else if (dueAt === null && keepsTurn(known, task)) state.put('task', known, changed<TaskRow>(known, patch));
  else move(state, known, dueAt === null ? { tier: tierIn(topic, priority) } : { dueAt }, patch, now);
  return null;
}

/**
 * Returns the due time of a task after its replacement. A debounce never shortens a retry's back-off. Otherwise
 * frequent publishes would use up all attempts within seconds.
 * @returns null if the task is due at once: it has no delay, or has already waited for `maxDelayMs`
 */
function dueAfterReplacement(message: MessageRow, known: AnyTask, task: CheckedTask, now: number): number | null {
  const current = isHeld(known) ? message.heldDueAt : known.dueAt;
  const wanted = dueWithin(task.hasDelay ? task.dueAt : current, known.enqueuedAt, task.maxDelayMs);
  const keepsBackoff = task.onDuplicate === 'debounce' && known.attempt > 0 && current !== null;
  const dueAt = keepsBackoff ? Math.max(current, wanted ?? current) : wanted;
  return task.maxDelayMs !== null && dueAt !== null && dueAt <= now ? null : dueAt;
}

/**
 * Whether a replaced task keeps its position in the log, and its waiting time. If each replacement moved it to the end,
 * a task that is replaced often might never reach a worker.
 */
const keepsTurn = (known: AnyTask, { priority }: CheckedTask): known is TaskRow =>
  !isDelayed(known) && isUntouched(known) && known.priority === priority;
