/** Large payloads and results: they stand apart from their task, and are read only for an answer that has them. */

import type { TaskPayload } from '../../api/queue.ts';
import { QueueError } from '../../core/errors.ts';
import { type Store, StoreDamagedError } from '../../storage/store.ts';
import { apart, type Content, type ContentRow, isApart, type KeyOf, type Task } from '../../storage/tables.ts';
import type { State } from './state.ts';
import { isSettled } from './topic.ts';

interface Place {
  readonly state: State;
  readonly store: Store;
}

/**
 * Stores a value that the task has not had yet.
 * @returns what the task's row has in its place
 */
export function store({ state, store }: Place, key: KeyOf<'content'>, value: Content): Content {
  if (value.length <= store.largeBytes) return value;
  state.put('content', null, { ...key, version: 1, value });
  return apart(value);
}

/** Puts a value in the place of the one that the task has. @returns what its row has then */
export function replaceContent(engine: Place, key: KeyOf<'content'>, before: Content, value: Content): Content {
  const row = isApart(before) ? engine.state.get('content', key) : null;
  const isLarge = value.length > engine.store.largeBytes;
  if (row === null) return store(engine, key, value);
  engine.state.put('content', row, isLarge ? { ...row, version: row.version + 1, value } : null);
  return isLarge ? apart(value) : value;
}

/** Copies the bytes in a caller's input. The caller may use its buffer again while the engine loads rows. */
export function withOwnBytes<I>(input: I): I {
  for (const name in input) {
    const value = input[name];
    if (value instanceof Uint8Array) return { ...input, [name]: new Uint8Array(value) };
  }
  return input;
}

/** Stands for a value in an answer until that is read. */
class Unread {
  readonly key: KeyOf<'content'>;

  constructor({ topic, uid }: Pick<ContentRow, 'topic' | 'uid'>, name: ContentRow['name']) {
    this.key = { topic, uid, name };
  }
}

/**
 * The payload or the result of a task. A large value is loaded for the decision, so it belongs to this version of the task.
 * @throws CacheMiss
 */
export function valueIn(state: State, task: Task, name: ContentRow['name']): Content | null {
  if (!isApart(task[name])) return task[name];
  const row = state.get('content', { topic: task.topic, uid: task.uid, name });
  if (row !== null) return row.value;
  // A shorter retention has deleted the task since its row was read.
  if (isSettled(task)) throw new QueueError('task-not-found');
  throw missing(name, task.topic);
}

const missing = (name: string, topic: string): Error =>
  new StoreDamagedError(`the ${name} of a task in ${topic} is missing`);

/** The same for a task that is being leased, whose payload no call can change. If it is large, `readLarge` has to follow. */
export const contentOf = (task: Task, name: ContentRow['name']): TaskPayload =>
  isApart(task[name]) ? (new Unread(task, name) as unknown as TaskPayload) : decode(task[name]);

/** Parses JSON text. Bytes stay as they are. */
export const decode = (content: Content | null): TaskPayload =>
  typeof content === 'string' ? JSON.parse(content) : content;

export const metadataOf = ({ metadata }: Pick<Task, 'metadata'>): Record<string, string> =>
  metadata === null ? {} : JSON.parse(metadata);

type Answer = { readonly payload: unknown };

/** The same answers with the values that were stored apart. One is read at a time, so that others have their turn. */
export function readLarge<A extends Answer>(store: Store, answers: readonly A[]): readonly A[] | Promise<readonly A[]> {
  const isWhole = !answers.some(({ payload }) => payload instanceof Unread);
  return isWhole ? answers : fillIn(store, answers);
}

async function fillIn<A extends Answer>(store: Store, answers: readonly A[]): Promise<readonly A[]> {
  const whole: A[] = [];
  for (const answer of answers) {
    const value = answer.payload;
    if (value instanceof Unread) {
      const [row] = await store.read('content', [value.key]);
      if (row == null) throw missing('payload', value.key.topic);
      whole.push({ ...answer, payload: decode(row.value) });
    } else whole.push(answer);
  }
  return whole;
}
