/**
 * Large content is a payload or result above `Store.largeBytes`. It has its own row in the table `content`, and the
 * task has only a reference. So changing the task does not rewrite the content. The content is read only when an answer
 * includes it.
 */

import type { LeasedTask, TaskPayload } from '../../api/queue.ts';
import { QueueError } from '../../core/errors.ts';
import type { Store } from '../../storage/store.ts';
import {
  type Content,
  type ContentRow,
  contentBytes,
  contentGrowth,
  contentRef,
  isContentRef,
  type KeyOf,
  LOST_CONTENT,
  type Task,
} from '../../storage/tables.ts';
import { damageIn } from '../loading/damaged-topics.ts';
import type { SizedKey } from './cache-miss.ts';
import type { State } from './state.ts';
import { isSettled, type LongColumns, memoizedSize } from './task-row.ts';

interface Storage {
  readonly state: State;
  readonly store: Pick<Store, 'largeBytes'>;
}

export const sized = (key: KeyOf<'content'>, reference: Content | null): SizedKey<'content'> => ({
  ...key,
  bytes: contentBytes(reference),
});

/**
 * Stores a new payload or result.
 * @returns the value for the task's column: the content itself, or a reference if it is large
 */
export function storeContent({ state, store }: Storage, key: KeyOf<'content'>, value: Content): Content {
  if (value.length <= store.largeBytes) return value;
  state.put('content', null, { ...key, version: 1, value });
  return contentRef(value);
}

/** Like `storeContent`, but replaces the content that the task has. @param before the current value of the column */
export function replaceContent(engine: Storage, key: KeyOf<'content'>, before: Content, value: Content): Content {
  const row = isContentRef(before) ? engine.state.get('content', sized(key, before)) : null;
  const isLarge = value.length > engine.store.largeBytes;
  if (row === null) return storeContent(engine, key, value);
  engine.state.put('content', row, isLarge ? { ...row, version: row.version + 1, value } : null);
  return isLarge ? contentRef(value) : value;
}

/**
 * Returns the payload or the result of a task. It reads large content within the decision, so the content matches the
 * row.
 * @throws CacheMiss
 */
export function valueIn(state: State, task: Task, name: ContentRow['name']): Content | null {
  if (!isContentRef(task[name])) return task[name];
  const row = state.get('content', sized({ topic: task.topic, uid: task.uid, name }, task[name]));
  if (row?.value === LOST_CONTENT) throw missingContent(name, task.topic);
  if (row !== null) return row.value;
  // Reports `task-not-found` instead of damage if the task is settled. If a user has shortened the retention, the store
  // may have deleted the content already, while the task's row is still cached.
  if (isSettled(task)) throw new QueueError('task-not-found');
  throw missingContent(name, task.topic);
}

export const missingContent = (name: string, topic: string): Error =>
  damageIn(topic, `the ${name} of a task in ${topic} is missing`);

/** Parses JSON text, or copies bytes. The copy protects the cached row, because a handler may edit its payload. */
export const decode = (content: Content | null): TaskPayload =>
  typeof content === 'string' ? JSON.parse(content) : content && new Uint8Array(content);

export const metadataOf = ({ metadata }: Pick<Task, 'metadata'>): Record<string, string> =>
  metadata === null ? {} : JSON.parse(metadata);

/** Parses the payload, metadata, progress and result of a task. @throws StoreDamagedError */
export function decodeContent(task: Task) {
  try {
    const { payload, progress, result } = task;
    return { payload: decode(payload), metadata: metadataOf(task), progress: decode(progress), result: decode(result) };
  } catch {
    // Replaces the parser's error, because it would quote the content, which may be confidential.
    throw damageIn(task.topic, `the content of a task in ${task.topic} is not JSON`);
  }
}

/**
 * Before a call reads large content from the store, it reserves at least this multiple of the content's size in the
 * read budget. Reserving more than the real size limits how many such reads run at once.
 */
const UNREAD_FACTOR = 20;

const decodedBytesOf = (content: Content | null): number =>
  Math.max(
    contentBytes(content) + contentGrowth(content),
    isContentRef(content) ? UNREAD_FACTOR * contentBytes(content) : 0,
  );

/** Estimates the memory of a task's content after parsing. */
export const decodedBytes = memoizedSize(
  ({ payload, metadata, history = null, progress = null, result = null }: LongColumns) =>
    decodedBytesOf(payload) +
    decodedBytesOf(metadata) +
    decodedBytesOf(history) +
    decodedBytesOf(progress) +
    decodedBytesOf(result),
);

/**
 * A leased task whose content is not parsed yet. Parsing happens after the commit, because the parsed content of all
 * lease calls that wait for one commit could fill the heap (Q10).
 */
export interface Grant {
  readonly row: Task;
  readonly task: Omit<LeasedTask, 'payload' | 'metadata' | 'progress'>;
}
