/**
 * A trim mark records which tasks of a log were settled in a time window. Once the mark is older than the retention,
 * those tasks can be deleted without being read. The checkpoint stores the marks, so a restart does not prolong the
 * retention.
 */

/** Consecutive segments. A segment is a run of `Store.segmentSize` ids. */
type SegmentRange = readonly [first: number, last: number];

export interface TrimMark {
  /** The start of the mark's window. Tasks that are settled in the same time window share one mark. */
  readonly at: number;
  /** The length of the window. All of the mark's tasks were settled by `at + spanMs`. */
  readonly spanMs: number;
  /** The completion cursor at the end of the window. Null: the window is still open. */
  readonly to: number | null;
  /**
   * The segments in which a task was settled during the window, as ascending ranges that may cover more. They must not
   * be deleted until this mark is older than the retention. Only segments after the completion cursor's are added.
   */
  readonly kept: readonly SegmentRange[];
  /** The segments between the cursors that still await deletion, once the mark's retention is over. Not stored. */
  readonly left?: readonly number[];
  /** If the first segment of `left` is partly deleted: the id at which its deletion resumes. Not stored. */
  readonly partlyTo?: number;
}

/** All logs without marks share these empty lists, to save memory. */
export const NO_MARKS: readonly TrimMark[] = [];
export const NO_RANGES: readonly SegmentRange[] = [];

/** How many values `formatMarks` stores for each mark: `at`, `spanMs`, and a `Position` with `to` and `kept`. */
const FIELDS = 3;
/** The most ranges in `TrimMark.kept`, so that checkpoints stay small. */
const MAX_RANGES = 16;

export const keeps = ({ kept }: TrimMark, segment: number): boolean =>
  kept.some(([first, last]) => first <= segment && segment <= last);

/** Adds a new segment to the ranges. Beyond `MAX_RANGES`, it merges the two closest ranges. */
export function withSegment(ranges: readonly SegmentRange[], segment: number): readonly SegmentRange[] {
  let sorted = [...ranges, [segment, segment] as const].sort((a, b) => a[0] - b[0]);
  while (sorted.length > 1) {
    const gaps = sorted.slice(1).map(([first], index) => first - sorted[index]![1] - 1);
    const at = gaps.indexOf(Math.min(...gaps));
    if (gaps[at]! > 0 && sorted.length <= MAX_RANGES) break;
    sorted = sorted.toSpliced(at, 2, [sorted[at]![0], sorted[at + 1]![1]]);
  }
  return sorted;
}

/**
 * The stored form of a mark's `to` and `kept`: just `to`, or `[to, first, last, …]` with a pair for each kept range.
 */
type Position = number | readonly number[];

/** Returns the value of `CheckpointRow.trimMarks`. It omits the last mark's `to`, which follows from the cursors. */
export function formatMarks(marks: readonly TrimMark[]): string | null {
  const values = marks.flatMap(({ at, spanMs, to, kept }, index): readonly Position[] => {
    const isLast = index === marks.length - 1;
    if (kept.length > 0) return [at, spanMs, [isLast ? 0 : to!, ...kept.flat()]];
    return isLast ? [at, spanMs] : [at, spanMs, to!];
  });
  return values.length === 0 ? null : JSON.stringify(values);
}

/** Parses `CheckpointRow.trimMarks`, as written by `formatMarks`. The last mark's window counts as still open. */
export function parseMarks(text: string, now: number): readonly TrimMark[] {
  const values = JSON.parse(text) as readonly Position[];
  const count = Math.ceil(values.length / FIELDS);
  return Array.from({ length: count }, (_, index) => {
    const [at = now, spanMs = 0, to = 0, ...bounds] = values.slice(FIELDS * index, FIELDS * (index + 1)).flat();
    const kept = bounds.flatMap((first, i): SegmentRange[] => (i % 2 === 0 ? [[first, bounds[i + 1]!]] : []));
    // Caps `at` at `now`. A stored time lies in the future if the clock was ahead when it was written.
    return { at: Math.min(at, now), spanMs, to: index === count - 1 ? null : to, kept: kept.length ? kept : NO_RANGES };
  });
}

/**
 * Whether a stored mark lies in the future, because the clock was ahead when it was written. Also returns true if the
 * marks are unreadable. The caller then loads the topic, and the load quarantines it.
 */
export function areMarksAhead(text: string | null, now: number): boolean {
  try {
    return (
      text !== null && (JSON.parse(text) as readonly number[]).some((value, at) => at % FIELDS === 0 && value > now)
    );
  } catch {
    return true;
  }
}

/** Whether stored marks have the format of `formatMarks`, and none lies beyond `maxId`. */
export function areMarksValid(text: string | null, maxId: number): boolean {
  if (text === null) return true;
  try {
    const values = JSON.parse(text) as readonly Position[];
    const isPosition = (position: Position): boolean => {
      const numbers = [position].flat();
      return numbers.length % 2 === 1 && numbers.every(Number.isInteger) && numbers[0]! <= maxId;
    };
    return (
      (values.length % FIELDS === 2 || Array.isArray(values.at(-1))) &&
      values.every((value, at) => (at % FIELDS < 2 ? Number.isFinite(value) : isPosition(value)))
    );
  } catch {
    return false;
  }
}
