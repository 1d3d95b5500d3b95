/** Checks the checkpoint of each log against the tasks of that log. */

import { entryFault, laneOf } from '../engine/parking/index-entries.ts';
import { nextTick } from '../engine/scheduling/scheduler.ts';
import { areCursorsInOrder } from '../engine/state/invariants.ts';
import { openRangesOf } from '../engine/state/open-tasks.ts';
import { rowsWithinBytes } from '../engine/state/steps.ts';
import { dueTime, isSettled, isUntouched, taskBytes } from '../engine/state/task-row.ts';
import { areMarksValid } from '../engine/state/trim-marks.ts';
import { delayedAfter } from '../storage/store.ts';
import { type CheckpointRow, DELAYED_TIER, isActive } from '../storage/tables.ts';
import type { Audit } from './context.ts';
import { type Gap, GapFinder } from './gaps.ts';
import { checkTasks } from './messages.ts';
import type { Rule } from './rules.ts';
import { checkLease, purgedAmong, readTasks } from './tasks.ts';

const PAGE_ROWS = 1_000;

/** How many tasks to fetch in a read that starts at `id`. Bytes limit it too, because Cassandra rows hold payloads. */
const pageRowsAt = (log: CheckpointRow, id: number): number => Math.min(PAGE_ROWS, rowsWithinBytes(log, id));

