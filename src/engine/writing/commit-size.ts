/**
 * Estimates the size of a commit, which a remote store limits. Large payloads and results are written before the commit
 * (see `writing/content-write-ahead.ts`), so they count only up to a cap.
 */
import { KNOBS } from '../../core/knobs.ts';
import type { Change } from '../../storage/store.ts';
import { contentBytes } from '../../storage/tables.ts';
import type { State } from '../state/state.ts';
import { jsonBytes, stepBytes } from '../state/task-row.ts';

/**
 * The maximum size of one decision's changes. A larger decision fails before it joins a commit (Q10). Otherwise the
 * commit could exceed the store's limit of 12 MiB, which would fail the calls of all tenants in that commit.
 */
export const MAX_WRITTEN_BYTES = 10 * 1024 * 1024;

/** The estimated size of a row's numbers and ids. */
const ROW_BYTES = 300;
/** The estimated size of a checkpoint, or of the sums of a prefix. */
const COUNTS_BYTES = 150;
/** On a local store, a commit is full once the large tasks that it updates reach this share of a step's byte limit. */
const FULL_COMMIT_OF_STEP = 1 / 2;
/** This many new tasks in different topics fill a local commit. It is then sent at once. */
const SCATTERED_TASKS = 150;
const TEXTS = ['metadata', 'history', 'reason', 'messageId', 'worker', 'settings', 'value'] as const;
/** The key columns. A commit includes them for each row, even if they have not changed. */
const KEYS = ['topic', 'key'] as const;
const CONTENTS = ['payload', 'result', 'progress'] as const;

type Columns = Readonly<Partial<Record<string, string | Uint8Array | null>>>;

/**
 * Estimates the bytes that the latest decision adds to a commit. Texts are measured as JSON, where a control character
 * takes six bytes.
 */
export function decisionBytes({ changedRows, editedNames }: State): number {
  return editedNames.reduce((bytes, name) => bytes + COUNTS_BYTES + jsonBytes(name), inlineBytesOf(changedRows));
}

/** The size of the latest decision's new content that is too small to write ahead, and so goes into the commit. */
export const commitContentBytes = ({ changedRows }: State): number =>
  newContentBytes(changedRows, KNOBS.writeAheadBytes);

/**
 * Whether a change stores new content, or a new attempt history. A task that moves to another row stores both again.
 */
export function addsData(change: Change): boolean {
  const [before, after] = [change.before, change.after] as unknown as readonly [Columns | null, Columns | null];
  return [...CONTENTS, 'history'].some((column) => after?.[column] != null && after[column] !== before?.[column]);
}

/** The total size of the new payloads, results and progress that are smaller than `below`. Text counts as UTF-8. */
export function newContentBytes(changedRows: readonly Change[], below = Number.POSITIVE_INFINITY): number {
  let total = 0;
  for (const change of changedRows) {
    const [before, after] = [change.before, change.after] as unknown as readonly [Columns | null, Columns | null];
    for (const column of CONTENTS) {
      const bytes = after?.[column] === before?.[column] ? 0 : contentBytes(after?.[column] ?? null);
      if (bytes < below) total += bytes;
    }
  }
  return total;
}

/** A cheaper `decisionBytes` for a local store, where the estimate only has to bound the duration of a commit. */
export const roughDecisionBytes = ({ changedRows }: State): number => changedRows.length * ROW_BYTES;

/**
 * The cost, in bytes of a local commit, of the old rows that the latest decision has deleted. A deletion is small, but
 * slow to commit. So `trimRows` deleted rows count as a full commit (Q10).
 */
export const trimBytes = ({ trimmedRows }: State, trimRows: number): number =>
  trimmedRows * Math.ceil(KNOBS.recordBytes / trimRows);

/**
 * The cost, in bytes of a local commit, of the large tasks that the latest decision has updated. The store rewrites the
 * whole row even if only one column changes.
 * @param stepLimit the most bytes of large rows in one step
 */
export function rewriteBytes({ changedRows }: State, stepLimit: number): number {
  let total = 0;
  for (const change of changedRows) {
    const bytes = change.table === 'task' && change.before && change.after ? stepBytes(change.after) : 0;
    if (bytes > KNOBS.largeRowBytes) total += bytes;
  }
  return total * Math.ceil(KNOBS.recordBytes / (stepLimit * FULL_COMMIT_OF_STEP));
}

/**
 * The cost, in bytes of a local commit, of spreading new tasks over many topics. Each switch to another topic dirties
 * more pages of the database file. Tasks in the topics a, a, b, a count as three switches.
 */
export function scatterBytes({ changedRows }: State): number {
  let [topics, last] = [0, ''];
  for (const { table, before, after } of changedRows) {
    if ((table !== 'task' && table !== 'delayed') || before !== null || after!.topic === last) continue;
    last = after!.topic;
    topics++;
  }
  return topics * Math.ceil(KNOBS.recordBytes / SCATTERED_TASKS);
}

function inlineBytesOf(changes: readonly Change[]): number {
  let bytes = changes.length * ROW_BYTES;
  for (const change of changes) {
    const [before, after] = [change.before, change.after] as unknown as readonly [Columns | null, Columns | null];
    for (const column of KEYS) {
      const part = (after ?? before)![column];
      if (typeof part === 'string') bytes += jsonBytes(part);
    }
    if (after === null) continue;
    for (const column of TEXTS) {
      const text = after[column];
      if (typeof text === 'string' && text !== before?.[column]) bytes += jsonBytes(text);
    }
    // Counts a schedule's payload in full, because it is always part of the commit, however large it is.
    const cap = change.table === 'schedule' ? Number.POSITIVE_INFINITY : KNOBS.largeInLargeRecordBytes;
    for (const column of CONTENTS) {
      const content = after[column];
      if (!content || content === before?.[column]) continue;
      if (content.length >= cap) bytes += cap;
      else bytes += typeof content === 'string' ? jsonBytes(content) : content.length;
    }
  }
  return bytes;
}
