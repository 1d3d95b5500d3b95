/**
 * An open task was leased and is not settled: a worker has it, or it waits for a retry. Open tasks lie between the
 * completion cursor and the scan cursor. A log keeps the id and the deadline of each, so it needs no rows to move its
 * completion cursor.
 */

import TinyQueue from 'tinyqueue';
import { KNOBS } from '../../core/knobs.ts';
import type { CheckpointRow, TaskRow } from '../../storage/tables.ts';
import { Deadlines, type Recorder } from '../util/deadlines.ts';
import { dueTime, isRetry } from './task-row.ts';

interface Retry {
  readonly id: number;
  /** The retry with the lowest rank is leased first. */
  readonly rank: number;
  isRolledBack: boolean;
}

const byRank = (a: Retry, b: Retry): number => a.rank - b.rank || a.id - b.id;

export class OpenTasks extends Deadlines {
  /** A priority queue of the ready retries. An entry may be outdated, so the caller must check the task's row. */
  #retries: TinyQueue<Retry> | null = null;
  /** How many ids were deleted since `ranges` last computed the ranges. */
  #deletions = 0;
  /** The scan cursor when `ranges` last computed the ranges. */
  #rangesEnd = 0;

  /** Adds an open task, or updates it. @param before its previous row. Null: the task is being loaded */
  track(before: TaskRow | null, after: TaskRow, isOrdered: boolean, undo: Recorder): void {
    this.set(after.id, dueTime(after) ?? Number.POSITIVE_INFINITY, undo);
    if (!isRetry(after) || isRetry(before) || this.#hasSurplusEntry(after.id)) return;
    // In an ordered topic all retries have the same rank, so they are sorted by id.
    const retry = { id: after.id, rank: isOrdered ? 0 : after.changedAt, isRolledBack: false };
    undo.record(Reflect.set, retry, 'isRolledBack', true);
    this.#retries ??= new TinyQueue<Retry>([], byRank);
    this.#retries.push(retry);
  }

  /**
   * Whether `#retries` has grown too long, and already has an entry for this id. `track` then adds no further entry, so
   * that repeated back-offs of one task cannot fill the memory (Q10).
   */
  #hasSurplusEntry(id: number): boolean {
    const entries = this.#retries?.data ?? [];
    return entries.length > 2 * this.size && entries.some((retry) => retry.id === id && !retry.isRolledBack);
  }

  /**
   * Sorts the retries by id, as an ordered topic needs. The loader has sorted them by time, because it did not know the
   * topic's settings yet.
   */
  sortRetriesById(): void {
    this.#retries &&= new TinyQueue(
      this.#retries.data.map((retry) => ({ ...retry, rank: 0 })),
      byRank,
    );
  }

  /**
   * Rebuilds the retry queue from all open tasks, in case a bug has lost an entry. Lease calls later drop the entries
   * that are not ready retries.
   */
  restoreRetries(): void {
    this.#retries = new TinyQueue(
      Array.from(this, (id) => ({ id, rank: 0, isRolledBack: false })),
      byRank,
    );
  }

  override delete(id: number, undo: Recorder): void {
    super.delete(id, undo);
    this.#deletions++;
  }

  /**
   * Call it after the log was loaded. If the load had to read many settled tasks, the log's next commit narrows
   * `CheckpointRow.openRanges`, so that later loads skip them.
   */
  noteLoad(checkpoint: CheckpointRow): void {
    const read = openRangesOf(checkpoint).reduce((sum, { from, to }) => sum + to - from, 0);
    if (read - this.size > KNOBS.openRangeGap) this.#deletions = Number.POSITIVE_INFINITY;
  }

  /**
   * Returns the lowest open id. It takes at most linear time in the number of open tasks.
   * @param from a lower bound of all ids
   */
  lowestFrom(from: number): number {
    for (let id = from; id < from + this.size; id++) if (this.has(id)) return id;
    let lowest = Number.POSITIVE_INFINITY;
    for (const id of this) lowest = Math.min(lowest, id);
    return lowest;
  }

  /** The id of the next retry. Null: no retry is ready. */
  get firstRetry(): number | null {
    while (this.#retries?.peek()?.isRolledBack) this.#retries.pop();
    return this.#retries?.peek()?.id ?? null;
  }

  /** The ids of all ready retries, in any order. Some may be outdated or repeated. */
  get retryIds(): readonly number[] {
    return this.#retries?.data.map(({ id }) => id).filter((id) => this.has(id)) ?? [];
  }

  dropFirstRetry(undo: Recorder): void {
    const retry = this.#retries?.pop();
    if (retry !== undefined) undo.record(() => this.#retries?.push(retry));
  }

  /** Returns the ids of the next `count` retries, and leaves them in the queue. */
  nextRetries(count: number): readonly number[] {
    const next: Retry[] = [];
    while (next.length < count && this.firstRetry !== null) next.push(this.#retries!.pop()!);
    for (const retry of next) this.#retries?.push(retry);
    return next.map(({ id }) => id);
  }

  /**
   * Computes `CheckpointRow.openRanges`: the ranges of ids that contain all open tasks. This needs a sort of all ids,
   * so it is done only after many tasks have been settled.
   * @returns null if too few were settled. The checkpoint's previous ranges are then still correct, because a settled
   * task never opens again
   */
  ranges({ completionCursor, scanCursor }: Pick<CheckpointRow, 'completionCursor' | 'scanCursor'>): string | null {
    // Estimates how many tasks were settled since the ranges were last computed. `passed` also covers tasks that ended
    // without a lease, which `#deletions` does not count.
    const passed = scanCursor - Math.max(completionCursor, this.#rangesEnd) - this.size;
    if (Math.max(this.#deletions, passed) < Math.max(this.size, KNOBS.openRangeGap) / 4) return null;
    [this.#deletions, this.#rangesEnd] = [0, scanCursor];
    const ids = Float64Array.from([...this, scanCursor]).sort();
    const gaps: [from: number, to: number][] = [];
    for (let index = 1; index < ids.length; index++) {
      if (ids[index]! - ids[index - 1]! > KNOBS.openRangeGap) gaps.push([ids[index - 1]! + 1, ids[index]!]);
    }
    const longest = gaps.sort((a, b) => b[1] - b[0] - (a[1] - a[0])).slice(0, KNOBS.openRanges - 1);
    return JSON.stringify([0, ...longest.sort((a, b) => a[0] - b[0]).flat()]);
  }
}

/**
 * The format of `openRanges`. `[0,10,500]` means the ids 0 to 9, and those from 500 up to the scan cursor. A value
 * that does not match is ignored, which is safe because the column only saves reads.
 */
const BOUNDS = /^\[0(,[1-9]\d*)*\]$/;

/** Returns the ranges of ids that a load must read to find all open tasks of a log. `to` is exclusive. */
export function openRangesOf(checkpoint: CheckpointRow): { from: number; to: number }[] {
  const { openRanges, completionCursor, scanCursor } = checkpoint;
  const bounds = JSON.parse(openRanges !== null && BOUNDS.test(openRanges) ? openRanges : '[0]') as readonly number[];
  const ranges = [];
  for (let index = 0; index < bounds.length; index += 2) {
    ranges.push({
      from: Math.max(bounds[index]!, completionCursor),
      to: Math.min(bounds[index + 1] ?? scanCursor, scanCursor),
    });
  }
  return ranges.filter(({ from, to }) => from < to);
}
