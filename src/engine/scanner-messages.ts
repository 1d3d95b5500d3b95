/** The messages between the two halves of the completion scanner: the walk sends suspects, and the owner answers with repairs. */
import type { ScannerStatus } from '../api/types.ts';
import type { KeyOf } from '../storage/tables.ts';

/** An active log, with the findings of the walk. */
export interface Suspect extends KeyOf<'checkpoint'> {
  /** Open tasks whose lease, back-off or time to live is over. */
  readonly stalledIds: readonly number[];
  /** The task at the completion cursor is not open. */
  readonly isCursorStuck: boolean;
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

/** Overdue work that no service is handling, or a missing index entry. */
export interface Symptom {
  readonly kind: keyof Repairs;
  readonly topic: string;
  /** Identifies the symptom within its topic. It also appears in the log message. */
  readonly what: string;
  /**
   * The values that identify this occurrence. Two examinations have seen the same symptom if all values are identical.
   */
  readonly evidence: readonly unknown[];
  /** @returns false if the symptom cannot be repaired */
  repair(): unknown;
}
