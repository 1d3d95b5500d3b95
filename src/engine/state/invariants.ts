/**
 * The invariants of cursors, counts and leases (Q3, Q4). The engine asserts them in every decision, and when it loads a
 * topic.
 *
 * A violation means a damaged store or a bug. The engine rolls the decision back and quarantines the topic. A
 * quarantined topic can still be read, but each change fails with `topic-damaged`, and workers get none of its tasks.
 * All other topics go on.
 */
import { KNOBS } from '../../core/knobs.ts';
import type { CheckpointRow, TaskRow } from '../../storage/tables.ts';
import { DELAYED_TIER, TABLES } from '../../storage/tables.ts';
import { isSettled } from './task-row.ts';

export class InvariantViolation extends Error {
  override readonly name = 'InvariantViolation';
  readonly topic: string;

  constructor(topic: string, fault: string) {
    super(fault);
    this.topic = topic;
  }
}

/** Asserts a condition about a topic. @param fault describes the violation to an operator @throws InvariantViolation */
export function invariant(holds: boolean, { topic }: { readonly topic: string }, fault: string): asserts holds {
  if (!holds) throw new InvariantViolation(topic, fault);
}

type Checkpoint = Omit<CheckpointRow, 'topic'>;

/**
 * Asserts that a checkpoint agrees with itself and with the open tasks, and that no cursor has moved back.
 * @param before the checkpoint before the decision
 * @param open the number of open tasks
 */
export function assertCheckpoint(before: CheckpointRow, after: Checkpoint, open: number): void {
  const fault = cursorFault(before, after) ?? countFault(after, open);
  if (fault === null) return;
  const { tier, trimmed, completionCursor, scanCursor, nextId, ready, delayed, leased, bytes } = after;
  const values = JSON.stringify({ tier, trimmed, completionCursor, scanCursor, nextId, ready, delayed, leased, bytes });
  throw new InvariantViolation(before.topic, `${fault} in the checkpoint ${values}, with ${open} open tasks`);
}

/** The columns of a checkpoint that always have a number. */
export const INTEGER_COLUMNS = Object.entries(TABLES.checkpoint.columns).flatMap(([name, [type]]) =>
  type === 'integer' ? (name as keyof CheckpointRow) : [],
);

/**
 * Returns the `INTEGER_COLUMNS` that a checkpoint lacks. On Cassandra, any cell can be null. The range checks would
 * miss that, because `0 <= null` is true in JavaScript.
 */
export const missingColumnsOf = (row: CheckpointRow): readonly string[] =>
  INTEGER_COLUMNS.filter((column) => !Number.isInteger(row[column]));

export function assertComplete(row: CheckpointRow): void {
  const [missing] = missingColumnsOf(row);
  if (missing !== undefined)
    throw new InvariantViolation(row.topic, `the checkpoint of tier ${row.tier} has no ${missing}`);
}

export const areCursorsInOrder = ({ trimmed, completionCursor, scanCursor, nextId }: Checkpoint): boolean =>
  0 <= trimmed && trimmed <= completionCursor && completionCursor <= scanCursor && scanCursor <= nextId;

/**
 * Whether damage may have made `nextId` far too high, which would make each walk over the log endless. That is
 * suspected if the log is very long, or has many more ids after the scan cursor than ready tasks. The loader then
 * checks that the last task exists.
 */
export const mayEndEarly = ({ trimmed, scanCursor, nextId, ready }: Checkpoint): boolean =>
  nextId - trimmed > KNOBS.stepRows ** 2 || nextId - scanCursor - ready > KNOBS.stepRows;

function cursorFault(before: Checkpoint, after: Checkpoint): string | null {
  if (!areCursorsInOrder(after)) return 'the cursors are out of order';
  const { trimmed, completionCursor, scanCursor, nextId } = after;
  const hasMovedBack =
    trimmed < before.trimmed ||
    completionCursor < before.completionCursor ||
    scanCursor < before.scanCursor ||
    nextId < before.nextId;
  return hasMovedBack ? 'a cursor has moved back' : null;
}

const isPartOf = (part: number, whole: number): boolean => 0 <= part && part <= whole;

function countFault(checkpoint: Checkpoint, open: number): string | null {
  const { tier, completionCursor, scanCursor, nextId, ready, delayed, leased, bytes } = checkpoint;
  if (!(ready >= 0 && delayed >= 0 && leased >= 0 && bytes >= 0)) return 'a count is negative';
  // Detects a `ready` count that is wrongly 0. With that count, `advanceCursors` would skip all waiting tasks.
  if (ready + delayed === 0 && bytes !== 0) return 'waiting tasks have bytes, but are not counted';
  const { purgedReady, purgedDelayed, purgedLeased } = checkpoint;
  if (!(isPartOf(purgedReady, ready) && isPartOf(purgedDelayed, delayed) && isPartOf(purgedLeased, leased)))
    return 'the counts of purged tasks do not match the unsettled tasks';
  // The checkpoint of delayed tasks has neither ids nor open tasks.
  if (tier === DELAYED_TIER) return null;
  if (open > scanCursor - completionCursor) return 'more tasks are open than lie between the cursors';
  // All leased tasks, and all retries in their back-off (`delayed`), are open. So the remaining open tasks are ready
  // retries. Every other ready task lies after the scan cursor.
  const openReady = open - leased - delayed;
  if (openReady < 0 || openReady > ready) return 'the counts do not match the open tasks';
  return ready - openReady > nextId - scanCursor ? 'more tasks are ready than lie after the scan cursor' : null;
}

/** Asserts that the change of a task is a legal transition. @param before null: the task is new */
export function assertTransition(nextId: number, before: TaskRow | null, after: TaskRow): void {
  if (before === null) invariant(after.id === nextId, after, 'a new task does not have the next id of its log');
  else invariant(!isSettled(before), after, 'a settled task has changed');
  if (after.status !== 'leased') return;
  assertLease(after);
  invariant(before?.status !== 'leased' || before.leaseId === after.leaseId, after, 'a leased task was leased again');
}

/** The row of a leased task. */
export type LeasedRow = TaskRow & { readonly leaseId: string; readonly leasedAt: number; readonly leaseUntil: number };

export const hasWholeLease = ({ leaseId, leasedAt, leaseUntil }: TaskRow): boolean =>
  leaseId !== null && leasedAt !== null && leaseUntil !== null;

export function assertLease(row: TaskRow): asserts row is LeasedRow {
  invariant(row.status === 'leased' && hasWholeLease(row), row, 'a leased task has no lease');
}
