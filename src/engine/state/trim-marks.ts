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

/** How many numbers `formatMarks` stores for each mark: `at`, `spanMs` and `to`. */
const FIELDS = 3;

/** Returns the value of `CheckpointRow.trimMarks`. It omits the last `to`, which equals the completion cursor. */
export const formatMarks = (marks: readonly TrimMark[]): string | null =>
  marks.length === 0 ? null : JSON.stringify(marks.flatMap(({ at, spanMs, to }) => [at, spanMs, to]).slice(0, -1));

/** Parses `CheckpointRow.trimMarks`, as written by `formatMarks`. The last mark's window counts as still open. */
export function parseMarks(text: string, completionCursor: number, now: number): readonly TrimMark[] {
  const numbers = JSON.parse(text) as readonly number[];
  return Array.from({ length: Math.ceil(numbers.length / FIELDS) }, (_, index) => {
    const [at = now, spanMs = 0, to] = numbers.slice(FIELDS * index);
    // Caps the time at now. It lies in the future if the clock was ahead when it was stored.
    return {
      at: Math.min(at, now),
      spanMs,
      to: to ?? completionCursor,
      segments: to === undefined ? null : NO_SEGMENTS,
    };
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
    const numbers = JSON.parse(text) as readonly number[];
    const isId = (value: number): boolean => Number.isInteger(value) && value <= maxId;
    return (
      numbers.length % FIELDS === 2 &&
      numbers.every((value, at) => (at % FIELDS < 2 ? Number.isFinite(value) : isId(value)))
    );
  } catch {
    return false;
  }
}
