/**
 * `ebbmark/threads` runs handlers in worker threads or child processes. Such a handler can compute without blocking the
 * main thread, and it is terminated when its task's signal aborts. It needs the package `tinypool`.
 */
import { availableParallelism } from 'node:os';
import { isAbsolute } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Tinypool } from 'tinypool';
import { NACK, type Nack } from '../client/nack.ts';
import type { Task } from '../client/task.ts';
import type { AnyTopics, ResultOf } from '../client/topic-types.ts';
import { LEASE_TASKS } from '../core/bounds.ts';
import { invalid } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { optionalInteger } from '../core/numbers.ts';
import type { Reply, Request, TaskData } from './worker.ts';

export type { IsolatedTask } from './worker.ts';

export interface IsolatedOptions {
  /**
   * A `thread` starts faster. A `process` also survives a crash of native code, and can be ended inside a native call.
   * Default: `thread`.
   */
  readonly runtime?: 'thread' | 'process';
  /** The maximum number of threads or processes. Give `run` the same `concurrency`. Default: the number of cores. */
  readonly size?: number;
}

/**
 * A handler for `Subscriber.run` that runs each task in a pool. Its result type is unchecked, because the module is
 * loaded at run time.
 */
export interface IsolatedHandler {
  (task: Task): Promise<ResultOf<AnyTopics, string>>;
  /** Ends all threads or processes. Call this after the drain. */
  close(): Promise<void>;
}

const OPTIONS: ReadonlySet<string> = new Set<keyof IsolatedOptions>(['runtime', 'size']);
const RUNTIMES = { thread: 'worker_threads', process: 'child_process' } as const;
/**
 * The compiled entry point of the pool's workers. It is in `dist` even if this file runs from `src`, because a thread
 * cannot load TypeScript.
 */
const WORKER = new URL('../../dist/threads/worker.js', import.meta.url).href;

/**
 * Makes a handler that runs the default export of a module in a pool of threads or processes.
 *
 *     const resize = isolated(new URL('./resize.mjs', import.meta.url), { size: 4 });
 *     await client.subscriber('images/*', { maxRunMs: 60_000 }).run(resize, { concurrency: 4 });
 *     await resize.close();
 *
 * The export gets an `IsolatedTask`. It returns the result or throws, as any handler does. If the task's signal aborts, the pool
 * ends that thread or process, and starts another.
 *
 * @param module a `file:` URL, or an absolute path
 * @throws QueueError `invalid-input`
 */
export function isolated(module: URL | string, options: IsolatedOptions = {}): IsolatedHandler {
  checkFields(options, '', 'the options of isolated()', OPTIONS, '{"size": 4}');
  const url = urlOf(module);
  const { runtime = 'thread' } = options;
  if (!Object.hasOwn(RUNTIMES, runtime)) throw invalid('/runtime', runtime, '"thread" or "process"', '"process"');
  const maxThreads = optionalInteger(options.size, '/size', 1, LEASE_TASKS) ?? availableParallelism();
  let pool: Promise<Tinypool> | null = null;
  const start = async (): Promise<Tinypool> => {
    const { Tinypool } = await import('tinypool');
    // Keeps idle workers alive, because starting one takes longer than most tasks.
    const sizes = { minThreads: maxThreads, maxThreads };
    // With `useAtomics`, an idle thread would block its event loop, and stall the timers and sockets of the user's
    // module.
    const transport = { serialization: 'advanced', useAtomics: false } as const;
    const workers = new Tinypool({ filename: WORKER, runtime: RUNTIMES[runtime], ...sizes, ...transport });
    // A worker's crash between two tasks is only a warning, because the pool replaces the worker.
    workers.on('error', (error: Error) => process.emitWarning(error));
    return workers;
  };
  const handler = async (task: Task): Promise<unknown> => {
    pool ??= start();
    const request: Request = { url, task: dataOf(task) };
    const workers = await pool;
    const reply: Reply = await (runtime === 'thread' ? runInThread : run)(workers, request, task.signal);
    if ('result' in reply) return typeof reply.result === 'string' ? JSON.parse(reply.result) : reply.result;
    if ('snooze' in reply) return task.snooze(...reply.snooze);
    // Replaces the workers after a failed import. Node caches the failure, so all later tasks would fail too.
    if (!reply.isLoaded) await workers.recycleWorkers();
    throw errorOf(reply.nack);
  };
  const close = async (): Promise<void> => {
    const closing = pool;
    pool = null;
    await (await closing)?.destroy();
  };
  return Object.assign(handler, { close });
}

const run = (workers: Tinypool, request: Request, signal: AbortSignal): Promise<Reply> =>
  workers.run(request, { signal });

/**
 * After an abort, also waits until the thread has ended. A native call can delay that for ever, and the subscriber then
 * reports the handler as hung.
 */
async function runInThread(workers: Tinypool, request: Request, signal: AbortSignal): Promise<Reply> {
  // Finds the task's thread by comparing the pool's threads before and after the pool's own abort listener removes it.
  let threads: Tinypool['threads'] = [];
  let ended: Promise<unknown> | undefined;
  signal.addEventListener('abort', () => (threads = workers.threads));
  const reply = run(workers, request, signal);
  signal.addEventListener('abort', () => {
    const removed = threads.find((thread) => !workers.threads.includes(thread));
    if (removed) ended = new Promise((resolve) => removed.once('exit', resolve));
  });
  return reply.finally(() => ended);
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
