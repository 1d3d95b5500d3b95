/**
 * The cluster starts simulated servers, replaces crashed ones, and carries the clients' calls. It records each call for
 * the history checker.
 */

import type { QueueLogger } from '../../../src/api/logger.ts';
import type { Queue } from '../../../src/api/queue.ts';
import { QueueError } from '../../../src/core/errors.ts';
import { StoreUnavailableError } from '../../../src/storage/store.ts';
import type { Answer, AnyCall, Call, CallKind, Calls, Moment } from '../history.ts';
import type { Random } from '../random.ts';
import type { EventLoop } from './event-loop.ts';
import type { Faults, Trace } from './faults.ts';
import { type ClockFault, EPOCH, ServerProcess } from './server-process.ts';

export interface ClusterOptions {
  /** The mean time until a crashed server is replaced. */
  readonly restartMs: number;
  readonly clock: (random: Random) => ClockFault;
  /** Starts the engine in a simulated process. */
  readonly boot: Boot;
}

/**
 * @param log the server's logger
 * @param check reports an error as a violation, unless the API documents it
 */
export type Boot = (process: ServerProcess, log: QueueLogger, check: (error: unknown) => void) => Promise<Queue>;

/** The calls that the server aborts when the client disconnects. */
const ABORTABLE: ReadonlySet<CallKind> = new Set(['lease', 'drained']);

interface Running {
  readonly process: ServerProcess;
  readonly queue: Queue;
  /** The server's position in the cluster. A replacement inherits it. */
  readonly slot: number;
}

export class Cluster {
  readonly #loop: EventLoop;
  readonly #random: Random;
  readonly #faults: Faults;
  readonly #options: ClusterOptions;
  readonly #trace: Trace;
  readonly calls: AnyCall[] = [];
  /** Errors that no fault can excuse, such as internal errors. Each one fails the seed. */
  readonly unexpectedErrors: string[] = [];
  /** The servers that accept calls, by slot. */
  readonly #running = new Map<number, Running>();
  readonly #all: ServerProcess[] = [];
  readonly #slots = new Map<ServerProcess, number>();
  restarts = 0;
  /** The simulation time at which a server last crashed or was presumed dead. */
  lastReplacedAt = Number.NEGATIVE_INFINITY;

  constructor(loop: EventLoop, random: Random, faults: Faults, options: ClusterOptions, trace: Trace) {
    this.#loop = loop;
    this.#random = random;
    this.#faults = faults;
    this.#options = options;
    this.#trace = trace;
  }

