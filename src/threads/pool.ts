/**
 * A pool runs tasks in child processes or threads, its *members*. Each member runs one task at a time. A member that
 * crashes or is aborted leaves the pool at once, and the next task starts a new one.
 */
import { fork } from 'node:child_process';
import type { EventEmitter } from 'node:events';
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { Worker } from 'node:worker_threads';
import { QueueError } from '../core/errors.ts';
import type { Reply, Request } from './worker.ts';

/** The members' entry point. It is always in `dist`, never in `src`, because a thread cannot load TypeScript. */
const ENTRY = fileURLToPath(new URL('../../dist/threads/worker.js', import.meta.url));

interface Member {
  /** Emits `message`, `error` and `exit`. */
  readonly events: EventEmitter;
  send(request: Request): void;
  kill(): void;
  /** Sets whether the member keeps this process alive. */
  setBusy(isBusy: boolean): void;
}

/**
 * Node options for inline scripts. A child that inherited them would run the parent's script, or refuse to load its own
 * entry point.
 */
const EVAL_OPTIONS = ['-e', '-p', '-pe', '--eval', '--print', '--input-type'];

/** Whether an argument is one of `EVAL_OPTIONS`, or the value that follows one. */
const isOfEval = (argument: string, previous = ''): boolean =>
  EVAL_OPTIONS.includes(argument.startsWith('-') ? argument.split('=', 1)[0]! : previous);

function startProcess(): Member {
  // The child leads a process group, so that one signal also ends the programs that its handler has started.
  const detached = process.platform !== 'win32';
  const child = fork(ENTRY, [String(process.pid)], {
    detached,
    execArgv: process.execArgv.filter((option, at, all) => !isOfEval(option, all[at - 1])),
    serialization: 'advanced',
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
  });
  return {
    events: child,
    send: (request) => child.send(request),
    kill() {
      try {
        process.kill(detached ? -child.pid! : child.pid!, 'SIGKILL');
      } catch {
        // The processes have ended already, or the child has never started.
      }
    },
    setBusy(isBusy) {
      for (const handle of [child, child.channel]) handle?.[isBusy ? 'ref' : 'unref']();
    },
  };
}

function startThread(): Member {
  const thread = new Worker(ENTRY);
  return {
    events: thread,
    send: (request) => thread.postMessage(request),
    kill: () => void thread.terminate(),
    setBusy: (isBusy) => thread[isBusy ? 'ref' : 'unref'](),
  };
}

export const RUNTIMES = { process: startProcess, thread: startThread } as const;

interface Job {
  readonly request: Request;
  resolve(reply: Reply): void;
  reject(error: unknown): void;
}

export class Pool {
  readonly #runtime: keyof typeof RUNTIMES;
  readonly #size: number;
  readonly #members = new Set<Member>();
  /** The running jobs. A killed member keeps its job until it has exited. */
  readonly #jobs = new Map<Member, Job>();
  readonly #waiting = new Set<Job>();

  /** @throws QueueError `unsupported` if a bundler has separated this file from the members' entry point */
  constructor(runtime: keyof typeof RUNTIMES, size: number) {
    if (!existsSync(ENTRY)) {
      const advice = 'keep the package out of your bundle, for example with --external:ebbmark';
      throw new QueueError('unsupported', `isolated() needs the file ${ENTRY}; ${advice}`);
    }
    this.#runtime = runtime;
    this.#size = size;
  }

  /**
   * Runs a task. If the running task is aborted, the promise rejects only after its thread or process has exited. A
   * thread cannot exit during a native call. The subscriber then reports the handler as hung.
   */
  run(request: Request, signal: AbortSignal | undefined): Promise<Reply> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const job = { request, resolve, reject };
      signal?.addEventListener('abort', () => {
        if (this.#waiting.delete(job)) reject(signal.reason);
        for (const [member, running] of this.#jobs) if (running === job) this.#remove(member);
      });
      this.#waiting.add(job);
      this.#dispatch();
    });
  }

  /**
   * Fails all tasks, kills the members, and waits until they have exited. A thread in a native call delays this until
   * the call returns. It does not wait for members that an abort has already removed.
   */
  async close(): Promise<void> {
    for (const job of this.#waiting) job.reject(new Error('The isolated handler was closed'));
    this.#waiting.clear();
    const exits = [...this.#members].map((member) => {
      member.setBusy(true);
      this.#remove(member);
      return new Promise((resolve) => member.events.once('exit', resolve).once('error', resolve));
    });
    await Promise.all(exits);
  }

  #dispatch(): void {
    for (const job of this.#waiting) {
      const idle = [...this.#members].find((member) => !this.#jobs.has(member));
      if (idle === undefined && this.#members.size >= this.#size) return;
      this.#waiting.delete(job);
      try {
        const member = idle ?? this.#start();
        member.send(job.request);
        member.setBusy(true);
        this.#jobs.set(member, job);
      } catch (error) {
        job.reject(error);
      }
    }
  }

  #start(): Member {
    const member = RUNTIMES[this.#runtime]();
    const fail = (error: Error): void => {
      const job = this.#jobs.get(member);
      if (job !== undefined) job.reject(error);
      else if (this.#members.has(member)) process.emitWarning(String(error));
      this.#jobs.delete(member);
      this.#remove(member);
    };
    member.events.on('error', fail);
    member.events.on('exit', (code, signal) =>
      fail(new Error(`The handler's ${this.#runtime} ended with ${signal ?? `exit code ${code}`}`)),
    );
    member.events.on('message', (message) => {
      // Ignores messages without `ebbmark`. The handler's module may send its own, for example to a process manager.
      if (message?.ebbmark !== undefined && this.#members.has(member)) this.#onReply(member, message.ebbmark);
    });
    member.setBusy(false);
    this.#members.add(member);
    return member;
  }

  #onReply(member: Member, reply: Reply): void {
    this.#jobs.get(member)?.resolve(reply);
    this.#jobs.delete(member);
    member.setBusy(false);
    // Ends the thread or process after a crash or a failed import. Node caches a failed import, so it would recur.
    if ('nack' in reply && !reply.isReusable) this.#remove(member);
    else this.#dispatch();
  }

  #remove(member: Member): void {
    if (this.#members.delete(member)) member.kill();
    this.#dispatch();
  }
}
