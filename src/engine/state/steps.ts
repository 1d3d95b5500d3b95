/**
 * A step is the part of some long work that one decision does. Other calls run between the steps (Q10).
 *
 * All rows of a step are in memory at the same time, and on Cassandra a row includes its payload. So a step is bounded
 * both in rows and in bytes. The size is known before the read, because a log's checkpoint says which tasks may be
 * large.
 */
import { KNOBS } from '../../core/knobs.ts';
import type { CheckpointRow, KeyOf } from '../../storage/tables.ts';
import { DecisionTooLargeError } from './decision-too-large.ts';
import type { Log, Topic } from './topic.ts';

type RowSizes = Pick<CheckpointRow, 'largeBytes' | 'largeUntil'>;

/** The limits of one step: its number of rows, and the total size of its large rows. See `StepScheduler`. */
interface StepLimits {
  readonly rows: number;
  readonly bytes: number;
}

const fullStep = (): StepLimits => ({ rows: KNOBS.stepRows, bytes: KNOBS.stepBytes });

/**
 * An upper bound for the size of the task with this id, and of all later ones. 0: these tasks are known to be small.
 */
export const largeBytesAt = (log: RowSizes | undefined, id: number): number =>
  log !== undefined && id < log.largeUntil ? log.largeBytes : 0;

/** How many tasks of a log, starting at an id, fit into `maxBytes`. Infinity: they are all small. */
export const rowsWithinBytes = (log: RowSizes, from: number, maxBytes = KNOBS.stepBytes): number =>
  Math.max(1, Math.floor(maxBytes / largeBytesAt(log, from)));

/**
 * Estimates the total size of the large rows among `count` tasks of a log, starting at the id `from`. Each task counts
 * as the log's largest row. From the scan cursor on, it counts at most as the average waiting task.
 */
export function likelyBytesOf(
  log: RowSizes & Pick<CheckpointRow, 'bytes' | 'ready' | 'delayed' | 'scanCursor'>,
  from: number,
  count: number,
): number {
  const waiting = log.ready + log.delayed;
  const isWaiting = from >= log.scanCursor && waiting > 0;
  return count * Math.min(largeBytesAt(log, from), isWaiting ? log.bytes / waiting : Number.POSITIVE_INFINITY);
}

/** How many tasks of a log, starting at an id, one step may read. */
export const stepSize = (log: RowSizes, from: number, { rows, bytes }: StepLimits = fullStep()): number =>
  Math.min(rows, rowsWithinBytes(log, from, bytes));

/** An upper bound for the size of a task's row. 0: the row is small, or its topic is not resident. */
export const largeBytesOf = (topics: ReadonlyMap<string, Topic>, { topic, tier, id }: KeyOf<'task'>): number =>
  largeBytesAt(topics.get(topic)?.find(tier), id);

/**
 * Runs a step of up to `count` items. Each time the decision is too large, retries with a quarter of the items.
 * @param run gets the number of items, and the byte limit for its decision. A single item cannot be split, so it gets
 * no limit
 */
export async function withShrinking<A>(
  count: number,
  run: (count: number, maxBytes: number | undefined) => Promise<A>,
): Promise<A> {
  try {
    return await run(count, count > 1 ? 4 * KNOBS.stepBytes : undefined);
  } catch (error) {
    if (!(error instanceof DecisionTooLargeError) || count <= 1) throw error;
    return withShrinking(Math.ceil(count / 4), run);
  }
}

/** Returns the leading items whose total size fits into a step, but at least one item. */
export function withinBytes<T>(
  items: readonly T[],
  bytesOf: (item: T) => number,
  maxBytes = KNOBS.stepBytes,
): readonly T[] {
  let bytes = 0;
  const end = items.findIndex((item) => {
    bytes += bytesOf(item);
    return bytes > maxBytes;
  });
  return end < 0 ? items : items.slice(0, Math.max(1, end));
}

/** Splits a list into steps. @param bytesOf an upper bound for the size of an item's row */
export function* inSteps<T>(
  items: readonly T[],
  bytesOf: (item: T) => number,
  limits: StepLimits = fullStep(),
): Generator<readonly T[]> {
  for (let from = 0; from < items.length;) {
    const step = withinBytes(items.slice(from, from + limits.rows), bytesOf, limits.bytes);
    from += step.length;
    yield step;
  }
}

/**
 * Yields the keys of all tasks of a log that may be unsettled, in steps. It skips the settled tasks between the
 * cursors.
 * @param limits may change between steps
 */
export function* stepsOf(log: Log, limits: StepLimits): Generator<readonly KeyOf<'task'>[]> {
  const { topic, tier, scanCursor, nextId } = log;
  const keyOf = (id: number): KeyOf<'task'> => ({ topic: topic.name, tier, id });
  for (const ids of inSteps([...(log.open ?? [])], (id) => largeBytesAt(log, id), limits)) yield ids.map(keyOf);
  for (let from = scanCursor; from < nextId;) {
    const length = Math.min(stepSize(log, from, limits), nextId - from);
    yield Array.from({ length }, (_, index) => keyOf(from + index));
    from += length;
  }
}

/**
 * Returns the block of a task id. A block is a run of `KNOBS.stepRows` ids. The task expirer tracks one expiry time for
 * each block.
 */
export const blockOf = (id: number): number => Math.floor(id / KNOBS.stepRows);
