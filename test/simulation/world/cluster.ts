/** The servers of a simulation on one store, and the way to them. */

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
  /** How long until a server that is gone is replaced, in milliseconds. */
  readonly restartMs: number;
  readonly clock: (random: Random) => ClockFault;
  /** Starts a server of the simulated engine in a process. */
  readonly boot: Boot;
}

/**
 * @param log where the server writes its log
 * @param check told of what the server throws at others: it must be something that it throws on purpose
 */
export type Boot = (process: ServerProcess, log: QueueLogger, check: (error: unknown) => void) => Promise<Queue>;

/** Calls that end when their client goes away. */
const ABORTABLE: ReadonlySet<CallKind> = new Set(['lease', 'drained']);

interface Running {
  readonly process: ServerProcess;
  readonly queue: Queue;
  /** Which of the servers it is, whichever process that is just now. */
  readonly slot: number;
}

export class Cluster {
  readonly #loop: EventLoop;
  readonly #random: Random;
  readonly #faults: Faults;
  readonly #options: ClusterOptions;
  readonly #trace: Trace;
  readonly calls: AnyCall[] = [];
  /** What must not happen, whatever goes wrong: an error that nobody throws on purpose, say. */
  readonly unexpectedErrors: string[] = [];
  /** The servers that clients reach. */
  readonly #running = new Map<number, Running>();
  readonly #all: ServerProcess[] = [];
  readonly #slots = new Map<ServerProcess, number>();
  restarts = 0;
  /** When a server was last gone. */
  lastReplacedAt = Number.NEGATIVE_INFINITY;

  constructor(loop: EventLoop, random: Random, faults: Faults, options: ClusterOptions, trace: Trace) {
    this.#loop = loop;
    this.#random = random;
    this.#faults = faults;
    this.#options = options;
    this.#trace = trace;
  }

  /** One of the servers that can be reached. Null: there is none just now. */
  pick(random: Random): Running | null {
    const running = [...this.#running.values()];
    return running.length === 0 ? null : random.pick(running);
  }

  /** Starts a server, and another one whenever one is gone. */
  startAll(): void {
    this.#start(0);
  }

  /** Whether no server that lives is at a call, of a client or of another server. */
  get idle(): boolean {
    return this.#all.every(({ alive, calls }) => !alive || calls === 0);
  }

  /** Resolves once all servers that run have come to their end as they do when they are asked to. */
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
      this.#trace(() => `server ${process.id}: gone`);
      this.replace(process);
    });
    this.#slots.set(process, slot);
    this.#trace(() => `server ${process.id}: starts`);
    this.#options
      .boot(process, this.#logger(process), (error) => this.#codeOf(error))
      .then(
        (queue) => {
          // It can crash in the very step in which it is ready.
          if (!process.alive) return;
          this.#running.set(slot, { process, queue, slot });
          this.#trace(() => `server ${process.id}: started`);
        },
        (error: unknown) => {
          if (!(error instanceof StoreUnavailableError) && !(error instanceof QueueError)) this.#trouble(error);
          process.crash();
        },
      );
  }

  /** Another server takes the place of this one, which may live on. */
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
      if (error === undefined || error instanceof StoreUnavailableError) return;
      if (error instanceof QueueError && error.code !== 'internal') return;
      this.#trouble(error);
    };
    return { info: note, warn: note, error: note };
  }

  #trouble(error: unknown): void {
    const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
    this.#trace(() => `trouble: ${text}`);
    this.unexpectedErrors.push(text);
  }

  /** Whether what a server throws at its callers is something that it throws on purpose. */
  #codeOf(error: unknown): string {
    if (error instanceof QueueError) {
      if (error.code === 'internal') this.#trouble(error);
      return error.code;
    }
    if (error instanceof StoreUnavailableError) return 'store-unavailable';
    this.#trouble(error);
    return 'internal';
  }

  /**
   * Calls the server that is there; null where there is none. The connection may break on the way: then the answer is
   * `lost`, and the call may go on.
   *
   * @param breaksAfterMs the client goes away after so many milliseconds
   */
  async call<K extends CallKind>(
    actor: string,
    kind: K,
    args: Calls[K]['args'],
    invoke: (queue: Queue, signal: AbortSignal | undefined) => Promise<Calls[K]['value']>,
    breaksAfterMs = Number.POSITIVE_INFINITY,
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
      // An abort signal costs more than all the rest of most calls.
      const controller = ABORTABLE.has(kind) && breaksAfterMs < Number.POSITIVE_INFINITY ? new AbortController() : null;
      const end = (answer: Answer<Calls[K]['value']>): void => {
        if (call.answer !== null) return;
        connected();
        call.answer = answer;
        call.ended = now();
        this.#trace(() => `${actor} #${n} ${kind} → ${JSON.stringify(answer)}`);
        resolve(answer);
      };
      const lose = (): void => end({ kind: 'lost' });
      const connected = process.onCut(lose);
      if (breaksAfterMs < Number.POSITIVE_INFINITY) {
        this.#loop.after(breaksAfterMs, () => {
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

  /** The clock of the database. */
  get clock(): number {
    return EPOCH + this.#loop.now;
  }
}
