/**
 * The messages between the two halves of the completion scanner. The scanner reads all checkpoints, and reports each
 * active log to its owner. The owner's rescuer looks for symptoms in that log, repairs them, and counts the repairs.
 */
import type { ScannerStatus } from '../api/types.ts';
import type { CheckpointRow, KeyOf } from '../storage/tables.ts';

/** An active log, healthy or not, with the completion scanner's findings. */
export interface ScannedLog extends KeyOf<'checkpoint'> {
  /** Open tasks whose lease, back-off or time to live is over. */
  readonly stalledIds: readonly number[];
  /** Whether the completion cursor should have moved on, because the task at the cursor is not open. */
  readonly isCursorStuck: boolean;
  /**
   * An overdue delayed task that the delayed promoter would miss. The promoter starts reading at the checkpoint's
   * `wakeAt`, and this task is due before that.
   */
  readonly hidden?: KeyOf<'delayed'>;
  readonly isUnindexed: boolean;
}

export type Repairs = ScannerStatus['repairs'];
export const NO_REPAIRS: Repairs = { stalledTasks: 0, completionCursors: 0, indexEntries: 0, timers: 0, wakeUps: 0 };

export function sumOfRepairs(parts: readonly Repairs[]): Repairs {
  const sum = { ...NO_REPAIRS };
  for (const part of parts) for (const kind of Object.keys(sum) as (keyof Repairs)[]) sum[kind] += part[kind];
  return sum;
}

/** How long after its due time work counts as overdue. */
const OVERDUE_MS = 1_000;

export const isOverdue = (at: number | null, now: number): boolean => at !== null && at + OVERDUE_MS <= now;

export const isBeforeWakeUp = ({ dueAt }: KeyOf<'delayed'>, { wakeAt }: Pick<CheckpointRow, 'wakeAt'>): boolean =>
  wakeAt === null || dueAt < wakeAt;

/** Overdue work that no service is handling, or a missing index entry. */
export interface Symptom {
  readonly kind: keyof Repairs;
  readonly topic: string;
  /** Identifies the symptom within its topic. It also appears in the log message. */
  readonly what: string;
  /** The values that identify this occurrence. If a later check finds the same values, the symptom has persisted. */
  readonly evidence: readonly unknown[];
  /** @returns false if the symptom cannot be repaired */
  repair(): unknown;
}
