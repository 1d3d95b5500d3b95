/**
 * `ebbmark/threads` runs handlers in worker threads or child processes. Such a handler can compute without blocking the
 * main thread, and it is terminated when its task's signal aborts.
 */
import { availableParallelism } from 'node:os';
import { isAbsolute } from 'node:path';
import { pathToFileURL } from 'node:url';
import { NACK, type Nack } from '../client/nack.ts';
import type { Task } from '../client/task.ts';
import type { AnyTopics, ResultOf } from '../client/topic-types.ts';
import { LEASE_TASKS } from '../core/bounds.ts';
import { invalid } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { optionalInteger } from '../core/numbers.ts';
import { Pool, RUNTIMES } from './pool.ts';
import type { TaskData } from './worker.ts';

export type { IsolatedTask } from './worker.ts';

export interface IsolatedOptions {
  /**
   * Where the handler runs. An abort always kills a `process` and its child processes. A `thread` starts faster and
   * needs less memory, but cannot be killed during a native call. Default: `process`.
   */
  readonly runtime?: 'thread' | 'process';
  /** The maximum number of threads or processes. `run` uses no higher `concurrency`. Default: the number of cores. */
  readonly size?: number;
}

/**
 * A handler for `Subscriber.run` that runs each task in a pool. Its result type is unchecked, because the module is
 * loaded at run time.
 */
export interface IsolatedHandler {
  (task: Task): Promise<ResultOf<AnyTopics, string>>;
  /** The `size` of the pool. `run` lowers its `concurrency` to it. */
  readonly poolSize: number;
  /** Ends all threads or processes. Call this after the drain. */
  close(): Promise<void>;
}

const OPTIONS: ReadonlySet<string> = new Set<keyof IsolatedOptions>(['runtime', 'size']);

/**
 * Makes a handler that runs the default export of a module in a pool of threads or processes.
 *
 *     const resize = isolated(new URL('./resize.mjs', import.meta.url), { size: 4 });
 *     await client.subscriber('images/*', { maxRunMs: 60_000 }).run(resize, { concurrency: 4 });
 *     await resize.close();
 *
 * The export gets an `IsolatedTask`. It returns the result or throws, as any handler does. If the task's signal aborts,
 * the pool ends that thread or process. The next task starts a new one.
 *
 * @param module a `file:` URL, or an absolute path
 * @throws QueueError `invalid-input`; `unsupported` in a bundle
 */
export function isolated(module: URL | string, options: IsolatedOptions = {}): IsolatedHandler {
  checkFields(options, '', 'the options of isolated()', OPTIONS, '{"size": 4}');
  const url = urlOf(module);
  const { runtime = 'process' } = options;
  if (!Object.hasOwn(RUNTIMES, runtime)) throw invalid('/runtime', runtime, '"thread" or "process"', '"process"');
  const poolSize = optionalInteger(options.size, '/size', 1, LEASE_TASKS) ?? availableParallelism();
  const pool = new Pool(runtime, poolSize);
  const handler = async (task: Task): Promise<unknown> => {
    const reply = await pool.run({ url, task: dataOf(task) }, task.signal).catch((error: unknown) => {
      // Throws the reason of an abort, not the kill that follows it. A batch then releases its other tasks.
      task.signal?.throwIfAborted();
      throw error;
    });
    if ('result' in reply) return typeof reply.result === 'string' ? JSON.parse(reply.result) : reply.result;
    if ('snooze' in reply) return task.snooze(...reply.snooze);
    throw errorOf(reply.nack);
  };
  return Object.assign(handler, { poolSize, close: () => pool.close() });
}

function urlOf(module: URL | string): string {
  if (typeof module === 'string' && isAbsolute(module)) return pathToFileURL(module).href;
  if (String(module).startsWith('file:')) return String(module);
  throw invalid('/module', module, 'a file: URL or an absolute path', "new URL('./resize.mjs', import.meta.url)");
}

function dataOf(task: Task): TaskData {
  const { topic, id, messageId, payload, metadata, priority, attempt, maxAttempts, isLastAttempt } = task;
  const { progress, enqueuedAt } = task;
  return {
    topic,
    id,
    messageId,
    payload,
    metadata,
    priority,
    attempt,
    maxAttempts,
    isLastAttempt,
    progress,
    enqueuedAt,
  };
}

/**
 * Rebuilds a handler's error from the worker's nack, for `onError`. The error carries the original nack, so the
 * subscriber sends that nack to the queue unchanged.
 */
function errorOf(nack: Nack): Error {
  const { name = 'Error', code, stack = '' } = nack.error ?? {};
  const fields = { name, ...(code !== undefined && { code }), stack: `${name}: ${nack.reason}\n${stack}` };
  return Object.defineProperty(Object.assign(new Error(nack.reason), fields), NACK, { value: nack });
}
