/**
 * A signature identifies a state of the exploration. Two states with equal signatures count as the same state. The signature
 * omits the following data, because none of the sixteen commands depends on it:
 *
 * - Uids, lease ids, versions, eras and generations: the engine only compares them, so the signature records those comparisons.
 * - Payloads, attempts and histories: the topics have no quota, and no sequence reaches their limit of 1,000 attempts.
 * - Settled tasks, their `message` rows, and fully settled logs: no command refers to a settled task.
 * - Ids and cursors: only the order of the tasks counts, however many settled rows lie between them.
 * - Leases that are over: they never become valid again, and `drain` checks that they change nothing.
 *
 * It also leaves out two things that can matter: the memory of the server, and the order of future events in different
 * logs. docs/reliability.md says what the exploration misses for that reason.
 */

import type { AnyTask } from '../../../src/engine/state/task-id.ts';
import { isSettled, isUntouched } from '../../../src/engine/state/task-row.ts';
import type { CheckpointRow, TaskRow } from '../../../src/storage/tables.ts';
import { isPurged, type Snapshot } from './world.ts';

export function signatureOf(snapshot: Snapshot): string {
  const { rows, now } = snapshot;
  const live = rows.task.filter((row) => !isSettled(row));
  // Only the first topic gets purges and a message id.
  const { purging, generation } = rows.topic[0]!;
  const named = rows.message.find(({ key }) => key.startsWith('m'));
  const describe = (task: AnyTask) => [
    ...[task.topic, task.status, task.priority, task.leasedAt !== null, isPurged(snapshot, task)],
    ...[task.messageId, task.uid === named?.uid, task.taskId !== null],
    (task.leaseUntil ?? task.dueAt ?? now) < now,
  ];
  return JSON.stringify([
    live.map((task) => [describe(task), task.tier, turnOf(task, live), isBehindGap(task, live, rows.checkpoint)]),
    rows.delayed.map(describe),
    named?.generation === generation,
    purging,
  ]);
}

const isSameLog = (a: TaskRow | CheckpointRow, b: TaskRow): boolean => a.topic === b.topic && a.tier === b.tier;

/** Within a log, `changedAt` determines the order of waiting tasks, and the order in which leases expire. */
const turnOf = (task: TaskRow, live: readonly TaskRow[]): number =>
  live.filter((other) => isSameLog(other, task) && other.status === task.status && other.changedAt < task.changedAt)
    .length;

/** Whether the scan cursor must skip settled rows to reach this task. The engine has a separate path for that. */
const isBehindGap = (task: TaskRow, live: readonly TaskRow[], logs: readonly CheckpointRow[]): boolean =>
  isUntouched(task) &&
  task.id > logs.find((log) => isSameLog(log, task))!.scanCursor &&
  !live.some((other) => isSameLog(other, task) && other.id === task.id - 1);
