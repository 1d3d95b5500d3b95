/** The steps from which commands are made: find a task, put it into a log, move it, end it. */

import type { TaskState } from '../../api/queue.ts';
import { DEAD_TIER } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { dedupWindowOf, messageIdKey, uidKey } from '../../core/message.ts';
import { tierOf } from '../../core/priority.ts';
import type { DelayedRow, KeyOf, MessageRow, Task, TaskRow, TaskStatus } from '../../storage/tables.ts';
import { changed, type State, successor } from './state.ts';
import { type AnyTask, parsePlace, parseTaskId, placeIdOf, placeOf } from './task-id.ts';
import type { Log, Topic } from './topic.ts';

/** Long work changes this many tasks in one decision. Other calls go on in between. */
export const STEP = 200;

/** The keys of the tasks of a log that may be unsettled now, in steps. It skips the settled tasks between the cursors. */
export function* stepsOf(log: Log): Generator<readonly KeyOf<'task'>[]> {
  const { topic, tier, scanCursor, nextId } = log;
  const keyOf = (id: number): KeyOf<'task'> => ({ topic: topic.name, tier, id });
  const open = [...(log.open ?? [])];
  for (let at = 0; at < open.length; at += STEP) yield open.slice(at, at + STEP).map(keyOf);
  for (let at = scanCursor; at < nextId; at += STEP) {
    yield Array.from({ length: Math.min(STEP, nextId - at) }, (_, index) => keyOf(at + index));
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
  // The server's log names a failed task by its place, even if it has a message id. That name must find the task too.
  const isNamedByPlace = task.messageId === null || task.leasedAt !== null;
  const taskId = isNamedByPlace ? placeIdOf(task) : task.taskId;
  const content = { ...task, reason: null, keepUntil: null, taskId, ...patch, changedAt: now };
  const placed = place(state, topic, content, to);
  const pointers = pointersOf(state, task);
  for (const pointer of pointers) state.put('message', pointer, changed(pointer, { place: placeOf(placed) }));
  if (taskId !== null && task.taskId === null && !pointers.some(isByUid)) pointByUid(state, placed, null);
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
  settlePointers(state, ended, now);
  state.put('task', row, ended);
  return ended;
}

export const expire = (state: State, task: AnyTask, now: number): TaskRow =>
  end(state, task, 'expired', { reason: 'ttlMs is over' }, now);

/** Puts a task to the dead letters. As far as dedup goes, it is settled. */
export function bury(state: State, task: TaskRow, patch: Partial<Content>, now: number, byHolder = false): void {
  const keepUntil = now + state.topic(task.topic).settings.deadRetentionMs;
  const dead = move(state, task, { tier: DEAD_TIER }, { ...patch, keepUntil }, now, byHolder);
  settlePointers(state, dead, now);
}

/** The tier in which the topic puts a task of this priority. With buckets, the tiers take turns. */
export const tierIn = (topic: Topic, priority: number): number =>
  tierOf(
    priority,
    topic.settings,
    topic.settings.buckets === null ? 0 : topic.logs.reduce((sum, { nextId }) => sum + nextId, 0),
  );

/**
 * The rows by which a task is found. The row of its message id leads to it until another task takes that id. The row of its
 * uid leads to it from then on, or since it left the place that one of its ids names.
 */
export function pointersOf(state: State, { topic, uid, messageId, taskId }: AnyTask): readonly MessageRow[] {
  if (messageId === null && taskId === null) return [];
  const row = messageId === null ? null : state.get('message', { topic, key: messageIdKey(messageId) });
  const own = row?.uid === uid ? [row] : [];
  if (own.length > 0 && taskId === null) return own;
  return [...own, ...state.all('message', [{ topic, key: uidKey(uid) }])];
}

export const isByUid = ({ key, uid }: MessageRow): boolean => key === uidKey(uid);

/** Adds the row that finds a task by its uid. */
export function pointByUid(state: State, task: AnyTask, settledAt: number | null): void {
  const { topic, uid } = task;
  const keepUntil = settledAt === null ? null : task.keepUntil;
  const row = { topic, key: uidKey(uid), uid, place: placeOf(task), version: 1, settledAt, keepUntil, generation: 0 };
  state.put('message', null, row);
}

function settlePointers(state: State, task: AnyTask, now: number): void {
  const { settings } = state.topic(task.topic);
  // A dead letter that expires is kept for the retention after that.
  const foundUntil = task.keepUntil! + (task.status === 'ready' ? settings.retentionMs : 0);
  for (const pointer of pointersOf(state, task)) {
    // The dedup window of a dead letter began when the task died. Its end does not start another one.
    const settledAt = pointer.settledAt ?? now;
    const windowMs = isByUid(pointer) ? 0 : dedupWindowOf(task.messageId!, settings);
    const keepUntil = windowMs === null ? null : Math.max(settledAt + windowMs, foundUntil);
    state.put('message', pointer, changed(pointer, { settledAt, keepUntil }));
  }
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

/** The state that callers see. A purge or a time to live ends a task before the engine has changed its row. */
export function stateOf(topic: Topic, task: AnyTask, now: number): TaskState {
  if (task.status !== 'ready') return task.status === 'moved' ? 'ready' : task.status;
  if (task.era < topic.era) return 'cancelled';
  if (!isDelayed(task) && task.tier === DEAD_TIER) return 'dead';
  if (task.expiresAt !== null && task.expiresAt <= now) return 'expired';
  return task.dueAt !== null ? 'delayed' : 'ready';
}

/** Whether the retention of a task is over. */
export const isForgotten = (task: AnyTask, now: number): boolean => task.keepUntil !== null && task.keepUntil <= now;
