/** Checks the checkpoint of each log against the tasks of that log. */

import { entryFault, laneOf, waitingDueAt } from '../engine/parking/index-entries.ts';
import { nextTick } from '../engine/scheduling/scheduler.ts';
import { purgedCountOf, trackSize } from '../engine/state/checkpoints.ts';
import { areCursorsInOrder, mayEndEarly, missingColumnsOf } from '../engine/state/invariants.ts';
import { openRangesOf } from '../engine/state/open-tasks.ts';
import { changed, dueTime, isOpen, isSettled, isUntouched, taskBytes } from '../engine/state/task-row.ts';
import { areMarksValid } from '../engine/state/trim-marks.ts';
import { delayedAfter } from '../storage/store.ts';
import { type CheckpointRow, DELAYED_TIER, isActive } from '../storage/tables.ts';
import type { Audit } from './audit-context.ts';
import { type Gap, GapFinder } from './gaps.ts';
import type { Rule } from './rules.ts';
import { pageRowsAt, type StoredLog, taskPages } from './segments.ts';
import { checkLease, checkTasks, purgedAmong } from './task-columns.ts';

/** The counts and cursors of a log, recomputed from its task rows. */
type Tally = {
  readonly counts: Counts;
  /** The id of the first row. Null: there is none. */
  readonly first: number | null;
  /** The id after the last task. */
  readonly end: number;
  /** The id of the first task that was never leased. Null: there is none. */
  readonly untouched: number | null;
  /** Where the scan cursor belongs: the first never-leased task after the last open task. Null: there is none. */
  readonly front: number | null;
  /** The id of the first unsettled task. Null: there is none. */
  readonly unsettled: number | null;
  /** The id of the first open task that the checkpoint's `openRanges` omit. Null: there is none. */
  readonly uncovered: number | null;
  /** The earliest deadline among the open tasks, at which the lease reaper must run. Null: none has a deadline. */
  readonly openDueAt: number | null;
  readonly gap: Gap | null;
};

/** Checks that each active checkpoint has its entries in the indexes. */
export async function checkIndex(audit: Audit, logs: readonly CheckpointRow[]): Promise<void> {
  const { checkpoints } = audit.store;
  for (const { topic, tier } of await checkpoints.unindexed(logs.filter(isActive))) {
    audit.report('unlisted-log', { topic, tier }, 'the index does not have it', null);
    if (audit.options.repair) await checkpoints.reindex({ topic, tier });
  }
}

export async function checkLog(audit: Audit, stored: StoredLog): Promise<void> {
  const { log } = stored;
  const { topic, tier, nextId, scanCursor, completionCursor } = log;
  const tally = await count(audit, stored);
  const faults = [...missingFaults(log), ...orderFaults(log)];
  const isOutdated = tally.end > nextId;
  if (isOutdated) faults.push(['cursor-order', `there is a task ${tally.end - 1}, but the next id is ${nextId}`]);
  if (tally.untouched !== null && tally.untouched < scanCursor) {
    faults.push(['wrong-cursor', `task ${tally.untouched} was never leased, but the scan cursor is ${scanCursor}`]);
  }
  if (tally.unsettled !== null && tally.unsettled < completionCursor) {
    faults.push(['wrong-cursor', `task ${tally.unsettled} is open, but the completion cursor is ${completionCursor}`]);
  }
  // Checks `openRanges` only if no fault was found so far. A wrong cursor would otherwise be reported twice.
  if (faults.length === 0 && tally.uncovered !== null)
    faults.push(['wrong-ranges', `task ${tally.uncovered} is open, but outside the ranges ${log.openRanges}`]);
  faults.push(...markFaults(log), ...countFaults(log, tally.counts), ...timerFaults(audit, log, tally.openDueAt));
  // If the last tasks of a long log are missing, the repair lowers `nextId` to `end`, just after the last stored task.
  // Otherwise a server would quarantine the topic (`mayEndEarly`).
  const end = Math.max(tally.end, log.trimmed);
  const repaired = { ...log, ...cursorsOf(log, tally), ...tally.counts };
  const endsEarly = end < nextId && (mayEndEarly(log) || mayEndEarly(repaired));
  if (endsEarly) faults.push(['cursor-order', `there is no task from ${end} on, but the next id is ${nextId}`]);
  const cursors = cursorsOf(endsEarly ? { ...log, nextId: end } : log, tally);
  // Treats all ids below the first stored row as trimmed if the checkpoint is outdated. The trimmer may have deleted
  // those rows after the checkpoint was written, so they must not be reported as lost.
  if (isOutdated) cursors.trimmed = Math.max(cursors.trimmed, tally.first ?? 0);
  const gap = isOutdated ? await findGap(audit, { ...stored, log: { ...log, ...cursors } }) : tally.gap;
  if (gap !== null) {
    const [from, to] = gap;
    audit.report('missing-tasks', { topic, tier, id: from }, `tasks ${from} to ${to - 1}`, 'restore a backup');
  }
  if (faults.length === 0) return write(audit, log, {}, []);
  if (audit.options.repair && tally.untouched !== tally.front) await retrySkipped(audit, stored, cursors.scanCursor);
  await write(audit, log, { ...cursors, ...tally.counts }, faults);
}

