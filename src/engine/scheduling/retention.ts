/**
 * The retention is the time for which a settled task stays in the store. This file decides which tasks can be deleted,
 * and when.
 *
 * A trim mark (`state/trim-marks.ts`) stands for the tasks of a log that were settled in one time window. When the
 * window ends, the mark closes and records the completion cursor. One retention later, the log trimmer deletes:
 * - All tasks below that recorded cursor.
 * - Each segment (run of ids) between the log's cursors that has no open task, unless a later mark lists the segment in
 *   `kept`. So a long-running task holds the completion cursor back, but not the deletion of later tasks (Q5).
 *
 *     open mark ──window over──▶ closed mark ──retention over──▶ tasks deleted
 */
import type { Store } from '../../storage/store.ts';
import type { TaskRow } from '../../storage/tables.ts';
import type { State } from '../state/state.ts';
import type { Log, Topic } from '../state/topic.ts';
import {
  formatMarks,
  keeps,
  NO_MARKS,
  NO_RANGES,
  parseMarks,
  type TrimMark,
  withSegment,
} from '../state/trim-marks.ts';

/**
 * The length of a trim mark's window: a sixteenth of the retention. All tasks that are settled in one window are
 * deleted together, so a task may outlive its retention by this long.
 */
const windowMs = ({ topic }: Log): number => topic.settings.retentionMs / 16;
const trimTime = (log: Log, { at, spanMs }: TrimMark): number =>
  at + Math.max(spanMs, windowMs(log)) + log.topic.settings.retentionMs;

/** An open trim mark is extended up to this far into the future, so that most settlements need not change it. */
const SPAN_STEP_MS = 10_000;
const spanUntil = (log: Log, at: number, now: number): number =>
  Math.floor(Math.min(windowMs(log), now - at + SPAN_STEP_MS));

/** Whether the log's last trim mark is open, and its window includes this time. */
function hasOpenMark(log: Log, settledAt: number): boolean {
  const last = log.marks.at(-1);
  return last?.to === null && settledAt <= last.at + last.spanMs;
}

/**
 * Returns the id below which the log trimmer may delete between the cursors. Such a deletion spares the log's last
 * task, because the loader would report its absence as damage.
 */
export const keptFrom = ({ scanCursor, nextId }: Pick<Log, 'scanCursor' | 'nextId'>): number =>
  Math.min(scanCursor, nextId - 1);

export class Retention {
  readonly #state: State;
  readonly #store: Pick<Store, 'segmentSize' | 'trimRows' | 'fitTrim'>;
  readonly #isTightOnLeases: () => boolean;

  /** @param isTightOnLeases see `MemoryBudget.isTightOnLeases` */
  constructor(
    state: State,
    store: Pick<Store, 'segmentSize' | 'trimRows' | 'fitTrim'>,
    isTightOnLeases: () => boolean,
  ) {
    this.#isTightOnLeases = isTightOnLeases;
    this.#state = state;
    this.#store = store;
  }

  /** Whether the log's open trim mark already covers a task that has just been settled. If not, call `mark`. */
  covers(log: Log, { id, changedAt }: TaskRow): boolean {
    return hasOpenMark(log, changedAt) && !this.#lacksSegmentOf(log, log.marks.at(-1), id);
  }

