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
   * The key of an overdue delayed task that is due before the checkpoint's `wakeAt`. The delayed promoter would miss
   * this task, because it starts reading at `wakeAt`.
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
  /** A text that identifies the symptom within its topic. The text also appears in the log message. */
  readonly what: string;
  /** The values that identify this occurrence. If a later check finds the same values, the symptom has persisted. */
  readonly evidence: readonly unknown[];
  /** @returns false if the symptom cannot be repaired */
  repair(): unknown;
}