function cursorsOf(log: CheckpointRow, tally: Tally) {
  const nextId = Math.max(log.nextId, tally.end);
  const completionCursor = tally.unsettled ?? nextId;
  const trimmed = Math.max(0, Math.min(log.trimmed, completionCursor));
  return { nextId, scanCursor: tally.front ?? nextId, completionCursor, trimmed };
}

async function findGap({ store }: Audit, stored: StoredLog): Promise<Gap | null> {
  const gaps = new GapFinder(stored.log, store.segmentSize);
  for await (const page of taskPages(store, stored)) for (const row of page) gaps.add(row);
  return gaps.finish();
}

/**
 * Makes sure that workers get the never-leased tasks below the scan cursor. It sets their `leasedAt`, which turns them
 * into retries. The repair cannot move the cursor back instead, because the cursor must stay above all open tasks.
 */
async function retrySkipped(audit: Audit, stored: StoredLog, scanCursor: number): Promise<void> {
  for await (const page of taskPages(audit.store, stored)) {
    for (const before of page.filter(isUntouched)) {
      if (before.id >= scanCursor) return;
      await audit.repair({ table: 'task', before, after: changed(before, { leasedAt: before.changedAt }) });
    }
  }
}

export async function checkDelayed(audit: Audit, log: CheckpointRow): Promise<void> {
  const { topic } = log;
  const tally: Counts = { ...NO_COUNTS };
  const limit = pageRowsAt(log, 0);
  for (let from = { topic, dueAt: 0, uid: '' }; ;) {
    const page = await audit.store.readRange('delayed', from, limit);
    const rows = await checkTasks(audit, page);
    for (const { dueAt } of rows) tally.wakeAt = Math.min(tally.wakeAt ?? dueAt, dueAt);
    for (const row of rows) trackSize(tally, row, 0);
    tally.delayed += rows.length;
    tally.purgedDelayed += (await purgedAmong(audit, rows)).length;
    tally.bytes += rows.reduce((sum, row) => sum + taskBytes(row), 0);
    if (page.length < limit) break;
    from = delayedAfter(page.at(-1)!);
  }
  const faults = [
    ...missingFaults(log),
    ...orderFaults(log),
    ...markFaults(log),
    ...countFaults(log, tally),
    ...timerFaults(audit, log, null),
  ];
  await write(audit, log, faults.length === 0 ? {} : { ...tally, ...NO_CURSORS }, faults);
}

/**
 * Checks that a log with tasks has a checkpoint. If it has none, a repair writes an empty checkpoint. `checkLog` or
 * `checkDelayed` later fills in the numbers.
 */
export async function checkCheckpointExists(audit: Audit, topic: string, tier: number): Promise<void> {
  const [known] = await audit.store.read('checkpoint', [{ topic, tier }]);
  if (known !== null) return;
  const row: CheckpointRow = {
    ...{ topic, tier, version: 1, ...NO_CURSORS, ...NO_COUNTS },
    ...{ leasedAt: null, settledAt: null, openRanges: null, trimMarks: null },
    ...{ lastLeaseCall: 0, createdAt: null, lane: null, listedAt: null, timerAt: null },
  };
  audit.report('missing-checkpoint', { topic, tier }, 'it has no row', null);
  await audit.repair({ table: 'checkpoint', before: null, after: row });
}

async function count(audit: Audit, stored: StoredLog): Promise<Tally> {
  const { log } = stored;
  const tally: Counts = { ...NO_COUNTS };
  let first: number | null = null;
  let front: number | null = null;
  let untouched: number | null = null;
  let unsettled: number | null = null;
  let uncovered: number | null = null;
  let openDueAt: number | null = null;
  const ranges = openRangesOf(log);
  const gaps = new GapFinder(log, audit.store.segmentSize);
  for await (const page of taskPages(audit.store, stored)) {
    const rows = await checkTasks(audit, page);
    for (const task of rows) {
      const row = await checkLease(audit, log, task);
      first ??= row.id;
      trackSize(tally, row, row.id);
      gaps.add(row);
      if (isSettled(row)) continue;
      unsettled ??= row.id;
      if (isOpen(row)) front = null;
      else front ??= row.id;
      if (isUntouched(row)) untouched ??= row.id;
      else if (!ranges.some(({ from, to }) => from <= row.id && row.id < to)) uncovered ??= row.id;
      if (row.status === 'leased') tally.leased++;
      else {
        tally[row.dueAt === null ? 'ready' : 'delayed']++;
        tally.bytes += taskBytes(row);
        if (row.dueAt === null) tally.readySince = Math.min(tally.readySince ?? row.changedAt, row.changedAt);
      }
      const due = dueTime(row);
      if (due === null) continue;
      if (isUntouched(row)) tally.wakeAt = Math.min(tally.wakeAt ?? due, due);
      else openDueAt = Math.min(openDueAt ?? due, due);
    }
    for (const row of await purgedAmong(audit, rows)) tally[purgedCountOf(row)]++;
  }
  return { counts: tally, first, end: gaps.end, untouched, front, unsettled, uncovered, openDueAt, gap: gaps.finish() };
}

