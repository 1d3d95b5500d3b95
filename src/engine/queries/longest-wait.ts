/**
 * A topic's longest wait is the time since its oldest ready task became ready. A checkpoint's `readySince` may be
 * earlier than that, because it is updated without reading the next task's row. So for an exact value, queries read the
 * first tasks of the log.
 */
import { TIERS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { KeyOf, TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { isRetry, isUntouched } from '../state/task-row.ts';
import { type Log, type Topic, taskIn } from '../state/topic.ts';

/** A query reads this many retries of a log, because the first ones may have been cancelled. */
const RETRIES_READ = 4;

/** The candidates for the oldest ready task of a log: the task at the scan cursor, and the next retries. */
export interface Front {
  readonly head: KeyOf<'task'> | null;
  readonly retries: readonly KeyOf<'task'>[];
  /** A lower bound for the time at which any ready task of the log became ready. */
  readonly bound: number;
}

/** @returns null: no task of the log waits for a worker */
export function frontOf(log: Log): Front | null {
  const { topic, tier, scanCursor, nextId, readySince } = log;
  if (tier >= TIERS || readySince === null) return null;
  const keyOf = (id: number) => ({ topic: topic.name, tier, id });
  return {
    head: scanCursor < nextId ? keyOf(scanCursor) : null,
    retries: (log.open?.nextRetries(RETRIES_READ) ?? []).map(keyOf),
    bound: readySince,
  };
}

const keysOf = ({ head, retries }: Front): readonly KeyOf<'task'>[] => (head === null ? retries : [head, ...retries]);

/** When the oldest ready task of a log became ready. Falls back to the bound if the rows cannot tell. */
export function waitingSince(front: Front, rowOf: (key: KeyOf<'task'>) => TaskRow | null): number {
  const ready = keysOf(front)
    .map(rowOf)
    .filter((row) => row !== null && (isUntouched(row) || isRetry(row)));
  const since = Math.min(...ready.map((row) => row!.changedAt));
  return Number.isFinite(since) ? since : front.bound;
}

/**
 * The longest wait of each topic at the time of the call, in milliseconds. It loads nothing into the cache.
 * @returns 0 for a topic without a ready task
 */
export async function longestWaits({ store, env }: Engine, topics: readonly Topic[]): Promise<readonly number[]> {
  const now = env.now();
  const rows = new Map<KeyOf<'task'>, TaskRow | null>();
  const uncached: KeyOf<'task'>[] = [];
  const frontsOf = (log: Log): readonly Front[] => {
    const front = frontOf(log);
    if (front === null) return [];
    // While the very first task of a log waits, the bound is that task's own time. So no row needs to be read.
    if (log.scanCursor === 0) return [{ ...front, head: null }];
    for (const key of keysOf(front)) {
      const row = taskIn(log, key.id);
      if (row === undefined) uncached.push(key);
      else rows.set(key, row);
    }
    return [front];
  };
  const fronts = topics.map(({ logs }) => logs.flatMap(frontsOf));
  for (let from = 0; from < uncached.length; from += KNOBS.queryReadRows) {
    const keys = uncached.slice(from, from + KNOBS.queryReadRows);
    for (const [index, row] of (await store.read('task', keys)).entries()) rows.set(keys[index]!, row);
  }
  const waitOf = (front: Front): number => now - waitingSince(front, (key) => rows.get(key) ?? null);
  return fronts.map((ofTopic) => Math.max(0, ...ofTopic.map(waitOf)));
}
