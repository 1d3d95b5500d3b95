/**
 * Candidates are the ids in a log that may match the state filter of `listTasks`. The list reads only candidates, so it
 * can skip settled tasks. Many of those can pile up between the cursors while one task awaits a retry.
 */
import type { TaskState } from '../../api/queue.ts';
import type { Engine } from '../engine.ts';
import type { Log } from '../state/topic.ts';

interface Candidates {
  /** The candidates that are open tasks, in ascending order. All of them are below `low`. */
  readonly open: Float64Array;
  /** Every id from `low` up to, but not including, `high` is a candidate too. */
  readonly low: number;
  readonly high: number;
}

export function candidatesOf({ leases }: Engine, log: Log, state: TaskState | undefined): Candidates {
  const { topic, open, trimmed, completionCursor, scanCursor, nextId } = log;
  const high = state === 'leased' || state === 'delayed' || state === 'done' ? scanCursor : nextId;
  const from = (low: number, ids: readonly number[] = []) => ({ open: Float64Array.from(ids).sort(), low, high });
  if (state !== 'ready' && state !== 'delayed' && state !== 'leased')
    return from(state === 'dead' ? completionCursor : trimmed);
  // Does not trust `leases` for a topic that is evicted (`group` is null) or quarantined. Instead, treats every id from
  // the completion cursor on as a candidate.
  if (open === null || topic.group === null || topic.damage !== null) return from(completionCursor);
  if (state === 'ready') return from(scanCursor, open.retryIds);
  const ids = [...open].filter((id) => leases.isLeased(log, id) === (state === 'leased'));
  return from(scanCursor, ids);
}

/** The lowest candidate id at or above `from`. Null: there is none. */
export const firstFrom = ({ open, low, high }: Candidates, from: number): number | null =>
  open.find((id) => id >= from) ?? (Math.max(low, from) < high ? Math.max(low, from) : null);

/** The highest candidate id below `to`. Null: there is none. */
export const lastBefore = ({ open, low, high }: Candidates, to: number): number | null =>
  Math.min(high, to) > low ? Math.min(high, to) - 1 : (open.findLast((id) => id < to) ?? null);
