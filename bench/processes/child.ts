import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';

type Answer<Report> = { readonly result: Report } | { readonly error: string };

/** A child process that answers one request at a time over IPC. It has its own event loop and heap. */
export class Child<Request extends object, Report> {
  readonly #process: ChildProcess;

  /** @param file a script in this directory, or a path relative to it @param flags more options for Node */
  constructor(file: string, flags: readonly string[] = []) {
    // Redirect the child's output to stderr, so that stdout contains only results.
    this.#process = fork(new URL(file, import.meta.url), {
      execArgv: [...process.execArgv, ...flags],
      stdio: ['ignore', 2, 2, 'ipc'],
    });
  }

  async ask(request: Request): Promise<Report> {
    const ended = new AbortController();
    try {
      this.#process.send(request);
      const answer = await Promise.race([
        once(this.#process, 'message', ended) as Promise<[Answer<Report>]>,
        once(this.#process, 'exit', ended).then(([code]) => {
          throw new Error(`a child process exited with code ${code}`);
        }),
      ]);
      const [message] = answer;
      if ('error' in message) throw new Error(message.error);
      return message.result;
    } finally {
      ended.abort();
    }
  }

  async stop(signal: 'SIGTERM' | 'SIGKILL' = 'SIGTERM'): Promise<void> {
    if (this.#process.exitCode !== null || this.#process.signalCode !== null) return;
    const exit = once(this.#process, 'exit');
    this.#process.kill(signal);
    await exit;
  }
}

/** Runs in the child: answers each request of the parent, and exits when the parent disconnects. */
export function answerRequests<Request, Report>(handle: (request: Request) => Promise<Report>): void {
  process.once('disconnect', () => process.exit());
  process.on('message', (request: Request) => {
    handle(request).then(
      (result) => process.send?.({ result }),
      (error: unknown) =>
        process.send?.({ error: error instanceof Error ? (error.stack ?? error.message) : String(error) }),
    );
  });
}
