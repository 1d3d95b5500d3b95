/**
 * A gap is a range of ids without rows in a log. It means lost tasks, unless the log trimmer may have deleted them.
 *
 * The trimmer deletes:
 * - All ids below `trimmed`.
 * - Fully settled segments (runs of ids) between `trimmed` and the scan cursor, except the log's first and last.
 *
 * It deletes a segment from front to back, so an unfinished deletion leaves a gap at the segment's start.
 */
import { keptFrom } from '../engine/scheduling/retention.ts';
import { isSettled } from '../engine/state/task-row.ts';
import type { CheckpointRow, TaskRow } from '../storage/tables.ts';

/** The missing ids from `from` up to, but excluding, `to`. */
export type Gap = readonly [from: number, to: number];

/** Finds the first gap in a log that the trimmer cannot have caused. */
export class GapFinder {
  /** The id after the last row so far. */
  end: number;
  readonly #log: CheckpointRow;
  readonly #segmentSize: number;
  #lost: Gap | null = null;
  /**
   * The latest gap that the trimmer may have caused. `add` counts the gap as lost if an unsettled task follows it in
   * the same segment, because the trimmer deletes only fully settled segments.
   */
  #doubtful: Gap | null = null;

  constructor(log: CheckpointRow, segmentSize: number) {
    this.#log = log;
    this.#segmentSize = segmentSize;
    this.end = Math.max(0, log.trimmed);
  }

  /** Call it for each row of the log, in the order of their ids. */
  add(row: TaskRow): void {
    this.#skipTo(row.id);
    this.end = Math.max(this.end, row.id + 1);
    const gap = this.#doubtful;
    if (gap !== null && !isSettled(row) && row.id < this.#segmentEnd(gap[1] - 1)) this.#lost ??= gap;
  }

  /** Returns the first loss, after all rows were added. Null: no row is lost. */
  finish(): Gap | null {
    this.#skipTo(this.#log.nextId);
    return this.#lost;
  }

  #skipTo(to: number): void {
    const from = this.end;
    if (to <= from) return;
    const { trimmed, completionCursor } = this.#log;
    const size = this.#segmentSize;
    const beginsSegment = from >= size && (from === trimmed || from % size === 0);
    // A gap that includes the completion cursor is a loss. That cursor points to the first unsettled task, and the
    // trimmer deletes only settled tasks.
    const hasOpenTask = from <= completionCursor && completionCursor < to;
    if (beginsSegment && !hasOpenTask && this.#segmentEnd(to - 1) <= keptFrom(this.#log)) this.#doubtful = [from, to];
    else this.#lost ??= [from, to];
  }

  #segmentEnd(id: number): number {
    return id - (id % this.#segmentSize) + this.#segmentSize;
  }
}
