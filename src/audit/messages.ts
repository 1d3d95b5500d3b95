/**
 * Checks that tasks and their pointers agree. A pointer is a row of the table `message` (`pointersOf` in the engine).
 *
 * If a task's pointer names a different row, the task may be stored twice, or the pointer may just be stale. So a
 * repair drops a row as a duplicate only after it has read a second row of the same task.
 */
import { DEAD_TIER } from '../core/bounds.ts';
import { messageIdKey, uidKey } from '../core/message-keys.ts';
import { isFiringId } from '../core/schedule.ts';
import { type AnyTask, parsePlace, placeOf } from '../engine/state/task-id.ts';
import { changed, isPurged, isSettled } from '../engine/state/task-row.ts';
import { isDelayed, isHeld, isPastRetention } from '../engine/state/transitions.ts';
import type { Change } from '../storage/store.ts';
import {
  DELAYED_TIER,
  type DelayedRow,
  isFragment,
  type KeyOf,
  type MessageRow,
  type TaskRow,
  type TopicRow,
} from '../storage/tables.ts';
import type { Audit } from './audit-context.ts';

/** The `message` rows under a task's uid and under its message id. `byId` may belong to another task. */
interface Pointers {
  readonly byUid: MessageRow | null;
  readonly byId: MessageRow | null;
}

const isDead = (task: AnyTask): boolean => !isDelayed(task) && task.tier === DEAD_TIER;
const isLive = (task: AnyTask | null): boolean => task !== null && !isSettled(task);
const pointsTo = (row: MessageRow | null, task: AnyTask): boolean =>
  row?.uid === task.uid && row.place === placeOf(task) && (row.settledAt !== null) === isDead(task);
const faultAt = (task: AnyTask) => ({ topic: task.topic, tier: isDelayed(task) ? null : task.tier, uid: task.uid });

/**
 * Checks that the `message` rows of one topic's tasks point to those tasks.
 * @returns the task rows after any repair, without dropped duplicates
 */
export async function checkPointers(audit: Audit, tasks: readonly AnyTask[]): Promise<readonly AnyTask[]> {
  const pointersOf = await readPointers(audit, tasks.filter(isLive));
  const checked: AnyTask[] = [];
  for (const task of tasks) {
    // Skips settled tasks, and dead letters past their retention. The `message` rows of such a dead letter may have
    // expired while no server ran, so their absence is no fault.
    const isOver = isSettled(task) || (isDead(task) && isPastRetention(task, audit.store.now()));
    const row = isOver || (isFound(task, pointersOf(task)) && !isHeld(task)) ? task : await checkSuspect(audit, task);
    if (row !== null) checked.push(row);
  }
  return checked;
}

async function readPointers({ store }: Audit, tasks: readonly AnyTask[]): Promise<(task: AnyTask) => Pointers> {
  const keys = tasks.flatMap(({ topic, uid, messageId }) => [
    { topic, key: uidKey(uid) },
    ...(messageId === null ? [] : [{ topic, key: messageIdKey(messageId) }]),
  ]);
  const rows = new Map((await store.read('message', keys)).map((row) => [row?.key, row]));
  return ({ uid, messageId }) => ({
    byUid: rows.get(uidKey(uid)) ?? null,
    byId: messageId === null ? null : (rows.get(messageIdKey(messageId)) ?? null),
  });
}

/**
 * Whether a task needs a `message` row under its uid. It does if it has moved (`taskId` is set), or if its message id
 * now points to another task.
 */
const needsUid = (task: AnyTask, ownsId: boolean): boolean =>
  task.taskId !== null || (task.messageId !== null && !ownsId);

function isFound(task: AnyTask, { byUid, byId }: Pointers): boolean {
  const ownsId = byId?.uid === task.uid;
  if (ownsId && !pointsTo(byId, task)) return false;
  return needsUid(task, ownsId) ? pointsTo(byUid, task) : byUid === null;
}

/**
 * Checks a task that has a wrong `message` row, or is held (waits for an earlier task with its message id).
 * @returns the task's row after any repair. Null: the repair deletes the row
 */
