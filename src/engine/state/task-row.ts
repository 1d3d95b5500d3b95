/** Pure functions of a task's row: its stage, its next deadline, its size, and its next version. */
import { DEAD_TIER } from '../../core/bounds.ts';
import { heapBytesOf, parsingBytes } from '../../core/json.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { TopicSettings } from '../../core/settings.ts';
import { COLUMNS } from '../../storage/row-accessors.ts';
import { contentBytes, contentGrowth, type Task, type TaskRow } from '../../storage/tables.ts';

/**
 * The grace period between `leaseUntil` and the real end of a lease. It lets the server accept an ack that is slightly
 * late.
 */
export const GRACE_MS = 100;

/** Whether the row is final: the task has ended, or has moved to another row. */
export const isSettled = ({ status }: Task): boolean => status !== 'ready' && status !== 'leased';

/** Whether the task was purged, but its row is not cancelled yet. */
export const isPurged = (topic: { readonly era: number }, task: Task): boolean =>
  task.era < topic.era && !isSettled(task);

/** Whether the task waits for its first lease in this log. */
export const isUntouched = (row: TaskRow): boolean => row.status === 'ready' && row.leasedAt === null;

/** Whether the task was leased from this log, and is not settled yet. */
export const isOpen = (row: TaskRow): boolean =>
  row.status === 'leased' || (row.status === 'ready' && row.leasedAt !== null);

/** Whether the task has returned from a lease, and can be leased again now. */
export const isRetry = (row: TaskRow | null): row is TaskRow =>
  row?.status === 'ready' && row.leasedAt !== null && row.dueAt === null;

/** Whether the change ends a lease with a failed attempt. A release, which lowers `attempt`, is not a failure. */
export const isFailure = (before: TaskRow, after: TaskRow): boolean =>
  before.status === 'leased' &&
  (after.status === 'ready' || after.status === 'moved') &&
  after.attempt === before.attempt;

/** The time-out of a task's attempts, in milliseconds. Null: none. */
export const maxRunMsOf = (task: Task, settings: TopicSettings): number | null => task.maxRunMs ?? settings.maxRunMs;

/** Whether a task's lease lasts until its attempt times out (`leasedAt` plus `maxRunMs`). */
export const endsAtTimeOut = (row: TaskRow, settings: TopicSettings): boolean =>
  row.leaseUntil! >= row.leasedAt! + (maxRunMsOf(row, settings) ?? Number.POSITIVE_INFINITY);

/** The task's next deadline: the end of its lease, of its back-off, or of its time to live. Null: it has none. */
export function dueTime(row: TaskRow): number | null {
  if (row.status === 'leased') return (row.leaseUntil ?? 0) + GRACE_MS;
  if (row.status !== 'ready') return null;
  if (row.tier === DEAD_TIER) return row.keepUntil;
  return row.dueAt === null || (row.expiresAt !== null && row.expiresAt < row.dueAt) ? row.expiresAt : row.dueAt;
}

/** The bytes that a task counts against its topic's quota. */
export function taskBytes(task: Pick<Task, 'payload' | 'metadata' | 'messageId' | 'history'>): number {
  const { payload, metadata, messageId, history } = task;
  return 120 + contentBytes(payload) + textBytes(metadata) + textBytes(messageId) + textBytes(history);
}

/** The long columns of a task or a schedule. */
export type LongColumns = Pick<Task, 'payload' | 'metadata'> & Partial<Pick<Task, 'history' | 'progress' | 'result'>>;

/** The total `length` of a row's long columns. It is a cheap estimate: an exact size in bytes would need a scan. */
export const inlineLength = ({ payload, metadata, history, progress, result }: LongColumns): number =>
  payload.length + (metadata?.length ?? 0) + (history?.length ?? 0) + (progress?.length ?? 0) + (result?.length ?? 0);

/**
 * Wraps `measure` so that it runs only once for each large row. Measuring a row can take milliseconds, and a thousand
 * calls can ask about the same row in one turn of the event loop (Q10).
 */
export function memoizedSize<R extends LongColumns>(measure: (row: R) => number): (row: R) => number {
  const sizes = new WeakMap<R, number>();
  return (row) => (inlineLength(row) > KNOBS.largeRowBytes ? sizes.getOrInsertComputed(row, measure) : measure(row));
}

/** Estimates how many bytes of memory a task takes up in the answer to a lease call. */
export const leasedBytes = memoizedSize(
  (task: Task) =>
    taskBytes(task) +
    contentBytes(task.progress) +
    contentGrowth(task.payload) +
    parsingBytes(task.metadata) +
    parsingBytes(task.progress),
);

const textBytes = (text: string | null): number => (text === null ? 0 : Buffer.byteLength(text));

/** The memory of a row's strings and bytes. A large payload or result in the table `content` does not count. */
export const inlineBytes = ({ payload, metadata, messageId, history, progress, result, reason }: Task): number =>
  heapBytesOf(payload) +
  heapBytesOf(metadata) +
  heapBytesOf(messageId) +
  heapBytesOf(history) +
  heapBytesOf(progress) +
  heapBytesOf(result) +
  heapBytesOf(reason);

/**
 * The size of a row, as counted against `KNOBS.stepBytes`. Long texts count with their size as JSON (`jsonBytes`),
 * because the step may write them into a commit.
 */
export const stepBytes = memoizedSize(
  (task: Task) =>
    inlineBytes(task) +
    growthOf(task.metadata) +
    growthOf(task.messageId) +
    growthOf(task.history) +
    growthOf(task.reason),
);

/** `stepBytes` assumes one byte per character for texts up to this length, to avoid serializing them. */
const SHORT_TEXT = 128;

const growthOf = (text: string | null): number =>
  text === null || text.length <= SHORT_TEXT ? 0 : jsonBytes(text) - text.length;

/** The size of a text in a commit to a remote store, which is JSON. A control character takes six bytes there. */
export const jsonBytes = (text: string): number => Buffer.byteLength(JSON.stringify(text));

/** The size of a task's attempt history in a commit to a remote store. */
export const historyBytes = memoizedSize(({ history }: Task) => (history === null ? 0 : jsonBytes(history)));

/** Returns the next version of a row of any table. */
export const changed = <R extends { readonly version: number }>(row: R, patch: Partial<R>): R => ({
  ...row,
  ...patch,
  version: row.version + 1,
});

/** Returns a writable copy of a task, with the next version. It is faster than `changed`, so leases and acks use it. */
export const successor: (row: TaskRow) => { -readonly [C in keyof TaskRow]: TaskRow[C] } = COLUMNS.task.nextVersion;
