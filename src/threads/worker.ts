/**
 * The entry point of a pool's threads and processes. It reports a handler's error as a nack, because a cloned error
 * loses its class and code.
 */
import { setImmediate } from 'node:timers/promises';
import { parentPort, Worker } from 'node:worker_threads';
import { copyOptions } from '../client/content.ts';
import { isError, type Nack, nackOf } from '../client/nack.ts';
import type { Task } from '../client/task.ts';
import { describeFailure } from '../core/attempt-error.ts';
import { textOfError } from '../core/errors.ts';
import { jsonText } from '../core/json.ts';

/** The data of a task, without its signal and methods. */
export type TaskData<P = unknown> = Omit<
  Task<P>,
  'signal' | 'success' | 'fail' | 'release' | 'snooze' | 'saveProgress'
>;

/** What a handler in a thread or process gets. */
export type IsolatedTask<P = unknown> = TaskData<P> & {
  /** As `Task.snooze`, but it takes effect when the handler returns: `if (!isReady) return task.snooze('5m')`. */
  snooze(...args: Snooze): void;
};

type Snooze = Parameters<Task['snooze']>;

export interface Request {
  /** The module of the handler. */
  readonly url: string;
  readonly task: TaskData;
}

/** The outcome of a task, sent to the pool. A result is JSON text or bytes, because cloning would lose its `toJSON`. */
export type Reply =
  | { readonly result: string | Uint8Array | undefined }
  | { readonly snooze: Snooze }
  | { readonly nack: Nack; readonly isReusable: boolean };

/**
 * Kills this process and its group when the parent has died. It runs in its own thread, because the handler may block
 * the event loop for ever.
 */
const WATCHDOG = `const { parent, group } = require('node:worker_threads').workerData;
setInterval(() => process.ppid === parent || process.kill(group, 'SIGKILL'), 500)`;

if (parentPort === null) {
  const group = process.platform === 'win32' ? process.pid : -process.pid;
  // Ignores these signals, which systemd sends to all processes of a service. The parent first drains its tasks, and
  // then ends this process.
  for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => {});
  new Worker(WATCHDOG, { eval: true, execArgv: [], workerData: { parent: Number(process.argv[2]), group } });
  process.on('message', async (request: Request) => {
    process.on('uncaughtExceptionMonitor', reportCrash);
    process.send!({ ebbmark: await runTask(request) });
    process.off('uncaughtExceptionMonitor', reportCrash);
  });
} else {
  parentPort.on('message', async (request: Request) => parentPort!.postMessage({ ebbmark: await runTask(request) }));
}

/** Fails the running task with the exception that ends this process. Otherwise the pool sees only the exit code. */
function reportCrash(error: unknown): void {
  const reply: Reply = { nack: describeFailure(error), isReusable: false };
  if (process.listenerCount('uncaughtException') === 0) process.send!({ ebbmark: reply });
}

function replyWith(result: unknown): Reply {
  try {
    return { result: result === undefined || result instanceof Uint8Array ? result : jsonText(result, '/result') };
  } catch (error) {
    // The result cannot be serialized. The task becomes a dead letter, because a retry would fail in the same way.
    return { nack: { reason: `${textOfError(error)} (the handler had finished)`, dead: true }, isReusable: true };
  }
}

/**
 * Copies a byte array into its own buffer. In a child process, the array arrives as a view into the whole IPC message.
 * Without the copy, a handler that reads `.buffer` would see unrelated bytes.
 */
const withOwnBuffer = <T>(value: T) =>
  value instanceof Uint8Array && value.byteOffset > 0 ? new Uint8Array(value) : value;

async function runTask({ url, task }: Request): Promise<Reply> {
  let isReusable = false;
  try {
    const { default: exported } = await import(url);
    // Unwraps a second `default`, which appears if TypeScript has compiled the module to CommonJS.
    const handler = exported?.default ?? exported;
    if (typeof handler !== 'function') {
      throw new TypeError(
        `${url} exports no handler; for example: export default async (task) => resize(task.payload)`,
      );
    }
    isReusable = true;
    const snoozes: Snooze[] = [];
    const given: IsolatedTask = {
      ...task,
      payload: withOwnBuffer(task.payload),
      progress: withOwnBuffer(task.progress),
      // Copies `change` (the task's new payload or priority) through JSON, because `structuredClone` would ignore the
      // payload's `toJSON` method.
      snooze: (ms, change) => void snoozes.push([ms, copyOptions(change) as typeof change]),
    };
    const result: unknown = await handler(given);
    if (isError(result)) throw result;
    const [snooze] = snoozes;
    // Clones the snooze's arguments inside this `try`, so that an uncloneable value, such as a function, becomes a
    // nack. Otherwise the pool's transport would throw.
    return snooze === undefined ? replyWith(result) : { snooze: structuredClone(snooze) };
  } catch (error) {
    return { nack: nackOf(error), isReusable };
  } finally {
    // Lets Node raise the handler's unhandled rejections before the reply. Otherwise they would fail the next task.
    await setImmediate();
  }
}