async function checkSuspect(audit: Audit, task: AnyTask): Promise<AnyTask | null> {
  // Reads the pointers again, because the repair of an earlier task may have changed them.
  const pointers = (await readPointers(audit, [task]))(task);
  const { byUid, byId } = pointers;
  if (!isFound(task, pointers)) {
    // Looks for a second row of this task in three places: where `byUid` points, where `byId` points, and where the
    // task was first stored. That first place is the part of `taskId` after the uid.
    for (const place of [byUid?.place, byId?.place, task.taskId?.slice(task.uid.length + 1)]) {
      const other = place === undefined || place === placeOf(task) ? null : await taskAt(audit, { ...task, place });
      if (other !== null && other.status !== 'moved') return dropDuplicate(audit, task, other);
    }
    const wrong = [byId, byUid].find((row) => row !== null && !pointsTo(row, task));
    const detail = wrong ? `its row names task ${wrong.uid} at ${wrong.place}` : 'it has no row';
    const key = wrong?.key ?? (task.messageId === null || byId ? uidKey(task.uid) : messageIdKey(task.messageId));
    audit.report('unfound-task', { ...faultAt(task), key }, detail, null);
  }
  const row = isDelayed(task) && isHeld(task) ? await checkHold(audit, task, byId) : task;
  if (!isFound(row, pointers)) await repoint(audit, row, pointers);
  return row;
}

/**
 * Drops the row `task` and keeps `other`, a second row of the same task. Deletes `task` if it is delayed, and otherwise
 * marks it as `moved`.
 */
async function dropDuplicate(audit: Audit, task: AnyTask, other: AnyTask): Promise<AnyTask | null> {
  audit.report('duplicate-task', faultAt(task), `it is at ${placeOf(task)} and at ${placeOf(other)}`, null);
  if (isLive(other)) await repoint(audit, other, (await readPointers(audit, [other]))(other));
  if (isDelayed(task)) {
    await audit.repair({ table: 'delayed', before: task, after: null });
    return null;
  }
  const keepUntil = audit.store.now();
  const after = changed<TaskRow>(task, { leaseId: null, payload: 'null', progress: null, keepUntil, status: 'moved' });
  await audit.repair({ table: 'task', before: task, after });
  return after;
}

/** A held task waits for an earlier task. Checks that the earlier task is live; if not, a repair ends the wait. */
async function checkHold(audit: Audit, task: DelayedRow, byId: MessageRow | null): Promise<DelayedRow> {
  const [{ store }, { topic }] = [audit, task];
  const own = byId?.uid === task.uid ? byId : null;
  const [pointer] = own?.heldBy ? await store.read('message', [{ topic, key: uidKey(own.heldBy) }]) : [];
  const earlier = pointer ? await taskAt(audit, pointer) : null;
  if (earlier !== null && isLive(earlier) && !isDead(earlier)) return task;
  // Reports no fault if a running purge covers the task. The purge will cancel the task, which ends the wait.
  const [topicRow] = await store.read('topic', [{ topic }]);
  if (topicRow && isPurged(topicRow, task)) return task;
  audit.report('endless-hold', faultAt(task), 'the earlier task is unknown, or has ended', null);
  const after = { ...task, version: 1, dueAt: own?.heldDueAt ?? store.now() };
  await audit.repair({ table: 'delayed', before: null, after }, { table: 'delayed', before: task, after: null });
  return audit.options.repair ? after : task;
}

/**
 * Makes a task's `message` rows point to it. The row of its message id may belong to another task. The repair takes
 * that row over only if the other task is older, and has ended or is gone.
 */
async function repoint(audit: Audit, task: AnyTask, { byUid, byId }: Pointers): Promise<void> {
  const { uid, messageId } = task;
  const ownsId = byId === null || byId.uid === uid || (byId.uid < uid && !isLive(await taskAt(audit, byId)));
  if (messageId !== null && ownsId) await point(audit, messageIdKey(messageId), byId, task);
  if (needsUid(task, ownsId)) await point(audit, uidKey(uid), byUid, task);
  else if (byUid !== null) await audit.repair({ table: 'message', before: byUid, after: null });
}

async function point(audit: Audit, key: string, before: MessageRow | null, task: AnyTask): Promise<void> {
  if (pointsTo(before, task)) return;
  const [topicRow = null] = await audit.store.read('topic', [{ topic: task.topic }]);
  const isVoid = topicRow !== null && task.era < topicRow.era;
  const generation = isVoid ? (before?.generation ?? 0) : await generationOf(audit, task.topic, topicRow);
  const hold = isHeld(task) ? before : null;
  const after = {
    ...{ topic: task.topic, key, uid: task.uid, place: placeOf(task), version: (before?.version ?? 0) + 1 },
    // Leaves `keepUntil` null, because it depends on the topic's dedup window. The engine sets it when the task ends.
    ...{ settledAt: isDead(task) ? task.changedAt : null, keepUntil: null },
    ...{ generation, heldBy: hold?.heldBy ?? null, heldDueAt: hold?.heldDueAt ?? null },
  };
  await audit.repair({ table: 'message', before, after });
}

