/** Checks the columns of single tasks: their content and their lease. */

import { DEAD_TIER } from '../core/bounds.ts';
import { hasWholeLease } from '../engine/state/invariants.ts';
import { decode } from '../engine/state/task-content.ts';
import { type AnyTask, placeOf } from '../engine/state/task-id.ts';
import { changed, isPurged, isSettled, isUntouched } from '../engine/state/task-row.ts';
import { isDelayed } from '../engine/state/transitions.ts';
import type { Change } from '../storage/store.ts';
import {
  type CheckpointRow,
  type Content,
  isContentRef,
  isFragment,
  LOST_CONTENT,
  type TaskRow,
} from '../storage/tables.ts';
import type { Audit } from './audit-context.ts';
import { checkPointers } from './messages.ts';

const tableOf = (task: AnyTask) => (isDelayed(task) ? 'delayed' : 'task');

/** Checks the content and the pointers of a page of tasks. @returns the rows as the repair leaves them */
export async function checkTasks<T extends AnyTask>(audit: Audit, page: readonly T[]): Promise<readonly T[]> {
  audit.entries += page.length;
  audit.showProgress();
  for (const before of page.filter(isFragment)) {
    audit.report('partial-row', { topic: before.topic }, `the row at ${placeOf(before)}`, null);
    await audit.repair({ table: tableOf(before), before, after: null } as Change);
  }
  const whole = page.filter((row) => !isFragment(row));
  const tasks = await checkPointers(audit, await checkChunks(audit, await checkEras(audit, whole)));
  for (const task of tasks) await checkContent(audit, task);
  return tasks as readonly T[];
}

/**
 * Checks that each unsettled task has an `era` (count of purges), and that it is not above the topic's era. A purge
 * cancels only tasks of earlier eras, so the next purge would miss a task whose era is too high. A task without an era
 * would count as purged already.
 */
async function checkEras(audit: Audit, page: readonly AnyTask[]): Promise<readonly AnyTask[]> {
  const afterPurge = page.find(({ era }) => era !== 0);
  if (afterPurge === undefined) return page;
  const [{ topic }, rows] = [afterPurge, [...page]];
  const era = (await audit.store.read('topic', [{ topic }]))[0]?.era ?? 0;
  for (const [index, before] of page.entries()) {
    if ((Number.isInteger(before.era) && before.era <= era) || isSettled(before)) continue;
    audit.report('lost-purge', { topic, uid: before.uid }, `its era is ${before.era}, and the topic's is ${era}`, null);
    rows[index] = changed(before, { era });
    await audit.repair({ table: tableOf(before), before, after: rows[index] } as Change);
  }
  return rows;
}

/**
 * Checks for large content with missing chunks. A repair clears the value. If that value is the payload, the repair
 * also makes the task expire.
 */
async function checkChunks(audit: Audit, page: readonly AnyTask[]): Promise<readonly AnyTask[]> {
  const rows = [...page];
  for (const [index, before] of rows.entries()) {
    const lost = (['payload', 'result', 'progress'] as const).filter((name) => before[name] === LOST_CONTENT);
    if (lost.length === 0) continue;
    const { topic, uid, messageId, changedAt, version } = before;
    const patches = {
      payload: { payload: 'null', expiresAt: changedAt },
      result: { result: null },
      progress: { progress: null },
    };
    audit.report('lost-chunks', { topic, uid, key: messageId }, `its ${lost.join(' and ')}`, null);
    const after = Object.assign({ ...before, version: version + 1 }, ...lost.map((name) => patches[name]));
    await audit.repair({ table: tableOf(before), before, after } as Change);
    if (audit.options.repair) rows[index] = after;
  }
  return rows;
}

/** Returns the tasks that were purged, but are not cancelled yet. @param tasks must belong to the same topic */
export async function purgedAmong<T extends AnyTask>(audit: Audit, tasks: readonly T[]): Promise<readonly T[]> {
  const unsettled = tasks.find((task) => !isSettled(task));
  const [topic] = unsettled === undefined ? [] : await audit.store.read('topic', [{ topic: unsettled.topic }]);
  return topic == null ? [] : tasks.filter((task) => isPurged(topic, task));
}

/**
 * Checks that a leased or retried task has all its lease columns. A missing column would quarantine the topic. A repair
 * fills in the columns, so that the lease runs out and the task becomes ready again.
 * @returns the task as the repair leaves it
 */
export async function checkLease(audit: Audit, log: CheckpointRow, task: TaskRow): Promise<TaskRow> {
  const { topic, tier, id, uid, version, changedAt, leaseId, leasedAt, leaseUntil } = task;
  const isLeased = task.status === 'leased';
  // `leasedAt` may be lost, so other columns must show whether the task was ever leased. A task that was leased and
  // returned has a history, and at least three versions: enqueue, lease and return.
  const wasLeased = id < log.scanCursor && tier !== DEAD_TIER && task.history !== null && version > 2;
  // `dueAt` also proves an earlier lease: in the table `task`, only a task that awaits a retry has one.
  const isRetry = wasLeased || task.dueAt !== null;
  if (isLeased ? hasWholeLease(task) : !(isRetry && isUntouched(task))) return task;
  audit.report('incomplete-lease', { topic, tier, id, uid }, 'its id, its start or its end is missing', null);
  const lease = isLeased && { leaseId: leaseId ?? 'unknown', leaseUntil: leaseUntil ?? changedAt };
  const after = { ...task, ...lease, leasedAt: leasedAt ?? changedAt, version: version + 1 };
  await audit.repair({ table: 'task', before: task, after });
  return after;
}

async function checkContent(audit: Audit, task: AnyTask): Promise<void> {
  const { topic, uid } = task;
  for (const name of ['payload', 'result', 'metadata', 'progress'] as const) {
    const isLarge = (name === 'payload' || name === 'result') && isContentRef(task[name]);
    const value = isLarge ? (await audit.store.read('content', [{ topic, uid, name }]))[0]?.value : task[name];
    if (value === undefined || (isLarge && value === LOST_CONTENT))
      audit.report('missing-content', { topic, uid }, `its ${name}`, 'restore a backup');
    else if (!isSettled(task) && value !== LOST_CONTENT && !isDecodable(value))
      audit.report('damaged-task', { topic, uid }, `its ${name} is not JSON`, 'restore a backup');
  }
}

function isDecodable(content: Content | null): boolean {
  try {
    decode(content);
    return true;
  } catch {
    return false;
  }
}
