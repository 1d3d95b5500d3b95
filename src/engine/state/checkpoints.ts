/**
 * A checkpoint holds the cursors, the counts and the next auto-increment id of one log. These functions derive it from
 * each change of a task, inside the decision that makes the change. So the task and its checkpoint are always in the
 * same commit (Q4).
 */
import { KNOBS } from '../../core/knobs.ts';
import type { DelayedRow, Task, TaskRow } from '../../storage/tables.ts';
import { Expiries } from './expiries.ts';
import { assertTransition, invariant } from './invariants.ts';
import { OpenTasks } from './open-tasks.ts';
import type { CheckpointDraft, State } from './state.ts';
import { blockOf } from './steps.ts';
import { dueTime, isOpen, isPurged, isSettled, isUntouched, stepBytes, taskBytes } from './task-row.ts';
import { type Log, type Topic, taskIn } from './topic.ts';

/** Updates a log after one of its tasks has changed. @param before the task's previous row. Null: the task is new */
export function applyTaskChange(state: State, log: Log, before: TaskRow | null, after: TaskRow): void {
  assertTransition(log.nextId, before, after);
  const draft = state.edit(log);
  if (before === null) draft.nextId++;
  else count(draft, log.topic, before, -1);
  count(draft, log.topic, after, 1);
  trackSize(draft, after, after.id);
  trackTimes(draft, before, after);
  trackOpen(state, log, before, after);
  if (isUntouched(after)) trackExpiry(state, log, before, after);
  if (after.status === 'done') state.editPrefixes(log.topic).countCompleted();
  advanceCursors(state, log, draft);
}

/** Updates the checkpoint of a topic's delayed tasks. `before` is null for a new row, and `after` for a deleted one. */
export function applyDelayedChange(state: State, log: Log, before: DelayedRow | null, after: DelayedRow | null): void {
  const draft = state.edit(log);
  if (before !== null) {
    draft.delayed--;
    if (isPurged(log.topic, before)) draft.purgedDelayed--;
    draft.bytes -= taskBytes(before);
  }
  if (after !== null) {
    draft.delayed++;
    if (isPurged(log.topic, after)) draft.purgedDelayed++;
    draft.bytes += taskBytes(after);
    draft.wakeAt = Math.min(draft.wakeAt ?? after.dueAt, after.dueAt);
    // `trackSize` takes an id. Delayed tasks have none, so they all use 0.
    trackSize(draft, after, 0);
  }
  if (draft.delayed > 0) return;
  draft.largeBytes = 0;
  draft.wakeAt = null;
}

/** Counts all unsettled tasks of a log as purged. It runs when a purge raises the topic's era. */
export function applyPurge(state: State, log: Log): void {
  if (log.ready + log.delayed + log.leased === 0) return;
  const draft = state.edit(log);
  draft.purgedReady = log.ready;
  draft.purgedDelayed = log.delayed;
  draft.purgedLeased = log.leased;
}

/** Moves both cursors as far as the cached rows allow. */
export function advanceCursors(state: State, log: Log, draft = state.edit(log)): void {
  const from = log.scanCursor;
  if (log.ready === 0) draft.scanCursor = log.nextId;
  while (canAdvanceScan(log)) draft.scanCursor++;
  draft.completionCursor = Math.min(log.scanCursor, log.open?.lowestFrom(log.completionCursor) ?? log.scanCursor);
  if (log.scanCursor < log.nextId) {
    // Drops the expiry times of blocks that the scan cursor has passed. With a long time to live, those entries would
    // pile up (Q10).
    for (let block = blockOf(from); block < blockOf(log.scanCursor); block++) log.expiries?.delete(block, state.undo);
    return;
  }
  // No task waits for its first lease, so the log needs no expiry timer.
  draft.wakeAt = null;
  if (log.expiries !== null) state.undo.set(log, 'expiries', null);
}

/** Whether the cache shows that the task at the scan cursor was leased, settled or deleted. */
export function canAdvanceScan(log: Log): boolean {
  const row = log.scanCursor < log.nextId ? taskIn(log, log.scanCursor) : undefined;
  return row === null || (row !== undefined && !isUntouched(row));
}

