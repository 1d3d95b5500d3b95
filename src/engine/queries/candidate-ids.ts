/**
 * Candidates are the ids in a log that may match the state filter of `listTasks`. They let the list skip settled tasks,
 * which pile up while a retry holds the completion cursor back.
 */
import type { TaskState } from '../../api/queue.ts';
import type { Engine } from '../engine.ts';
import type { Log } from '../state/topic.ts';

interface Candidates {
  /** The ids of open tasks, ascending. They lie below `low`. */
  readonly open: Float64Array;
  /** A range of further ids. `high` is exclusive. */
  readonly low: number;
  readonly high: number;
}

export function candidatesOf({ leases }: Engine, log: Log, state: TaskState | undefined): Candidates {
  const { topic, open, trimmed, completionCursor, scanCursor, nextId } = log;
  const high = state === 'leased' || state === 'delayed' || state === 'done' ? scanCursor : nextId;
  const from = (low: number, ids: readonly number[] = []) => ({ open: Float64Array.from(ids).sort(), low, high });
  if (state !== 'ready' && state !== 'delayed' && state !== 'leased')
    return from(state === 'dead' ? completionCursor : trimmed);
  // An evicted or quarantined topic may have wrong entries in `leases`. So every id from the completion cursor on is a
  // candidate.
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
