/** The steps from which commands are made: find a task, put it into a log, move it, end it. */

import { DEAD_TIER } from '../core/bounds.ts';
import { QueueError } from '../core/errors.ts';
import { dedupWindowOf, messageIdKey, uidKey } from '../core/message.ts';
import { tierOf } from '../core/priority.ts';
import type { DelayedRow, KeyOf, MessageRow, Task, TaskRow, TaskStatus } from '../storage/tables.ts';
import { changed, type State, successor } from './state.ts';
import { type AnyTask, parsePlace, parseTaskId, placeOf, taskIdOf } from './task-id.ts';
import type { Log, Topic } from './topics.ts';

/** Long work changes this many tasks in one decision. Other calls go on in between. */
export const STEP = 200;

/** The keys of the tasks that a log may have open or waiting now, in steps. */
export function* stepsOf({ topic, tier, completion, nextId }: Log): Generator<readonly KeyOf<'task'>[]> {
  for (let at = completion; at < nextId; at += STEP) {
    yield Array.from({ length: Math.min(STEP, nextId - at) }, (_, nth) => ({ topic: topic.name, tier, id: at + nth }));
  }
}

/** A tier: the end of its log. A time: among the delayed tasks. */
export type Destination = { readonly tier: number } | { readonly dueAt: number };

export const isDelayed = (task: AnyTask): task is DelayedRow => !('tier' in task);

/** All that a task takes along when it moves. */
export type Content = Omit<Task, 'topic' | 'version' | 'status' | 'leaseId' | 'worker' | 'leasedAt' | 'leaseUntil'>;

/** Puts a task into a place where none was. */
export function place(state: State, topic: Topic, content: Content, to: Destination): AnyTask {
  if ('tier' in to) {
    const row = freshRow(topic.name, content, to.tier, topic.log(to.tier).nextId);
    state.put('task', null, row);
    return row;
  }
  const { tier: _tier, id: _id, ...row } = { ...freshRow(topic.name, content, 0, 0), dueAt: to.dueAt };
  state.put('delayed', null, row);
  return row;
}

/** Names each column: what a task has of its former place stays there. And it is ten times faster than a copy. */
const freshRow = (topic: string, content: Content, tier: number, id: number): TaskRow => ({
  tier,
  id,
  dueAt: null,
  topic,
  uid: content.uid,
  version: 1,
  status: 'ready',
  messageId: content.messageId,
  priority: content.priority,
  attempt: content.attempt,
  maxAttempts: content.maxAttempts,
  era: content.era,
  enqueuedAt: content.enqueuedAt,
  expiresAt: content.expiresAt,
  leaseId: null,
  worker: null,
  leasedAt: null,
  leaseUntil: null,
  changedAt: content.changedAt,
  keepUntil: content.keepUntil,
  reason: content.reason,
  taskId: content.taskId,
  metadata: content.metadata,
  history: content.history,
  progress: content.progress,
  result: content.result,
  payload: content.payload,
});

/** Moves a task that waits, or whose lease has just ended. @param patch what is different there */
export function move(
  state: State,
  task: AnyTask,
  to: Destination,
  patch: Partial<Content>,
  now: number,
  byHolder = false,
): AnyTask {
  const topic = state.topic(task.topic);
  if (topic.settings.ordered && keepsPlace(task, to)) {
    const dueAt = 'dueAt' in to ? to.dueAt : null;
    const row = changed<TaskRow>(task, { ...patch, dueAt, changedAt: now });
    state.put('task', task, row);
    return row;
  }
  if (isDelayed(task) && 'dueAt' in to && to.dueAt === task.dueAt) {
    const row = changed<DelayedRow>(task, { ...patch, changedAt: now });
    state.put('delayed', task, row);
    return row;
  }
  const taskId = task.messageId === null ? taskIdOf(task) : null;
  const content = { ...task, reason: null, keepUntil: null, taskId, ...patch, changedAt: now };
  const placed = place(state, topic, content, to);
  const pointer = pointerOf(state, task);
  if (pointer === null && task.messageId === null) {
    const row = { topic: task.topic, key: uidKey(task.uid), uid: task.uid, place: placeOf(placed) };
    state.put('message', null, { ...row, version: 1, settledAt: null, keepUntil: null, generation: 0 });
  } else if (pointer !== null) state.put('message', pointer, changed(pointer, { place: placeOf(placed) }));
  if (isDelayed(task)) state.put('delayed', task, null);
  else {
    const ended = changed<TaskRow>(task, {
      status: 'moved',
      attempt: placed.attempt,
      // It stays if its holder gave the task back, so that a repeated call gets the same answer.
      leaseId: byHolder ? task.leaseId : null,
      changedAt: now,
      keepUntil: now + topic.settings.retentionMs,
      payload: 'null',
      metadata: null,
      history: null,
      progress: null,
    });
    state.put('task', task, ended);
  }
  return placed;
}