async function write(
  audit: Audit,
  log: CheckpointRow,
  patch: Partial<CheckpointRow>,
  faults: readonly (readonly [Rule, string])[],
): Promise<void> {
  const { topic, tier } = log;
  const ofEntries = faults.length === 0 ? entryFault(log) : null;
  if (faults.length === 0 && ofEntries === null) return;
  for (const [rule, detail] of faults) audit.report(rule, { topic, tier }, detail, null);
  if (ofEntries !== null) audit.report('unlisted-log', { topic, tier }, ofEntries, null);
  const zeros = Object.fromEntries(missingColumnsOf(log).map((column) => [column, 0]));
  const row = { ...log, ...zeros, ...patch, openRanges: null, version: log.version + 1 };
  // Drops invalid `trimMarks`, which record when tasks were settled. The retention of those tasks then starts anew.
  if (!areMarksValid(row.trimMarks, row.completionCursor)) row.trimMarks = null;
  // Sets the timer to now. So the next owner loads the topic at once, and corrects its index entries.
  const now = isActive(row) ? audit.store.now() : null;
  await audit.repair({
    table: 'checkpoint',
    before: log,
    after: { ...row, lane: laneOf(row, false), listedAt: now, timerAt: now },
  });
}

const COUNTS = ['ready', 'delayed', 'leased', 'purgedReady', 'purgedDelayed', 'purgedLeased', 'bytes'] as const;
type Counts = {
  -readonly [C in (typeof COUNTS)[number] | 'wakeAt' | 'readySince' | 'largeBytes' | 'largeUntil']: CheckpointRow[C];
};
const NO_COUNTS: Readonly<Counts> = {
  ...{ ready: 0, delayed: 0, leased: 0, purgedReady: 0, purgedDelayed: 0, purgedLeased: 0 },
  ...{ bytes: 0, wakeAt: null, readySince: null, largeBytes: 0, largeUntil: 0 },
};

const NO_CURSORS = { nextId: 0, scanCursor: 0, completionCursor: 0, trimmed: 0 };

const missingFaults = (log: CheckpointRow): readonly [Rule, string][] =>
  missingColumnsOf(log).map((column) => ['partial-checkpoint', `it has no ${column}`]);

function orderFaults(log: CheckpointRow): readonly [Rule, string][] {
  const { tier, trimmed, completionCursor, scanCursor, nextId } = log;
  // Delayed tasks have no ids, so `nextId` must be 0 in their tier.
  if (areCursorsInOrder(log) && (tier !== DELAYED_TIER || nextId === 0)) return [];
  return [['cursor-order', `they are ${trimmed}, ${completionCursor}, ${scanCursor}, ${nextId}`]];
}

function countFaults(log: CheckpointRow, found: Counts): readonly [Rule, string][] {
  const faults = COUNTS.filter((name) => log[name] !== found[name]).map((name): [Rule, string] => [
    'wrong-count',
    `${name} is ${found[name]}, but the checkpoint says ${log[name]}`,
  ]);
  const isLate = found.wakeAt !== null && (log.wakeAt === null || log.wakeAt > nextTick(found.wakeAt));
  return isLate
    ? [...faults, ['late-timer', `a task is due at ${found.wakeAt}, but the timer is at ${log.wakeAt}`]]
    : faults;
}

/**
 * Reports a fault if a log's timer (`timerAt`) would fire too late for its first due task. A log without any timer
 * passes here, because `entryFault` reports that.
 */
function timerFaults({ store }: Audit, log: CheckpointRow, openDueAt: number | null): readonly [Rule, string][] {
  const dueAt = Math.min(waitingDueAt(log), openDueAt ?? Number.POSITIVE_INFINITY);
  const isLate = log.timerAt !== null && log.timerAt > nextTick(Math.max(dueAt, store.now()) + 1);
  return isLate ? [['late-timer', `a task is due at ${dueAt}, but the timer index has ${log.timerAt}`]] : [];
}

const markFaults = ({ trimMarks, completionCursor }: CheckpointRow): readonly [Rule, string][] =>
  areMarksValid(trimMarks, completionCursor) ? [] : [['wrong-ranges', `the trim marks are ${trimMarks}`]];