  /**
   * Makes sure that an open trim mark covers the tasks that the running decision has settled in a log.
   * @param id the settled task. Omit it if only the cursors have moved
   */
  mark(log: Log, now: number, id = 0): void {
    const marks = hasOpenMark(log, now) ? log.marks : this.#opened(log, now, id);
    const last = marks.at(-1);
    if (this.#lacksSegmentOf(log, last, id))
      this.#setMarks(log, marks.with(-1, { ...last!, kept: withSegment(last!.kept, this.#segmentOf(id)) }));
    else if (marks !== log.marks) this.#setMarks(log, marks);
  }

  /** Returns the trim marks of a log that was just loaded. */
  storedMarks(log: Log, now: number): readonly TrimMark[] {
    const text = log.trimMarks ?? (log.completionCursor > log.trimmed ? `[${now},0]` : null);
    if (text === null) return NO_MARKS;
    // Closes the last trim mark if its time window has ended, so that new settlements do not delay its deletions.
    return this.#closed(log, parseMarks(text, now), now);
  }

  /** When the first tasks of a log can be deleted. Infinity: it has no settled tasks to delete. */
  trimAt(log: Log): number {
    return log.marks.length === 0 ? Number.POSITIVE_INFINITY : trimTime(log, log.marks[0]!);
  }

  /** The next time at which `trim` has work in a topic. Infinity: never. */
  nextAt({ logs }: Topic): number {
    let next = Number.POSITIVE_INFINITY;
    for (const log of logs) {
      const [first] = log.marks;
      const last = log.marks.at(-1);
      if (first?.to != null) next = Math.min(next, trimTime(log, first));
      if (last?.to === null) next = Math.min(next, last.at + windowMs(log));
    }
    return next;
  }

  /**
   * Closes the last mark if its window is over, and deletes tasks whose retention is over. All logs of a decision share
   * the budget of `Store.trimRows`.
   */
  trim(log: Log, now: number): void {
    const state = this.#state;
    const { segmentSize, trimRows, fitTrim } = this.#store;
    const marks = [...this.#closed(log, log.marks, now)];
    const holes = new Set(log.holes);
    const rowsLeft = (): number => trimRows - state.trimmedRows;
    /** Deletes as much of a range as the row budget allows. @returns the id up to which the range is deleted */
    const deleteRange = (from: number, to: number): number => {
      if (to <= from) return to;
      const range = { topic: log.topic.name, tier: log.tier, from, to: Math.min(to, from + rowsLeft()) };
      const fitted = fitTrim?.(range, rowsLeft()) ?? { to: range.to, rows: range.to - from };
      state.trim({ ...range, to: fitted.to }, fitted.rows);
      return fitted.to;
    };
    const isAboveTrimmed = (segment: number): boolean => (segment + 1) * segmentSize > log.trimmed;
    for (let [mark] = marks; mark?.to != null && rowsLeft() > 0 && trimTime(log, mark) <= now; [mark] = marks) {
      if (mark.to > log.trimmed) state.edit(log).trimmed = deleteRange(log.trimmed, mark.to);
      const isStored = (segment: number): boolean => isAboveTrimmed(segment) && !holes.has(segment);
      const segments = (mark.left ?? this.#expiredSegments(log, marks.slice(1))).filter(isStored);
      let partlyTo = mark.partlyTo ?? 0;
      for (const segment of segments) {
        if (rowsLeft() <= 0) break;
        const end = (segment + 1) * segmentSize;
        partlyTo = deleteRange(Math.max(end - segmentSize, partlyTo), end);
        if (partlyTo === end) holes.add(segment);
      }
      const left = segments.filter(isStored);
      if (left.length === 0 && log.trimmed >= mark.to) marks.shift();
      else marks[0] = { ...mark, partlyTo, left };
    }
    // Stores the marks and holes once, after the loop. The undo log keeps each replaced value, so storing them for each
    // segment would waste memory.
    if (formatMarks(marks) !== log.trimMarks) state.edit(log).trimMarks = formatMarks(marks);
    state.undo.set(log, 'marks', marks.length === 0 ? NO_MARKS : marks);
    for (const segment of holes) if (!isAboveTrimmed(segment)) holes.delete(segment);
    state.undo.set(log, 'holes', holes.size === 0 ? null : holes);
  }

  /** Counts the segments of a log that still hold tasks. */
  segmentsOf({ trimmed, nextId, holes }: Log): number {
    return trimmed === nextId ? 0 : this.#segmentOf(nextId - 1) - this.#segmentOf(trimmed) + 1 - (holes?.size ?? 0);
  }

  #setMarks(log: Log, marks: readonly TrimMark[]): void {
    this.#state.edit(log).trimMarks = formatMarks(marks);
    this.#state.undo.set(log, 'marks', marks.length === 0 ? NO_MARKS : marks);
  }

  /**
   * Returns the log's trim marks, changed so that an open mark covers `now`. It extends the open mark, or adds a new
   * one. It adds none if a mark would have no tasks to delete.
   */
  #opened(log: Log, now: number, id: number): readonly TrimMark[] {
    const { marks } = log;
    const last = marks.at(-1);
    if (last?.to === null) {
      // Extends the open mark up to now. If the mark would then be longer than `windowMs`, moves its start forward.
      const at = Math.max(last.at, Math.ceil(now - windowMs(log)));
      return marks.with(-1, { ...last, at, spanMs: spanUntil(log, at, now) });
    }
    const mark = { at: now, spanMs: spanUntil(log, now, now), to: null, kept: NO_RANGES };
    const isNeeded =
      log.completionCursor > log.trimmed || this.#hasSegmentsBetweenCursors(log) || this.#lacksSegmentOf(log, mark, id);
    if (!isNeeded) return marks;
    // If memory is tight, a log of a topic with leases grows to at most two marks (Q10). The new mark then replaces the
    // last one, which only delays some deletions.
    const mustNotGrow = marks.length > 1 && log.topic.hasLeases && this.#isTightOnLeases();
    return mustNotGrow ? marks.with(-1, { ...mark, kept: last!.kept }) : marks.concat(mark);
  }

  /** Returns the trim marks, with the last one closed if its time window is over. */
  #closed(log: Log, marks: readonly TrimMark[], now: number): readonly TrimMark[] {
    const last = marks.at(-1);
    if (last?.to !== null || last.at + windowMs(log) > now) return marks;
    return marks.with(-1, { ...last, to: log.completionCursor });
  }

  /**
   * Whether the segment of a task that was just settled must still be added to `mark.kept`, to protect it during its
   * retention. Segments up to the completion cursor need no such protection.
   */
  #lacksSegmentOf(log: Log, mark: TrimMark | undefined, id: number): boolean {
    const segment = this.#segmentOf(id);
    return mark !== undefined && segment > this.#segmentOf(log.completionCursor) && !keeps(mark, segment);
  }

  /** Returns the segments between the cursors that have no open task, and that none of `marks` keeps. */
  #expiredSegments(log: Log, marks: readonly TrimMark[]): readonly number[] {
    if (!this.#hasSegmentsBetweenCursors(log)) return [];
    const occupied = new Set(Array.from(log.open ?? [], (id) => this.#segmentOf(id)));
    const first = this.#segmentOf(log.completionCursor) + 1;
    const between = Array.from({ length: this.#segmentOf(keptFrom(log)) - first }, (_, index) => first + index);
    const settled = between.filter((segment) => !occupied.has(segment));
    return settled.filter((segment) => !marks.some((mark) => keeps(mark, segment)));
  }

  #hasSegmentsBetweenCursors(log: Log): boolean {
    return this.#segmentOf(keptFrom(log)) > this.#segmentOf(log.completionCursor) + 1;
  }

  #segmentOf(id: number): number {
    return Math.floor(id / this.#store.segmentSize);
  }
}
