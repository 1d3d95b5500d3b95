/** The entry point of a pool's threads and processes. It replies with a nack, because a cloned error loses its class and code. */
import { isMainThread } from 'node:worker_threads';
import { type Nack, nackOf } from '../client/nack.ts';
import type { Task } from '../client/task.ts';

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

export type Reply = { readonly result: unknown } | { readonly nack: Nack; readonly isLoaded: boolean };

// Ctrl-C and systemd signal all processes of a group. The parent drains, and ends its children itself.
if (isMainThread) for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => {});
// The pool does not notice that a thread has exited, and would wait for its reply for ever.
else {
  process.exit = (code) => {
    throw new Error(`The handler called process.exit(${code ?? ''})`);
  };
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
    return { result: await handler(task) };
  } catch (error) {
    return { nack: nackOf(error), isLoaded };
  }
}
