/**
 * Large content is a payload or result above `Store.largeBytes`. It has its own row in the table `content`, and the
 * task has only a reference. So changing the task does not rewrite the content. The content is read only when an answer
 * includes it.
 */

import type { Environment } from '../../api/environment.ts';
import type { TaskPayload } from '../../api/queue.ts';
import { QueueError } from '../../core/errors.ts';
import { parseLeaseToken } from '../../core/lease-token.ts';
import { type Store, StoreDamagedError } from '../../storage/store.ts';
import {
  type Content,
  type ContentRow,
  contentBytes,
  contentRef,
  isContentRef,
  type KeyOf,
  type Task,
} from '../../storage/tables.ts';
import type { LeaseIndex } from '../scheduling/lease-index.ts';
import type { SizedContentKey } from './cache-miss.ts';
import { type ReadBudget, withDecoding } from './read-budget.ts';
import type { State } from './state.ts';
import { isSettled } from './task-row.ts';

interface Storage {
  readonly state: State;
  readonly store: Pick<Store, 'largeBytes'>;
}

const sized = (key: KeyOf<'content'>, reference: Content | null): SizedContentKey => ({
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

/** Returns a caller's input with a copy of its bytes. The caller may reuse its buffer while the engine loads rows. */
export function withCopiedBytes<I>(input: I): I {
  for (const name in input) {
    const value = input[name];
    if (value instanceof Uint8Array) return { ...input, [name]: new Uint8Array(value) };
  }
  return input;
}

/** A placeholder for a large payload in an answer. `readLarge` replaces it. */
class Unread {
  readonly key: SizedContentKey;

  constructor(task: Task, name: ContentRow['name']) {
    this.key = sized({ topic: task.topic, uid: task.uid, name }, task[name]);
  }
}

/**
 * Returns the payload or the result of a task. It reads large content within the decision, so the content matches the
 * row.
 * @throws CacheMiss
 */
export function valueIn(state: State, task: Task, name: ContentRow['name']): Content | null {
  if (!isContentRef(task[name])) return task[name];
  const row = state.get('content', sized({ topic: task.topic, uid: task.uid, name }, task[name]));
  if (row !== null) return row.value;
  // The store has deleted the content, although the settled task is still cached. This can happen after the topic's
  // retention was shortened.
  if (isSettled(task)) throw new QueueError('task-not-found');
  throw missing(name, task.topic);
}

const missing = (name: string, topic: string): Error =>
  new StoreDamagedError(`the ${name} of a task in ${topic} is missing`);

/**
 * Returns the payload of a task that is being leased, or a placeholder if it is large. Pass the answer to `readLarge`.
 */
export const contentOf = (task: Task, name: ContentRow['name']): TaskPayload =>
  isContentRef(task[name]) ? (new Unread(task, name) as unknown as TaskPayload) : decode(task[name]);

/** Parses JSON text, and returns bytes unchanged. */
export const decode = (content: Content | null): TaskPayload =>
  typeof content === 'string' ? JSON.parse(content) : content;

export const metadataOf = ({ metadata }: Pick<Task, 'metadata'>): Record<string, string> =>
  metadata === null ? {} : JSON.parse(metadata);

type Answer = { readonly topic: string; readonly payload: unknown; readonly leaseId: string };

interface Reader {
  readonly state: State;
  readonly leases: Pick<LeaseIndex, 'has'>;
  readonly store: Pick<Store, 'read'>;
  readonly loader: { readonly budget: ReadBudget };
  readonly env: Pick<Environment, 'yieldToEventLoop'> & { soon(call: () => void): void };
}

/**
 * Replaces the placeholders in leased tasks with their payloads. It reads one payload at a time, so that other calls
 * run in between. If a payload is gone and the task's lease has ended meanwhile, the task is left out.
 */
export function readLarge<A extends Answer>(
  engine: Reader,
  answers: readonly A[],
): readonly A[] | Promise<readonly A[]> {
  let bytes = 0;
  for (const { payload } of answers) if (payload instanceof Unread) bytes += payload.key.bytes;
  return bytes === 0 ? answers : withDecoding(engine, answers[0]!.topic, bytes, () => fillIn(engine, answers));
}

function isHeld({ state, leases }: Reader, answer: Answer): boolean {
  const { leaseId, place } = parseLeaseToken(answer.leaseId)!;
  return leases.has(state.topics.get(place.topic)?.find(place.tier), place.id, leaseId);
}

async function fillIn<A extends Answer>(engine: Reader, answers: readonly A[]): Promise<readonly A[]> {
  const { store, env } = engine;
  const complete: A[] = [];
  for (const answer of answers) {
    const value = answer.payload;
    if (value instanceof Unread) {
      await env.yieldToEventLoop?.();
      const [row] = await store.read('content', [value.key]);
      if (row != null) complete.push({ ...answer, payload: decode(row.value) });
      else if (isHeld(engine, answer)) throw missing('payload', value.key.topic);
    } else complete.push(answer);
  }
  return complete;
}
