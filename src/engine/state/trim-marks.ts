/**
 * A trim mark records how far the completion cursor had come at a certain time. Once the mark is older than the
 * retention, the tasks below that position can be deleted without being read. The checkpoint stores the marks, so a
 * restart does not prolong the retention.
 */

export interface TrimMark {
  /** The start of the mark's window. Tasks that are settled in the same time window share one mark. */
  readonly at: number;
  /** The length of the window. All of the mark's tasks were settled by `at + spanMs`. */
  readonly spanMs: number;
  /** The completion cursor at the end of the window. */
  readonly to: number;
  /**
   * The segments (runs of `Store.segmentSize` ids) between the cursors that were fully settled when the window ended.
   * Null: the window is still open.
   */
  readonly segments: readonly number[] | null;
  /** Set if the first of `segments` is partly deleted: the id at which the deletion goes on. */
  readonly partlyTo?: number;
}

/** All logs without marks share this empty list, to save memory. */
export const NO_MARKS: readonly TrimMark[] = [];
export const NO_SEGMENTS: readonly number[] = [];

/** How many values `formatMarks` stores for each mark: `at`, `spanMs` and its position. */
const FIELDS = 3;
/**
 * The most runs of neighbouring segments that are stored for a mark, so that checkpoints stay small. The last runs are
 * kept. If open tasks split the newest segments into more runs, a restart forgets the older ones, and they stay stored.
 */
const STORED_RUNS = 8;

/** A mark's `to`. With settled segments, it is `[to, first, last, …, first, last]`: one pair for each run. */
type Position = number | readonly number[];

function positionOf({ to, segments }: TrimMark): Position {
  const runs: number[] = [];
  for (const segment of segments ?? NO_SEGMENTS) {
    if (runs.at(-1) === segment - 1) runs[runs.length - 1] = segment;
    else runs.push(segment, segment);
  }
  return runs.length === 0 ? to : [to, ...runs.slice(-2 * STORED_RUNS)];
}

const isInRuns = (runs: readonly number[], segment: number): boolean =>
  runs.some((first, at) => at % 2 === 0 && first <= segment && segment <= runs[at + 1]!);

/** Returns the value of `CheckpointRow.trimMarks`. It omits the last position, which follows from the cursors. */
export const formatMarks = (marks: readonly TrimMark[]): string | null =>
  marks.length === 0
    ? null
    : JSON.stringify(marks.flatMap((mark) => [mark.at, mark.spanMs, positionOf(mark)]).slice(0, -1));

/**
 * Parses `CheckpointRow.trimMarks`, as written by `formatMarks`. The last mark's window counts as still open.
 * @param settled the segments that are fully settled now. A mark gets no others, whatever is stored
 */
export function parseMarks(
  text: string,
  completionCursor: number,
  settled: readonly number[],
  now: number,
): readonly TrimMark[] {
  const values = JSON.parse(text) as readonly Position[];
  return Array.from({ length: Math.ceil(values.length / FIELDS) }, (_, index) => {
    const [at = now, spanMs = 0, to, ...runs] = values.slice(FIELDS * index, FIELDS * (index + 1)).flat();
    const segments = runs.length === 0 ? NO_SEGMENTS : settled.filter((segment) => isInRuns(runs, segment));
    // Caps the time at now. It lies in the future if the clock was ahead when it was stored.
    return { at: Math.min(at, now), spanMs, to: to ?? completionCursor, segments: to === undefined ? null : segments };
  });
}

/**
 * Whether stored marks lie in the future, because the clock was ahead when they were written. It also returns true for
 * unreadable marks, so that the caller loads the topic and the load quarantines it.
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
      values.length % FIELDS === 2 &&
      values.every((value, at) => (at % FIELDS < 2 ? Number.isFinite(value) : isPosition(value)))
    );
  } catch {
    return false;
  }
}