/** The counts and cursors of a log, recomputed from its task rows. */
type Tally = {
  readonly counts: Counts;
  /** The id after the last task. */
  readonly end: number;
  /** The id of the first task that was never leased. Null: there is none. */
  readonly untouched: number | null;
  /** The id of the first unsettled task. Null: there is none. */
  readonly unsettled: number | null;
  /** The id of the first open task that the checkpoint's `openRanges` omit. Null: there is none. */
  readonly uncovered: number | null;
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

export async function checkLog(audit: Audit, log: CheckpointRow): Promise<void> {
  const { topic, tier, nextId, scanCursor, completionCursor, trimmed } = log;
  const tally = await count(audit, log);
  const faults = [...orderFaults(log)];
  if (tally.end > nextId)
    faults.push(['cursor-order', `there is a task ${tally.end - 1}, but the next id is ${nextId}`]);
  if (tally.untouched !== null && tally.untouched < scanCursor) {
    faults.push(['wrong-cursor', `task ${tally.untouched} was never leased, but the scan cursor is ${scanCursor}`]);
  }
  if (tally.unsettled !== null && tally.unsettled < completionCursor) {
    faults.push(['wrong-cursor', `task ${tally.unsettled} is open, but the completion cursor is ${completionCursor}`]);
  }
  // The ranges depend on the cursors, so a wrong cursor would be reported twice.
  if (faults.length === 0 && tally.uncovered !== null)
    faults.push(['wrong-ranges', `task ${tally.uncovered} is open, but outside the ranges ${log.openRanges}`]);
  faults.push(...markFaults(log), ...countFaults(log, tally.counts));
  if (tally.gap !== null) {
    const [from, to] = tally.gap;
    audit.report('missing-tasks', { topic, tier, id: from }, `tasks ${from} to ${to - 1}`, 'restore a backup');
  }
  if (faults.length === 0) return write(audit, log, {}, []);
  const end = Math.max(nextId, tally.end);
  const untouched = Math.min(tally.untouched ?? end, end);
  const unsettled = Math.min(tally.unsettled ?? untouched, untouched);
  const cursors = {
    nextId: end,
    scanCursor: untouched,
    completionCursor: unsettled,
    trimmed: Math.max(0, Math.min(trimmed, unsettled)),
  };
  await write(audit, log, { ...cursors, ...tally.counts }, faults);
}

export async function checkDelayed(audit: Audit, log: CheckpointRow): Promise<void> {
  const { topic } = log;
  const tally: Counts = { ...NO_COUNTS };
  const limit = pageRowsAt(log, 0);
  for (let from = { topic, dueAt: 0, uid: '' }; ; ) {
    const rows = await readTasks(audit, 'delayed', from, limit);
    tally.wakeAt ??= rows[0]?.dueAt ?? null;
    tally.delayed += rows.length;
    tally.purgedDelayed += (await purgedAmong(audit, rows)).length;
    tally.bytes += rows.reduce((sum, row) => sum + taskBytes(row), 0);
    await checkTasks(audit, rows);
    if (rows.length < limit) break;
    from = delayedAfter(rows.at(-1)!);
  }
  const faults = [...orderFaults(log), ...markFaults(log), ...countFaults(log, tally)];
  await write(audit, log, faults.length === 0 ? {} : { ...tally, ...NO_CURSORS }, faults);
}

/** Checks that a log with tasks has a checkpoint. */
export async function checkCheckpointExists(audit: Audit, topic: string, tier: number): Promise<void> {
  const [known] = await audit.store.read('checkpoint', [{ topic, tier }]);
  if (known !== null) return;
  const row: CheckpointRow = {
    ...{ topic, tier, version: 1, ...NO_CURSORS, ...NO_COUNTS },
    ...{ largeBytes: 0, largeUntil: 0, leasedAt: null, settledAt: null, openRanges: null, trimMarks: null },
    ...{ lastLeaseCall: 0, lane: null, listedAt: null, timerAt: null },
  };
  audit.report('missing-checkpoint', { topic, tier }, 'it has no row', null);
  await audit.repair({ table: 'checkpoint', before: null, after: row });
  if (!audit.options.repair) return;
  await (tier === DELAYED_TIER ? checkDelayed(audit, row) : checkLog(audit, row));
}

async function count(audit: Audit, log: CheckpointRow): Promise<Tally> {
  const { topic, tier } = log;
  const tally: Counts = { ...NO_COUNTS };
  let untouched: number | null = null;
  let unsettled: number | null = null;
  let uncovered: number | null = null;
  const ranges = openRangesOf(log);
  const gaps = new GapFinder(log, audit.store.segmentSize);
  for (let id = 0; ; ) {
    const limit = pageRowsAt(log, id);
    const rows = await readTasks(audit, 'task', { topic, tier, id }, limit);
    for (const stored of rows) {
      const row = await checkLease(audit, log, stored);
      gaps.add(row);
      if (isSettled(row)) continue;
      unsettled ??= row.id;
      if (isUntouched(row)) untouched ??= row.id;
      else if (!ranges.some(({ from, to }) => from <= row.id && row.id < to)) uncovered ??= row.id;
      if (row.status === 'leased') tally.leased++;
      else {
        tally[row.dueAt === null ? 'ready' : 'delayed']++;
        tally.bytes += taskBytes(row);
        if (row.dueAt === null) tally.readySince = Math.min(tally.readySince ?? row.changedAt, row.changedAt);
      }
      const due = isUntouched(row) ? dueTime(row) : null;
      if (due !== null) tally.wakeAt = Math.min(tally.wakeAt ?? due, due);
    }
    for (const { dueAt } of await purgedAmong(audit, rows)) tally[dueAt === null ? 'purgedReady' : 'purgedDelayed']++;
    await checkTasks(audit, rows);
    if (rows.length < limit)
      return { counts: tally, end: gaps.end, untouched, unsettled, uncovered, gap: gaps.finish() };
    id = rows.at(-1)!.id + 1;
  }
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
  const row = { ...log, ...patch, openRanges: null, version: log.version + 1 };
  // Without marks, the retention of the log's settled tasks begins again.
  if (!areMarksValid(row.trimMarks, row.completionCursor)) row.trimMarks = null;
  // Sets the timer to now. So the next owner loads the topic at once, and corrects its index entries.
  const now = isActive(row) ? audit.store.now() : null;
  await audit.repair({
    table: 'checkpoint',
    before: log,
    after: { ...row, lane: laneOf(row, false), listedAt: now, timerAt: now },
  });
}

const COUNTS = ['ready', 'delayed', 'leased', 'purgedReady', 'purgedDelayed', 'bytes'] as const;
type Counts = { -readonly [C in (typeof COUNTS)[number] | 'wakeAt' | 'readySince']: CheckpointRow[C] };
const NO_COUNTS: Readonly<Counts> = {
  ...{ ready: 0, delayed: 0, leased: 0, purgedReady: 0, purgedDelayed: 0 },
  ...{ bytes: 0, wakeAt: null, readySince: null },
};

const NO_CURSORS = { nextId: 0, scanCursor: 0, completionCursor: 0, trimmed: 0 };

function orderFaults(log: CheckpointRow): readonly [Rule, string][] {
  const { tier, trimmed, completionCursor, scanCursor, nextId } = log;
  // Delayed tasks have no ids.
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

const markFaults = ({ trimMarks, completionCursor }: CheckpointRow): readonly [Rule, string][] =>
  areMarksValid(trimMarks, completionCursor) ? [] : [['wrong-ranges', `the trim marks are ${trimMarks}`]];
