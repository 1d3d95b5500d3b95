/** The entry point of a pool's threads and processes. It replies with a nack, because a cloned error loses its class and code. */
import { isMainThread, Worker } from 'node:worker_threads';
import { type Nack, nackOf } from '../client/nack.ts';
import type { Task } from '../client/task.ts';
import { textOfError } from '../core/errors.ts';
import { jsonText } from '../core/json.ts';

/** The data of a task, without its signal and methods. */
export type IsolatedTask<P = unknown> = Omit<
  Task<P>,
  'signal' | 'success' | 'fail' | 'release' | 'snooze' | 'saveProgress'
>;

export interface Request {
  /** The module of the handler. */
  readonly url: string;
  readonly task: IsolatedTask;
}

/** A result travels as JSON text or as bytes, because a clone would lose its `toJSON`. */
export type Reply =
  | { readonly result: string | Uint8Array | undefined }
  | { readonly nack: Nack; readonly isLoaded: boolean };

/** Kills this process when its parent has died. It runs in a thread, because the handler may block the event loop for ever. */
const WATCHDOG = `setInterval(() => process.ppid === ${process.ppid} || process.kill(process.pid, 'SIGKILL'), 500)`;

if (isMainThread) {
  // Ctrl-C and systemd signal all processes of a group. The parent drains, and ends its children itself.
  for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => {});
  new Worker(WATCHDOG, { eval: true, execArgv: [] }).unref();
} else {
  const { exit } = process;
  // The pool does not notice that a thread has exited, and would wait for its reply for ever.
  process.exit = (code) => {
    // Node itself calls this after an uncaught exception, which the pool does notice. A throw there would abort the process.
    if (Reflect.get(process, '_exiting') === true) exit(code);
    throw new Error(`The handler called process.exit(${code ?? ''})`);
  };
}

function replyWith(result: unknown): Reply {
  try {
    return { result: result === undefined || result instanceof Uint8Array ? result : jsonText(result, '/result') };
  } catch (error) {
    // A retry would produce the same result.
    return { nack: { reason: `${textOfError(error)} (the handler had finished)`, dead: true }, isLoaded: true };
  }
}

export default async function runTask({ url, task }: Request): Promise<Reply> {
  let isLoaded = false;
  try {
    const { default: exported } = await import(url);
    // TypeScript compiles a default export to `exports.default` in CommonJS.
    const handler = exported?.default ?? exported;
    if (typeof handler !== 'function') {
      throw new TypeError(
        `${url} exports no handler; for example: export default async (task) => resize(task.payload)`,
      );
    }
    isLoaded = true;
    return replyWith(await handler(task));
  } catch (error) {
    return { nack: nackOf(error), isLoaded };
  }
}
