/**
 * Decides which settled tasks can be deleted, and when.
 *
 * No task has to be read for that. Now and then, a log notes its completion cursor and the time. When the retention is over,
 * all tasks below that mark are deleted. A task that takes long holds the completion cursor back. Above it, whole segments are
 * deleted if they had no open task at that time. The row of the log stores the marks, so a restart does not prolong the retention.
 *
 *     mark ──window over──▶ closed segments noted ──retention over──▶ deleted
 */
import type { TrimmedRange } from '../../storage/store.ts';
import { type Log, type Mark, NO_MARKS, type Topic } from '../state/topic.ts';
import type { TimerQueue } from './timer-queue.ts';

/** Tasks that were settled within so long are deleted together. */
const windowOf = ({ topic }: Log): number => topic.settings.retentionMs / 16;

const NO_SEGMENTS: readonly number[] = [];

/** The value of `LogRow.trimMarks`. */
const textOf = (marks: readonly Mark[]): string | null =>
  marks.length === 0 ? null : JSON.stringify(marks.flatMap(({ at, to }) => [at, to]).slice(0, -1));

export class Retention {
  readonly #segmentSize: number;
  readonly #alarms: TimerQueue<string>;
  readonly #rowsAtOnce: number;
  /** Of logs in which a segment is partly deleted: up to which id. */
  readonly #partly = new Map<Log, number>();

  /** @param rowsAtOnce so many rows are deleted together at the most */
  constructor(segmentSize: number, rowsAtOnce: number, timers: TimerQueue<string>) {
    this.#segmentSize = segmentSize;
    this.#rowsAtOnce = rowsAtOnce;
    this.#alarms = timers;
  }

  /** A task of the log may have been settled. The row of the log must be part of the next commit. */
  mark(log: Log, now: number): void {
    const last = log.marks.at(-1);
    if (last !== undefined && last.closed === null) {
      last.to = log.completionCursor;
      if (now <= last.at + windowOf(log)) return;
      // The alarm that closes the window is late.
      last.at = Math.ceil(now - windowOf(log));
    } else if (log.completionCursor > log.trimmed || this.#hasSegmentsBetween(log)) {
      log.marks = log.marks.concat({ at: now, to: log.completionCursor, closed: null });
      this.arm(log.topic);
    } else return;
    log.trimMarks = textOf(log.marks);
  }

  /** Takes the marks from the row of the log: after a load, or after the store has refused a commit. */
  restore(log: Log, now: number): void {
    const stored = JSON.parse(
      log.trimMarks ?? (log.completionCursor > log.trimmed ? `[${now}]` : '[]'),
    ) as readonly number[];
    const marks = Array.from({ length: Math.ceil(stored.length / 2) }, (_, index): Mark => {
      const to = stored[2 * index + 1];
      // A stored time lies in the future if the clock was ahead then.
      return {
        at: Math.min(stored[2 * index]!, now),
        to: to ?? log.completionCursor,
        closed: to === undefined ? null : NO_SEGMENTS,
      };
    });
    log.marks = marks.length === 0 ? NO_MARKS : marks;
    // Otherwise the next settlement would join an old mark, and prolong the retention of its tasks.
    this.#close(log, now);
    this.arm(log.topic);
  }

  arm({ name, logs }: Topic): void {
    let next = Number.POSITIVE_INFINITY;
    for (const log of logs) {
      const [first, last] = [log.marks[0], log.marks.at(-1)];
      if (first?.closed != null) next = Math.min(next, first.at + windowOf(log) + log.topic.settings.retentionMs);
      if (last?.closed === null) next = Math.min(next, last.at + windowOf(log));
    }
    this.#alarms.set(name, next);
  }

  /** Whether `take` will change the row of the log. */
  isDue(log: Log, now: number): boolean {
    return log.marks.length > 0 && log.marks[0]!.at + windowOf(log) + log.topic.settings.retentionMs <= now;
  }

  /** The next ranges of a log that can be deleted by now. It also notes closed segments, for later. */
  take(log: Log, now: number): readonly TrimmedRange[] {
    const { topic, tier } = { topic: log.topic.name, tier: log.tier };
    const size = this.#segmentSize;
    this.#close(log, now);
    if (!this.isDue(log, now)) return [];
    const ranges: TrimmedRange[] = [];
    let left = this.#rowsAtOnce;
    /** @returns how far it got */
    const trim = (from: number, to: number): number => {
      const end = Math.min(to, from + left);
      if (end > from) ranges.push({ topic, tier, from, to: end });
      left -= end - from;
      return end;
    };
    while (left > 0 && this.isDue(log, now)) {
      const [{ to, closed }, ...later] = log.marks as [Mark, ...Mark[]];
      if (to > log.trimmed) log.trimmed = trim(log.trimmed, to);
      const segment = closed!.find((one) => segmentEnd(one, size) > log.trimmed && !log.holes?.has(one));
      if (segment === undefined) {
        if (log.trimmed >= to) log.marks = later;
        continue;
      }
      const [start, behind] = [segmentStart(segment, size), segmentEnd(segment, size)];
      const begun = this.#partly.get(log) ?? start;
      const end = trim(begun > start && begun < behind ? begun : start, behind);
      if (end < behind) this.#partly.set(log, end);
      else {
        this.#partly.delete(log);
        log.holes ??= new Set();
        log.holes.add(segment);
      }
    }
    for (const segment of log.holes ?? []) if (segmentEnd(segment, size) <= log.trimmed) log.holes!.delete(segment);
    if (log.holes?.size === 0) log.holes = null;
    log.trimMarks = textOf(log.marks);
    return ranges;
  }

  /** How many segments of a log hold tasks. */
  segmentsOf({ trimmed, nextId, holes }: Log): number {
    if (trimmed === nextId) return 0;
    const size = this.#segmentSize;
    return segmentOf(nextId - 1, size) - segmentOf(trimmed, size) + 1 - (holes?.size ?? 0);
  }

  /** Closes the last mark if its window is over. */
  #close(log: Log, now: number): void {
    const last = log.marks.at(-1);
    if (last?.closed !== null || last.at + windowOf(log) > now) return;
    const size = this.#segmentSize;
    last.closed = this.#hasSegmentsBetween(log)
      ? closableSegments(log.completionCursor, log.scanCursor, log.open ?? [], size)
      : NO_SEGMENTS;
  }

  #hasSegmentsBetween({ completionCursor, scanCursor }: Log): boolean {
    return segmentOf(scanCursor, this.#segmentSize) > segmentOf(completionCursor, this.#segmentSize) + 1;
  }
}

const segmentOf = (id: number, size: number): number => Math.floor(id / size);
const segmentStart = (segment: number, size: number): number => segment * size;
const segmentEnd = (segment: number, size: number): number => (segment + 1) * size;

/** Segments between the cursors in which every task is settled. */
function closableSegments(
  completionCursor: number,
  scanCursor: number,
  open: Iterable<number>,
  size: number,
): readonly number[] {
  const first = segmentOf(completionCursor, size) + 1;
  const behind = segmentOf(scanCursor, size);
  if (first >= behind) return [];
  const occupied = new Set<number>();
  for (const id of open) occupied.add(segmentOf(id, size));
  return Array.from({ length: behind - first }, (_, index) => first + index).filter(
    (segment) => !occupied.has(segment),
  );
}
