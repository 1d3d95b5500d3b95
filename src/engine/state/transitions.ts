/**
 * A transition is one change in a task's life: it is placed, moved, ended or dead-lettered. Commands are built from
 * transitions.
 *
 * A pointer is a row of the table `message`: it maps a message id or uid to the task's current row. Each
 * transition updates the task's pointers in the same decision.
 */

import type { TaskState } from '../../api/queue.ts';
import { DEAD_TIER } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { dedupWindowOf, messageIdKey, uidKey } from '../../core/message-keys.ts';
import { tierOf } from '../../core/priority.ts';
import {
  DELAYED_TIER,
  type DelayedRow,
  type MessageRow,
  type Task,
  type TaskRow,
  type TaskStatus,
} from '../../storage/tables.ts';
import { invariant } from './invariants.ts';
import type { State } from './state.ts';
import { largeBytesAt } from './steps.ts';
import { type AnyTask, parsePlace, parseTaskId, placeIdOf, placeOf } from './task-id.ts';
import { changed, isPurged, successor } from './task-row.ts';
import type { Topic } from './topic.ts';

/** With `tier`, a task goes to the end of that log. With `dueAt`, it goes to the delayed tasks. */
export type Destination = { readonly tier: number } | { readonly dueAt: number };

export const isDelayed = (task: AnyTask): task is DelayedRow => !('tier' in task);

/**
 * The `dueAt` that marks a task as held: the end of the year 9999. A held task was enqueued with `debounce` while a
 * worker had an earlier task with the same message id. It waits until that task has ended.
 */
export const HELD = 253_402_300_799_999;

export const isHeld = (task: AnyTask): boolean => task.dueAt === HELD;

/** The columns that a task keeps when it moves. */
export type Content = Omit<Task, 'topic' | 'version' | 'status' | 'leaseId' | 'worker' | 'leasedAt' | 'leaseUntil'>;

/** Creates a new row for a task. */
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

/**
 * Builds a ready task row. It copies the columns one by one instead of spreading `content`. `content` may be the task's
 * old row, and the new row must not inherit that row's lease and key.
 */