/** Returns the checkpoint column in which an unsettled task is counted. */
export const countNameOf = (row: TaskRow): 'ready' | 'delayed' | 'leased' =>
  row.status === 'leased' ? 'leased' : row.dueAt === null ? 'ready' : 'delayed';

const PURGED_COUNTS = { ready: 'purgedReady', delayed: 'purgedDelayed', leased: 'purgedLeased' } as const;

/**
 * Returns the checkpoint column for a purged task that is not cancelled yet. Such a task is counted twice: in this
 * column, and in the column of `countNameOf`.
 */
export const purgedCountOf = (row: TaskRow) => PURGED_COUNTS[countNameOf(row)];

function count(draft: CheckpointDraft, topic: Topic, row: TaskRow, by: 1 | -1): void {
  if (isSettled(row)) return;
  draft[countNameOf(row)] += by;
  if (row.status === 'ready') draft.bytes += by * taskBytes(row);
  if (isPurged(topic, row)) draft[purgedCountOf(row)] += by;
}

/** Records a large task in its log's `largeBytes` and `largeUntil`, so that reads of the log fetch fewer rows. */
export function trackSize(
  draft: { largeBytes: number; largeUntil: number; readonly trimmed?: number },
  row: Task,
  id: number,
): void {
  const bytes = stepBytes(row);
  if (bytes <= KNOBS.largeRowBytes) return;
  const areEarlierDeleted = draft.largeUntil <= (draft.trimmed ?? 0);
  draft.largeBytes = areEarlierDeleted ? bytes : Math.max(draft.largeBytes, bytes);
  draft.largeUntil = Math.max(draft.largeUntil, id + 1);
}

function trackTimes(draft: CheckpointDraft, before: TaskRow | null, after: TaskRow): void {
  if (draft.ready === 0) draft.readySince = null;
  else if (draft.readySince === null) draft.readySince = after.changedAt;
  // When the oldest ready task leaves the front of the log, for example by a lease, `readySince` advances to the time
  // when that task became ready. Moves and expiries do not count, so that a log without workers shows a long wait.
  else if (
    before?.id === draft.scanCursor &&
    isUntouched(before) &&
    after.status !== 'moved' &&
    after.status !== 'expired'
  )
    draft.readySince = Math.max(draft.readySince, before.changedAt);
  if (before?.status === after.status) return;
  if (after.status === 'leased') draft.leasedAt = after.leasedAt;
  else if (before?.status === 'leased') draft.settledAt = after.changedAt;
}

function trackOpen({ undo }: State, log: Log, before: TaskRow | null, after: TaskRow): void {
  const wasOpen = before !== null && isOpen(before);
  if (!wasOpen && !isOpen(after)) return;
  const open = log.open ?? new OpenTasks();
  invariant(open.has(after.id) === wasOpen, after, 'a leased task lies outside the open ranges of its checkpoint');
  if (isOpen(after)) open.track(before, after, log.topic.settings.ordered, undo);
  else open.delete(after.id, undo);
  if (log.open === null || open.size === 0) undo.set(log, 'open', open.size === 0 ? null : open);
}

function trackExpiry(state: State, log: Log, before: TaskRow | null, row: TaskRow): void {
  const at = dueTime(row);
  if (at === null) return;
  // If this is the first task with an expiry in a long log, starts to track expiries for each block of ids. Without
  // that, the task expirer would have to read the whole backlog to find the task.
  const isFirst = log.wakeAt === null && log.expiries === null;
  if (isFirst && log.nextId - log.scanCursor > KNOBS.stepRows) state.undo.set(log, 'expiries', new Expiries());
  if (log.wakeAt === null || at < log.wakeAt) state.edit(log).wakeAt = at;
  if (log.expiries === null) return;
  const block = blockOf(row.id);
  const known = log.expiries.timeOf(block);
  // If a task's expiry was moved earlier, always changes the block's time, if only by 1 ms. The change tells a running
  // task expirer to read the block again.
  const isShortened = before !== null && at < (dueTime(before) ?? Number.POSITIVE_INFINITY);
  if (at < known || isShortened) log.expiries.set(block, Math.min(at, known - 1), state.undo);
}