/** Computes `Topic.generation` from the store. */
async function generationOf(audit: Audit, topic: string, row: TopicRow | null): Promise<number> {
  const prefixes = (await audit.purgedPrefixes()).filter(({ prefix }) => topic.startsWith(prefix.slice(0, -1)));
  return prefixes.reduce((sum, { generation }) => sum + generation, row?.generation ?? 0);
}

/** Reads the row of a task at a place. Null: the place is empty, or has another task. */
async function taskAt({ store }: Audit, at: Pick<MessageRow, 'topic' | 'uid' | 'place'>): Promise<AnyTask | null> {
  const [{ topic, uid }, place] = [at, parsePlace(at.place)];
  if (place === null) return null;
  const [task] = await ('tier' in place
    ? store.read('task', [{ topic, ...place }])
    : store.read('delayed', [{ topic, uid, ...place }]));
  return task?.uid === uid && !isFragment(task) ? task : null;
}

/**
 * Runs `checkMessage` for each of these unsettled rows. A check reads the row's task. So rows that point into a log
 * with large tasks are checked one at a time, to bound memory.
 */
export async function checkMessages(audit: Audit, rows: readonly MessageRow[]): Promise<void> {
  const logOf = ({ topic, place }: MessageRow): KeyOf<'checkpoint'> => {
    const parsed = parsePlace(place);
    return { topic, tier: parsed !== null && 'tier' in parsed ? parsed.tier : DELAYED_TIER };
  };
  const nameOf = ({ topic, tier }: KeyOf<'checkpoint'>): string => `${tier}/${topic}`;
  const keys = new Map(rows.map(logOf).map((key) => [nameOf(key), key]));
  const logs = (await audit.store.read('checkpoint', [...keys.values()])).filter((log) => log !== null);
  const sizes = new Map(logs.map((log) => [nameOf(log), log.largeBytes]));
  await audit.checkBySize(
    rows,
    (row) => sizes.get(nameOf(logOf(row))) ?? 0,
    (row) => checkMessage(audit, row),
  );
}

/**
 * Deletes the `message` rows of ids that a purge has freed, if those rows never expire. A purge only increments the
 * topic's generation, and leaves the rows in the store. With `dedupWindowMs: null`, they would stay for ever.
 * @returns the number of deleted rows
 */
export async function deleteFreedIds(audit: Audit, rows: readonly MessageRow[]): Promise<number> {
  const { store } = audit;
  const permanent = rows.filter(
    ({ key, settledAt, keepUntil, heldBy }) =>
      settledAt !== null && keepUntil === null && heldBy === null && !isFiringId(key.slice(1)),
  );
  const deletions: Change[] = [];
  for (const [topic, ofTopic] of Map.groupBy(permanent, (row) => row.topic)) {
    const [topicRow = null] = await store.read('topic', [{ topic }]);
    const generation = await generationOf(audit, topic, topicRow);
    // Keeps the row of a task that still exists, because callers find the task through it.
    for (const before of ofTopic) {
      if (before.generation < generation && (await taskAt(audit, before)) === null)
        deletions.push({ table: 'message', before, after: null });
    }
  }
  if (deletions.length > 0) await store.commit(deletions, []);
  return deletions.length;
}

/** Checks that an unsettled `message` row points to a task that exists and has not ended. */
async function checkMessage(audit: Audit, row: MessageRow): Promise<void> {
  const { topic, key, uid } = row;
  const task = await taskAt(audit, row);
  if (isLive(task)) return;
  const detail = `its task at ${row.place} ${task === null ? 'is gone' : 'has ended'}`;
  audit.report('taken-id', { topic, uid, key }, detail, null);
  // If the task has ended, keeps the row and marks it as settled. Its message id must block duplicates until the dedup
  // window ends (Q6).
  const after = task === null || task.status === 'moved' ? null : changed(row, { settledAt: task.changedAt });
  await audit.repair({ table: 'message', before: row, after });
}