const freshRow = (topic: string, content: Content, tier: number, id: number): TaskRow => ({
  // Keep the columns in the order of `TABLES`, so that V8 gives new, changed and loaded rows the same shape.
  topic,
  tier,
  id,
  uid: content.uid,
  dueAt: null,
  version: 1,
  status: 'ready',
  messageId: content.messageId,
  priority: content.priority,
  attempt: content.attempt,
  maxAttempts: content.maxAttempts,
  maxRunMs: content.maxRunMs,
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

/**
 * Moves a waiting task, or a task whose lease is ending. The old row becomes `moved`, so only one row is live (Q2).
 * @param patch the columns that differ in the new row
 * @param byWorker true for a nack or a release, false if the server moves the task
 */
export function move(
  state: State,
  task: AnyTask,
  to: Destination,
  patch: Partial<Content>,
  now: number,
  byWorker = false,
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
  // Saves the task's `UID.PLACE` id in `taskId`, because the move changes its place. Two kinds of task need that id:
  // - A task without a message id, because it has no other id.
  // - A task that was leased, because log lines about failed attempts show that id.
  const isNamedByPlace = task.messageId === null || task.leasedAt !== null;
  const taskId = isNamedByPlace ? placeIdOf(task) : task.taskId;
  const content = { ...task, reason: null, keepUntil: null, taskId, ...patch, changedAt: now };
  const placed = place(state, topic, content, to);
  const pointers = pointersOf(state, task);
  for (const pointer of pointers) state.put('message', pointer, changed(pointer, { place: placeOf(placed) }));
  if (taskId !== null && !pointers.some(isByUid)) pointByUid(state, placed, null);
  if (isDelayed(task)) state.put('delayed', task, null);
  else {
    const ended = changed<TaskRow>(task, {
      status: 'moved',
      attempt: placed.attempt,
      // The old row keeps the lease id, so that a repeated nack or release gets the same answer.
      leaseId: byWorker ? task.leaseId : null,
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

/**
 * Whether `move` can update a task of an ordered topic in its existing row, so that the task keeps its position. A
 * ready task needs a new row for two moves:
 * - A move into or out of the dead letters.
 * - A delay, unless it is the back-off of a retry. A task that waited in the log would block the whole topic.
 */
const keepsPlace = (task: AnyTask, to: Destination): task is TaskRow =>
  !isDelayed(task) &&
  task.status === 'ready' &&
  task.tier !== DEAD_TIER &&
  ('dueAt' in to ? task.leasedAt !== null && (task.attempt > 0 || task.dueAt !== null) : to.tier !== DEAD_TIER);

/**
 * Whether `move` would raise the number of stored rows. That happens if a task of a log gets a new row, because its old
 * row stays as `moved` until the retention is over. The old row of a delayed task is deleted instead.
 */
export const addsRow = (topic: Topic, task: AnyTask, to: Destination): boolean =>
  !isDelayed(task) && !(topic.settings.ordered && keepsPlace(task, to));

/** Settles a task, and starts its retention. */
export function end(
  state: State,
  task: AnyTask,
  status: Extract<TaskStatus, 'done' | 'expired' | 'cancelled'>,
  patch: Partial<Task>,
  now: number,
): TaskRow {
  // The table `delayed` holds only waiting tasks, so a delayed task moves to a log before it ends.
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

export const EXPIRED_REASON = 'its time to live is over';

export const expire = (state: State, task: AnyTask, now: number): TaskRow =>
  end(state, task, 'expired', { reason: EXPIRED_REASON }, now);

export const PURGED_REASON = 'purged';

/** Cancels a task that was enqueued before its topic's last purge. Its lease, if it has one, ends too. */
export const cancelPurged = (state: State, task: AnyTask, now: number): TaskRow =>
  end(state, task, 'cancelled', { reason: PURGED_REASON, leaseId: null }, now);

/**
 * Moves a task to the dead letters. The time for which its message id stays taken (the dedup window) starts now, as if
 * the task were settled.
 */
export function deadLetter(state: State, task: TaskRow, patch: Partial<Content>, now: number, byWorker = false): void {
  const keepUntil = now + state.topic(task.topic).settings.deadRetentionMs;
  const dead = move(state, task, { tier: DEAD_TIER }, { ...patch, keepUntil }, now, byWorker);
  settlePointers(state, dead, now);
}

/** Returns the tier for a new task of this priority. With the setting `buckets`, new tasks take the tiers in turn. */
export const tierIn = (topic: Topic, priority: number): number =>
  tierOf(
    priority,
    topic.settings,
    topic.settings.buckets === null ? 0 : topic.logs.reduce((sum, { nextId }) => sum + nextId, 0),
  );

/**
 * Returns a task's pointers: the rows of the table `message` that lead to it. There are up to two:
 * - One under its message id, until another task reuses that id.
 * - One under its uid. It is created when the message id is reused, or when the task moves and keeps its `UID.PLACE`
 *   id.
 */
export function pointersOf(state: State, { topic, uid, messageId, taskId }: AnyTask): readonly MessageRow[] {
  if (messageId === null && taskId === null) return [];
  const row = messageId === null ? null : state.get('message', { topic, key: messageIdKey(messageId) });
  const own = row?.uid === uid ? [row] : [];
  if (own.length > 0 && taskId === null) return own;
  return [...own, ...state.all('message', [{ topic, key: uidKey(uid) }])];
}

export const isByUid = ({ key }: MessageRow): boolean => key.startsWith(uidKey(''));

/** Creates the `message` row that finds a task by its uid. */
export function pointByUid(state: State, task: AnyTask, settledAt: number | null): void {
  const { topic, uid } = task;
  const keepUntil = settledAt === null ? null : task.keepUntil;
  const row = { topic, key: uidKey(uid), uid, place: placeOf(task), version: 1, settledAt, keepUntil };
  state.put('message', null, { ...row, generation: 0, heldBy: null, heldDueAt: null });
}

function settlePointers(state: State, task: AnyTask, now: number): void {
  const topic = state.topic(task.topic);
  const { settings } = topic;
  invariant(task.keepUntil !== null, task, 'a settled task has no retention');
  // The task's `message` rows must last as long as callers can read the task. For a dead letter, that is until its
  // expiry (`keepUntil`) plus the retention.
  const foundUntil = task.keepUntil + (task.status === 'ready' ? settings.retentionMs : 0);
  for (const pointer of pointersOf(state, task)) {
    // If the task was a dead letter, its pointer has a `settledAt` already. Keeping that time prevents the dedup window
    // from restarting.
    const settledAt = pointer.settledAt ?? now;
    const windowMs = task.messageId === null || isByUid(pointer) ? 0 : dedupWindowOf(task.messageId, settings);
    // Keeps the pointer while an earlier task with this message id has not ended (`heldBy`). `endHold` sets the
    // pointer's expiry later.
    const keepUntil = windowMs === null || pointer.heldBy !== null ? null : Math.max(settledAt + windowMs, foundUntil);
    const generation = !isByUid(pointer) && hasSurvived(topic, pointer, task) ? topic.generation : pointer.generation;
    state.put('message', pointer, changed(pointer, { settledAt, keepUntil, generation }));
  }
  releaseHeld(state, task, now);
}

/**
 * Whether a task's message id is still taken, although the `generation` of its pointer says that a purge has freed the
 * id (Q6). This happens during the purge of a prefix:
 * 1. The purge handles the task's topic.
 * 2. The task is enqueued. It is not purged, but its pointer gets the old `generation`.
 * 3. The purge raises the prefix's `generation`.
 */
const hasSurvived = (topic: Topic, pointer: MessageRow, task: AnyTask | null): boolean =>
  pointer.settledAt === null && pointer.generation < topic.generation && task?.era === topic.era;

/** If a debounced task (see `HELD`) has waited for the task `ended`, ends that wait. */
function releaseHeld(state: State, ended: AnyTask, now: number): void {
  if (ended.messageId === null) return;
  const message = state.get('message', { topic: ended.topic, key: messageIdKey(ended.messageId) });
  if (message?.heldBy === ended.uid) endHold(state, ended.messageId, message, now);
}

/**
 * An upper bound for the size of the debounced task (see `HELD`) that waits for this task to end.
 * @returns 0 if no such task waits, or if it is small
 */
export function heldBytes(state: State, { topic, uid, messageId }: AnyTask): number {
  if (messageId === null || state.get('message', { topic, key: messageIdKey(messageId) })?.heldBy !== uid) return 0;
  return largeBytesAt(state.topic(topic).find(DELAYED_TIER), 0);
}

/** Ends the wait of a debounced task (see `HELD`): the task gets the due time that its enqueue asked for. */
export function endHold(state: State, messageId: string, message: MessageRow, now: number): void {
  const topic = state.topic(message.topic);
  const held = message.settledAt === null ? resolvePointer(state, topic, message.key, message.uid) : null;
  const windowMs = message.settledAt === null ? null : dedupWindowOf(messageId, topic.settings);
  const keepUntil = windowMs === null ? null : now + Math.max(windowMs, topic.settings.retentionMs);
  state.put('message', message, changed(message, { heldBy: null, heldDueAt: null, keepUntil }));
  // Leaves a purged task (one of an older era) among the delayed tasks, because the purge will cancel it there.
  if (held === null || !isHeld(held) || held.era < topic.era) return;
  const dueAt = message.heldDueAt ?? now;
  move(state, held, dueAt > now ? { dueAt } : { tier: tierIn(topic, held.priority) }, {}, now);
}

/** Returns the current row of the task with this id. @throws QueueError `task-not-found` */
export function find(state: State, topic: Topic, id: unknown, now: number): AnyTask {
  const parsed = typeof id === 'string' ? parseTaskId(id) : null;
  if (parsed === null) throw new QueueError('task-not-found');
  const { uid } = parsed;
  let task =
    'place' in parsed
      ? taskAt(state, topic, parsed.place, uid)
      : resolvePointer(state, topic, messageIdKey(parsed.messageId), uid);
  if (task === null || task.status === 'moved') task = resolvePointer(state, topic, uidKey(uid), uid);
  if (task === null || isPastRetention(task, now)) throw new QueueError('task-not-found');
  return task;
}

/**
 * Returns the task that a `message` row points to.
 * @param uid the uid that the task must have. Null: any task matches, except one whose message id a purge has freed
 */
export function resolvePointer(state: State, topic: Topic, key: string, uid: string | null): AnyTask | null {
  const row = state.get('message', { topic: topic.name, key });
  if (row === null || (uid !== null && row.uid !== uid)) return null;
  const place = parsePlace(row.place);
  invariant(place !== null, row, 'a message row points to no place');
  const task = taskAt(state, topic, place, row.uid);
  return uid !== null || row.generation >= topic.generation || hasSurvived(topic, row, task) ? task : null;
}

function taskAt(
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

/** Returns the state that callers see. A purged or expired task counts as ended even before its row has changed. */
export function stateOf(topic: Topic, task: AnyTask, now: number): TaskState {
  if (isPurged(topic, task)) return 'cancelled';
  if (task.status !== 'ready') return task.status === 'moved' ? 'ready' : task.status;
  if (!isDelayed(task) && task.tier === DEAD_TIER) return 'dead';
  if (task.expiresAt !== null && task.expiresAt <= now) return 'expired';
  return task.dueAt !== null ? 'delayed' : 'ready';
}

/** Whether the retention of a task is over. Callers no longer see it, even if its row still exists. */
export const isPastRetention = (task: AnyTask, now: number): boolean =>
  task.keepUntil !== null && task.keepUntil <= now;