/** In an ordered topic: a task that waits leaves its place only if it has not begun yet, and is to come later. */
const keepsPlace = (task: AnyTask, to: Destination): task is TaskRow =>
  !isDelayed(task) &&
  task.status === 'ready' &&
  task.tier !== DEAD_TIER &&
  ('dueAt' in to ? task.leasedAt !== null : to.tier !== DEAD_TIER);

/** Ends a task for good. */
export function end(
  state: State,
  task: AnyTask,
  status: Extract<TaskStatus, 'done' | 'expired' | 'cancelled'>,
  patch: Partial<Task>,
  now: number,
): TaskRow {
  // The table of delayed tasks holds only those that wait.
  const row = isDelayed(task)
    ? (move(state, task, { tier: tierIn(state.topic(task.topic), task.priority) }, {}, now) as TaskRow)
    : task;
  const { retentionMs } = state.topic(row.topic).settings;
  const ended = successor(row);
  Object.assign(ended, patch);
  ended.status = status;
  ended.dueAt = null;
  ended.changedAt = now;
  ended.keepUntil = now + retentionMs;
  settlePointer(state, ended, now);
  state.put('task', row, ended);
  return ended;
}

export const expire = (state: State, task: AnyTask, now: number): TaskRow =>
  end(state, task, 'expired', { reason: 'ttlMs is over' }, now);

/** Puts a task to the dead letters. As far as dedup goes, it is settled. */
export function bury(state: State, task: TaskRow, patch: Partial<Content>, now: number, byHolder = false): void {
  const keepUntil = now + state.topic(task.topic).settings.deadRetentionMs;
  const dead = move(state, task, { tier: DEAD_TIER }, { ...patch, keepUntil }, now, byHolder);
  settlePointer(state, dead, now);
}

/** The tier in which the topic puts a task of this priority. With buckets, the tiers take turns. */
export const tierIn = (topic: Topic, priority: number): number =>
  tierOf(
    priority,
    topic.settings,
    topic.settings.buckets === null ? 0 : topic.logs.reduce((sum, { nextId }) => sum + nextId, 0),
  );

/** The row by which a task is found. Null: it has none, or it was settled before another task took its message id. */
export function pointerOf(state: State, { topic, uid, messageId, taskId }: AnyTask): MessageRow | null {
  if (messageId === null && taskId === null) return null;
  const row = messageId === null ? null : state.get('message', { topic, key: messageIdKey(messageId) });
  return row?.uid === uid ? row : state.get('message', { topic, key: uidKey(uid) });
}

function settlePointer(state: State, task: AnyTask, now: number): void {
  const pointer = pointerOf(state, task);
  if (pointer === null) return;
  const { settings } = state.topic(task.topic);
  const windowMs = pointer.key === uidKey(task.uid) ? 0 : dedupWindowOf(task.messageId!, settings);
  const keepUntil =
    windowMs === null ? null : Math.max(now + Math.max(windowMs, settings.retentionMs), task.keepUntil ?? 0);
  state.put('message', pointer, changed(pointer, { settledAt: now, keepUntil }));
}

/** The task of this id where it stands now. @throws QueueError `task-not-found` */
export function find(state: State, topic: Topic, id: unknown, now: number): AnyTask {
  const parsed = typeof id === 'string' ? parseTaskId(id) : null;
  if (parsed === null) throw new QueueError('task-not-found');
  const { uid } = parsed;
  let task =
    'place' in parsed ? at(state, topic, parsed.place, uid) : follow(state, topic, messageIdKey(parsed.messageId), uid);
  if (task === null || task.status === 'moved') task = follow(state, topic, uidKey(uid), uid);
  if (task === null || isForgotten(task, now)) throw new QueueError('task-not-found');
  return task;
}

/** The task to which a message row leads. */
export function follow(state: State, topic: Topic, key: string, uid: string | null): AnyTask | null {
  const row = state.get('message', { topic: topic.name, key });
  if (row === null || (uid === null ? row.generation < topic.generation : row.uid !== uid)) return null;
  return at(state, topic, parsePlace(row.place)!, row.uid);
}

function at(
  state: State,
  { name }: Topic,
  place: NonNullable<ReturnType<typeof parsePlace>>,
  uid: string,
): AnyTask | null {
  const row =
    'tier' in place
      ? state.get('task', { topic: name, ...place })
      : state.get('delayed', { topic: name, dueAt: place.dueAt, uid });
  return row?.uid === uid ? row : null;
}

/** Whether the retention of a task is over. */
export const isForgotten = (task: AnyTask, now: number): boolean => task.keepUntil !== null && task.keepUntil <= now;
