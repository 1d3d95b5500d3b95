/**
 * A topic's longest wait is the time since its oldest ready task became ready. A checkpoint's `readySince` is only a
 * lower bound for that moment, because the engine updates it without reading the next task's row. To get the exact
 * wait, queries read the rows of the log's first waiting tasks.
 */
import { TIERS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { KeyOf, TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { withReserved } from '../state/read-budget.ts';
import { largeBytesAt, withinBytes } from '../state/steps.ts';
import { isRetry, isUntouched } from '../state/task-row.ts';
import { type Log, type Topic, taskIn } from '../state/topic.ts';

/** How many of a log's next retries a query reads. It reads several, because the first ones may have been cancelled. */
const RETRIES_READ = 4;

/** The candidates for the oldest ready task of a log: the task at the scan cursor, and the next retries. */
export interface Front {
  readonly head: KeyOf<'task'> | null;
  readonly retries: readonly KeyOf<'task'>[];
  /** A lower bound for the time at which any ready task of the log became ready. */
  readonly bound: number;
}

/** Returns the candidates for the log's oldest ready task. Null: no task of the log waits for a worker. */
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

/** When a task became ready. Infinity: it is not ready. */
export const readySinceOf = (row: TaskRow | null): number =>
  row !== null && (isUntouched(row) || isRetry(row)) ? row.changedAt : Number.POSITIVE_INFINITY;

/**
 * When the oldest ready task of a log became ready. Returns `front.bound` if none of the tasks in `front` is ready.
 * @param sinceOf looks up a task's row, and returns `readySinceOf(row)`
 */
export function waitingSince(front: Front, sinceOf: (key: KeyOf<'task'>) => number): number {
  const since = Math.min(...keysOf(front).map(sinceOf));
  return Number.isFinite(since) ? since : front.bound;
}

/**
 * The longest wait of each topic at the time of the call, in milliseconds. It loads nothing into the cache.
 * @returns 0 for a topic without a ready task
 */
export async function longestWaits(engine: Engine, topics: readonly Topic[]): Promise<readonly number[]> {
  const now = engine.env.now();
  // When each task became ready. The map holds these times instead of the rows, because rows may be large.
  const times = new Map<KeyOf<'task'>, number>();
  const uncached: { readonly key: KeyOf<'task'>; readonly bytes: number }[] = [];
  const frontsOf = (log: Log): readonly Front[] => {
    const front = frontOf(log);
    if (front === null) return [];
    // If the log's very first task still waits, `front.bound` is exact, so that task's row need not be read.
    if (log.scanCursor === 0) return [{ ...front, head: null }];
    for (const key of keysOf(front)) {
      const row = taskIn(log, key.id);
      if (row === undefined) uncached.push({ key, bytes: largeBytesAt(log, key.id) });
      else times.set(key, readySinceOf(row));
    }
    return [front];
  };
  const fronts = topics.map(({ logs }) => logs.flatMap(frontsOf));
  while (uncached.length > 0) {
    const step = uncached.splice(0, withinBytes(uncached.slice(0, KNOBS.queryReadRows), ({ bytes }) => bytes).length);
    const [keys, bytes] = [step.map(({ key }) => key), step.reduce((sum, { bytes }) => sum + bytes, 0)];
    const { topic } = keys[0]!;
    await withReserved(engine.loader.budget.rows, topic, bytes, async () => {
      for (const [at, row] of (await engine.store.read('task', keys)).entries())
        times.set(keys[at]!, readySinceOf(row));
    });
    if (uncached.length > 0) await engine.topicScan.pause(topic);
  }
  const waitOf = (front: Front): number => now - waitingSince(front, (key) => times.get(key)!);
  return fronts.map((ofTopic) => Math.max(0, ...ofTopic.map(waitOf)));
}
