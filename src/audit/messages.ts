import { DEAD_TIER } from '../core/bounds.ts';
import { messageIdKey, uidKey } from '../core/message-keys.ts';
import { type AnyTask, parsePlace, placeOf } from '../engine/state/task-id.ts';
import { isSettled } from '../engine/state/task-row.ts';
import { isDelayed } from '../engine/state/transitions.ts';
import { DELAYED_TIER, type KeyOf, type MessageRow } from '../storage/tables.ts';
import type { Audit } from './context.ts';
import { checkContent } from './tasks.ts';

/**
 * Checks the content and `message` rows of tasks. A `message` row must point to each unsettled task that has
 * a message id or a `taskId` (its id from before a move).
 */
export async function checkTasks(audit: Audit, tasks: readonly AnyTask[]): Promise<void> {
  audit.entries += tasks.length;
  audit.showProgress();
  const named = tasks.filter((task) => !isSettled(task) && (task.messageId !== null || task.taskId !== null));
  const keys = named.map(({ topic, uid, messageId }) => ({
    topic,
    key: messageId === null ? uidKey(uid) : messageIdKey(messageId),
  }));
  for (const task of tasks) await checkContent(audit, task);
  const rows = await audit.store.read('message', keys);
  for (const [index, task] of named.entries()) {
    const row = rows[index]!;
    const isDead = !isDelayed(task) && task.tier === DEAD_TIER;
    // Not a fault: a new task may reuse the message id of a dead letter, or an id that a purge has freed.
    if (row?.uid !== task.uid && (isDead || (row?.generation ?? 0) > 0)) continue;
    if (row?.uid !== task.uid && task.messageId !== null && (await isFoundByUid(audit, task))) continue;
    const place = placeOf(task);
    if (row?.uid === task.uid && row.place === place && (row.settledAt !== null) === isDead) continue;
    const detail = row === null ? 'it has no row' : `its row names task ${row.uid} at ${row.place}`;
    const settled = isDead
      ? { settledAt: task.changedAt, keepUntil: task.keepUntil }
      : { settledAt: null, keepUntil: null };
    const after: MessageRow = {
      ...keys[index]!,
      uid: task.uid,
      place,
      version: (row?.version ?? 0) + 1,
      ...settled,
      generation: row?.generation ?? 0,
      heldBy: row?.heldBy ?? null,
      heldDueAt: row?.heldDueAt ?? null,
    };
    const at = { topic: task.topic, tier: isDelayed(task) ? null : task.tier, uid: task.uid, key: after.key };
    audit.report('unfound-task', at, detail, null);
    await audit.repair({ table: 'message', before: row, after });
  }
}

/**
 * Whether a `message` row keyed by the task's uid points to the task. A task gets such a row when, for example,
 * another task takes over its message id.
 */
async function isFoundByUid(audit: Audit, task: AnyTask): Promise<boolean> {
  const [row] = await audit.store.read('message', [{ topic: task.topic, key: uidKey(task.uid) }]);
  return row?.place === placeOf(task);
}

/**
 * Checks unsettled `message` rows. Each check reads a task, so the checkpoint's `largeBytes` limits how many run at
 * once.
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

/** Checks that an unsettled `message` row points to a task that exists and has not ended. */
async function checkMessage(audit: Audit, row: MessageRow): Promise<void> {
  const { topic, key, uid } = row;
  const place = parsePlace(row.place);
  let task: AnyTask | null = null;
  if (place !== null && 'tier' in place) [task] = (await audit.store.read('task', [{ topic, ...place }])) as [AnyTask];
  else if (place !== null) [task] = (await audit.store.read('delayed', [{ topic, uid, ...place }])) as [AnyTask];
  if (task?.uid === uid && !isSettled(task)) return;
  const detail = `its task at ${row.place} ${task === null ? 'is gone' : 'has ended'}`;
  audit.report('taken-id', { topic, uid, key }, detail, null);
  await audit.repair({ table: 'message', before: row, after: null });
}