  /** Picks a running server, or returns null if none is running. */
  pick(random: Random): Running | null {
    const running = [...this.#running.values()];
    return running.length === 0 ? null : random.pick(running);
  }

  /** Starts the first server. Replacements start automatically. */
  startAll(): void {
    this.#start(0);
  }

  /** True if no live server is processing a call. */
  get idle(): boolean {
    return this.#all.every(({ alive, calls }) => !alive || calls === 0);
  }

  /** Stops all running servers gracefully. */
  async stopAll(): Promise<void> {
    await Promise.all([...this.#running.values()].map(({ queue }) => queue.stop()));
  }

  #start(slot: number): void {
    const process = new ServerProcess(
      this.#all.length + 1,
      this.#loop,
      this.#random.fork(),
      this.#options.clock(this.#random),
    );
    this.#all.push(process);
    process.onCrash(() => {
      this.#trace(() => `server ${process.id}: crashed`);
      this.replace(process);
    });
    this.#slots.set(process, slot);
    this.#trace(() => `server ${process.id}: starts`);
    this.#options
      .boot(process, this.#logger(process), (error) => this.#codeOf(error))
      .then(
        (queue) => {
          // The process can crash in the same step in which it becomes ready.
          if (!process.alive) return;
          this.#running.set(slot, { process, queue, slot });
          this.#trace(() => `server ${process.id}: started`);
        },
        (error: unknown) => {
          if (!(error instanceof StoreUnavailableError) && !(error instanceof QueueError)) this.#unexpected(error);
          process.crash();
        },
      );
  }

  /** Disconnects a process from its clients, and starts a replacement. The old process may keep running. */
  replace(process: ServerProcess): void {
    const slot = this.#slots.get(process);
    if (slot === undefined) return;
    this.#slots.delete(process);
    if (this.#running.get(slot)?.process === process) this.#running.delete(slot);
    process.cut();
    this.restarts++;
    this.lastReplacedAt = this.#loop.now;
    this.#loop.after(this.#random.exponential(this.#options.restartMs), () => this.#start(slot));
  }

  #logger(process: ServerProcess): QueueLogger {
    const note = (fields: object, message: string): void => {
      const error = 'err' in fields ? fields.err : undefined;
      this.#trace(() => `server ${process.id}: ${message} ${error instanceof Error ? error.message : ''}`);
      // A repair would hide the bug that made it necessary.
      if ('repair' in fields) this.unexpectedErrors.push(`scanner: repaired ${JSON.stringify(fields)}`);
      if (error === undefined || error instanceof StoreUnavailableError) return;
      if (error instanceof QueueError && error.code !== 'internal') return;
      this.#unexpected(error);
    };
    return { info: note, warn: note, error: note };
  }

  #unexpected(error: unknown): void {
    const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
    this.#trace(() => `unexpected error: ${text}`);
    this.unexpectedErrors.push(text);
  }

  /** Returns the error's code, and records the error if it is unexpected. */
  #codeOf(error: unknown): string {
    if (error instanceof QueueError) {
      if (error.code === 'internal') this.#unexpected(error);
      return error.code;
    }
    if (error instanceof StoreUnavailableError) return 'store-unavailable';
    this.#unexpected(error);
    return 'internal';
  }

  /**
   * Calls a running server, or returns null if none is running. If the connection breaks, the answer is `lost`, and the
   * server may still carry out the call.
   *
   * @param disconnectAfterMs the time after which the client disconnects
   */
  async call<K extends CallKind>(
    actor: string,
    kind: K,
    args: Calls[K]['args'],
    invoke: (queue: Queue, signal: AbortSignal | undefined) => Promise<Calls[K]['value']>,
    disconnectAfterMs = Number.POSITIVE_INFINITY,
  ): Promise<Answer<Calls[K]['value']> | null> {
    await this.#loop.sleep(this.#random.exponential(0.3));
    const server = this.pick(this.#random);
    if (server === null) return null;
    const { process, queue } = server;
    const now = (): Moment => ({ at: this.#loop.now, clock: process.environment.now() });
    const n = this.calls.length;
    const call: Call<K> = { n, kind, actor, server: process.id, args, began: now(), ended: null, answer: null };
    this.calls.push(call as AnyCall);
    this.#trace(() => `${actor} #${n} ${kind} ${JSON.stringify(args)}`);
    return new Promise((resolve) => {
      // Create an AbortController only if needed: it costs more than the rest of most calls.
      const controller =
        ABORTABLE.has(kind) && disconnectAfterMs < Number.POSITIVE_INFINITY ? new AbortController() : null;
      const end = (answer: Answer<Calls[K]['value']>): void => {
        if (call.answer !== null) return;
        unsubscribe();
        call.answer = answer;
        call.ended = now();
        this.#trace(() => `${actor} #${n} ${kind} → ${JSON.stringify(answer)}`);
        resolve(answer);
      };
      const lose = (): void => end({ kind: 'lost' });
      const unsubscribe = process.onCut(lose);
      if (disconnectAfterMs < Number.POSITIVE_INFINITY) {
        this.#loop.after(disconnectAfterMs, () => {
          if (call.answer !== null) return;
          this.#faults.counts.disconnect++;
          process.receive(() => controller?.abort());
          lose();
        });
      }
      const reply = (answer: Answer<Calls[K]['value']>): void => {
        if (process.alive) this.#loop.after(this.#random.exponential(0.3), () => end(answer));
      };
      process.receive(() => {
        process
          .serve(() => invoke(queue, controller?.signal))
          .then(
            (value) => reply({ kind: 'ok', value }),
            (error: unknown) => {
              if (process.alive) reply({ kind: 'refused', code: this.#codeOf(error) });
            },
          );
      });
    });
  }

  /** The true wall-clock time. The clocks of servers may differ from it. */
  get clock(): number {
    return EPOCH + this.#loop.now;
  }
}
