/** Starts simulated servers, and replaces those that end. Delivers the clients' calls, and records them. */

import type { Keyring } from '../../../src/api/keys.ts';
import type { QueueLogger } from '../../../src/api/logger.ts';
import type { Queue } from '../../../src/api/queue.ts';
import { PeerUnreachableError } from '../../../src/cluster/peer-client.ts';
import { QueueError } from '../../../src/core/errors.ts';
import { FencedError, OutcomeUnknownError, StoreUnavailableError } from '../../../src/storage/store.ts';
import type { Answer, AnyCall, Call, CallKind, Calls, Moment } from '../history.ts';
import type { Random } from '../random.ts';
import type { DeploymentContext } from './context.ts';
import type { EventLoop } from './event-loop.ts';
import type { Trace } from './faults.ts';
import { EPOCH, ServerProcess } from './server-process.ts';

/** When no fault occurs, all servers are ready, and the shards are spread evenly, within this time. */
const HEALTHY_MS = 60_000;
/** When no other fault occurs, each shard of a dead server has a new owner within this time (docs/promises.md). */
export const FAILOVER_MS = 15_000;
/** When no fault occurs, a graceful stop takes at most this long. */
const STOP_MS = 10_000;
/** During faults, a supervisor kills a server that has not stopped within this time. */
const KILL_MS = 30_000;
/** A stopped server has no timer left after this time. */
const EXIT_MS = 5_000;

/** The calls that the server aborts when the client disconnects. */
const ABORTABLE: ReadonlySet<CallKind> = new Set(['lease', 'drained']);

export type ServerQueue = Queue & { readonly keys: Keyring };

/** The program that each server runs. */
export interface ServerCode {
  /** Starts the queue in a process. */
  boot(process: ServerProcess, log: QueueLogger): Promise<ServerQueue>;
  /** The value of `Moment.clock` for a call to this server, in milliseconds since 1970. */
  clockOf(process: ServerProcess): number;
}

/** How long after a server's graceful stop a client still waits for an answer that is on its way. */
const LAST_ANSWERS_MS = 20;

export interface Running {
  readonly process: ServerProcess;
  readonly queue: ServerQueue;
}

export class Servers {
  readonly calls: AnyCall[] = [];
  /** Problems that no injected fault can explain, such as internal errors. Each one fails the seed. */
  readonly violations: string[] = [];
  /** The servers that accept calls. */
  running: readonly Running[] = [];
  /** The number of servers that should run. `mostWanted` is its highest value so far. */
  wanted = 0;
  mostWanted = 0;
  restarts = 0;
  readonly #context: DeploymentContext;
  readonly #deployment: ServerCode;
  readonly #loop: EventLoop;
  readonly #random: Random;
  readonly #trace: Trace;
  readonly #all: ServerProcess[] = [];
  /** The processes that get a replacement when they end. */
  readonly #supervised = new Set<ServerProcess>();
  #frozenUntil = 0;

  constructor(context: DeploymentContext, deployment: ServerCode, random: Random) {
    this.#context = context;
    this.#deployment = deployment;
    this.#loop = context.loop;
    this.#random = random;
    this.#trace = context.trace;
  }

  /** Picks a running server, or returns null if none is running. */
  pick(random: Random): Running | null {
    return this.running.length === 0 ? null : random.pick(this.running);
  }

  /** True if no live server is processing a call. */
  get idle(): boolean {
    return this.#all.every(({ alive, calls }) => !alive || calls === 0);
  }

  /** The time until `freezeAll` resumes the servers, or 0 if they are not frozen. */
  get frozenMs(): number {
    return Math.max(0, Math.ceil(this.#frozenUntil - this.#loop.now));
  }

  /** Starts servers, and waits until they are healthy. */
  async start(count: number): Promise<void> {
    for (let index = 0; index < count; index++) this.add();
    await this.untilHealthy();
  }

  /** Starts one more server. */
  add(): void {
    this.mostWanted = Math.max(this.mostWanted, ++this.wanted);
    this.#boot();
  }

  /** Creates a process with a random clock error. It does not start the queue in that process. */
  spawn(): ServerProcess {
    const { aheadMs, drift, jumpEveryMs, keyspaceFaults, store, yields } = this.#context.scenario;
    const sign = (): number => this.#random.pick([-1, 0, 1]);
    // On Cassandra, a server follows the clock of the database.
    const mayJump = store === 'sqlite' ? jumpEveryMs > 0 : keyspaceFaults.includes('database clock');
    const clock = { ahead: sign() * aheadMs, drift: store === 'sqlite' ? drift : sign() * drift, mayJump };
    this.#all.push(new ServerProcess(this.#all.length + 1, this.#loop, this.#random.fork(), clock, yields));
    return this.#all.at(-1)!;
  }

  /** Waits until all servers run, are ready, and own even shares. @throws if that takes too long */
  async untilHealthy(): Promise<void> {
    const [fault] = await this.#loop.until(HEALTHY_MS, async () => {
      const { running } = this;
      if (running.length < this.wanted) return ['a server has not started'];
      const answers = await Promise.all(running.map(({ process, queue }) => process.ask(() => queue.readiness())));
      const reasons = answers.flatMap((answer) => answer?.reasons ?? ['a server has ended']);
      const shares = running.map(({ queue }) => queue.status().shards);
      const owned = shares.map(({ owned }) => owned);
      const isEven = Math.max(...owned) - Math.min(...owned) <= 1 && owned.reduce((a, b) => a + b) === shares[0]!.total;
      return isEven ? reasons : [...reasons, `the servers own ${owned.join(', ')} shards`];
    });
    if (fault !== undefined) throw new Error(`liveness: the servers are not healthy after ${HEALTHY_MS} ms: ${fault}`);
  }

  /** Crashes a random server, and waits until all are healthy again. Use it only after the faults have ended. */
  async crash(random: Random): Promise<void> {
    this.pick(random)!.process.exit(random.pick(['kill', 'kill', 'power cut'] as const));
    // Checks the failover time only if another server is left to take the shards.
    if (this.running.length > 0) {
      const late = await this.#loop.until(FAILOVER_MS, () => {
        const shares = this.running.map(({ queue }) => queue.status().shards);
        const orphaned = shares.reduce((left, { owned }) => left - owned, shares[0]!.total);
        return orphaned > 0 ? [`liveness: ${orphaned} shards have no owner ${FAILOVER_MS} ms after a crash`] : [];
      });
      this.violations.push(...late);
    }
    await this.untilHealthy();
  }

  /** Stops a server gracefully, during faults. */
  async stop(server: Running, { isReplaced }: { readonly isReplaced: boolean }): Promise<void> {
    const { process } = server;
    if (isReplaced) this.replace(process);
    else this.#retire(process);
    process.faultPeriods.add('stop');
    const hasStopped = await this.#loop.within(
      KILL_MS,
      process.ask(() => server.queue.stop()),
    );
    process.exit(hasStopped ? 'stop' : 'kill');
  }

  /** Stops all servers gracefully. Checks that each stops in time, and leaves no timer that would keep it alive. */
  async stopAll(): Promise<void> {
    const stopping = this.running.map(async ({ process, queue }) => {
      this.#retire(process);
      if (!(await this.#loop.within(STOP_MS, queue.stop()))) this.violations.push('liveness: a server did not stop');
      const timers = () => (process.timers === 0 ? [] : [`memory: a stopped server has ${process.timers} timers`]);
      this.violations.push(...(await this.#loop.until(EXIT_MS, timers)));
      process.exit('stop');
    });
    await Promise.all(stopping);
  }

  /**
   * Freezes all servers for some time, and lets none start. Frozen servers take no simulation steps, so weeks can pass.
   * @param isSuspension whether their monotonic clocks stand still meanwhile
   */
  async freezeAll(ms: number, isSuspension = false): Promise<void> {
    const frozen = this.#all.filter(({ alive }) => alive);
    for (const process of frozen) process.pause();
    this.#frozenUntil = this.#loop.now + ms;
    await this.#loop.sleep(ms);
    for (const process of frozen) process.resume(isSuspension ? ms : 0);
  }

  /** Takes a process out of service, and starts a replacement. The old process may keep running. */
  replace(process: ServerProcess): void {
    if (!this.#retire(process)) return;
    this.wanted++;
    this.restarts++;
    this.#loop.after(this.#random.exponential(this.#context.scenario.restartMs), () => this.#boot());
  }

  /** Calls a server, by default a random one, without recording the call. Use it only after the faults have ended. */
  async direct<T>(
    invoke: (queue: ServerQueue) => Promise<T>,
    { process, queue } = this.pick(this.#random)!,
  ): Promise<T> {
    return (await process.ask(() => invoke(queue))) as T;
  }

  /** @returns false if the process was out of service already */
  #retire(process: ServerProcess): boolean {
    if (!this.#supervised.delete(process)) return false;
    this.running = this.running.filter((server) => server.process !== process);
    this.wanted--;
    return true;
  }

  #boot(): void {
    if (this.frozenMs > 0) return void this.#loop.after(this.frozenMs, () => this.#boot());
    const process = this.spawn();
    this.#supervised.add(process);
    process.onExit((how) => {
      this.#trace(() => `server ${process.id}: ends by ${how}`);
      this.replace(process);
    });
    this.#trace(() => `server ${process.id}: starts`);
    this.#deployment.boot(process, this.#logger(process)).then(
      (queue) => {
        // The process can crash in the same step in which it becomes ready.
        if (!process.alive) return;
        this.running = [...this.running, { process, queue }];
        this.#trace(() => `server ${process.id}: started`);
      },
      (error: unknown) => {
        if (!isExpected(error)) this.#unexpected(error);
        process.exit('kill');
      },
    );
  }

  #logger(process: ServerProcess): QueueLogger {
    const note = (fields: object, message: string): void => {
      const error = 'err' in fields ? fields.err : undefined;
      this.#trace(() => `server ${process.id}: ${message} ${error instanceof Error ? error.message : ''}`);
      // A repair by the completion scanner fails the seed, because only a bug makes a repair necessary.
      if ('repair' in fields) this.violations.push(`scanner: repaired ${JSON.stringify(fields)}`);
      if ('damage' in fields) this.violations.push(`quarantine: ${JSON.stringify(fields)}`);
      // Allows this error in the profile `days`. There, a server can be frozen until its journal is deleted. It then
      // cannot find out whether its last commit was stored.
      if (error instanceof OutcomeUnknownError && this.#context.scenario.profile === 'days') return;
      if (error !== undefined && !isExpected(error)) this.#unexpected(error);
    };
    return { info: note, warn: note, error: note };
  }

  #unexpected(error: unknown): void {
    const cause = error instanceof QueueError ? (error.cause ?? error) : error;
    const text = cause instanceof Error ? (cause.stack ?? cause.message) : String(cause);
    this.#trace(() => `unexpected error: ${text}`);
    this.violations.push(text);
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
    invoke: (queue: ServerQueue, signal: AbortSignal | undefined) => Promise<Calls[K]['value']>,
    disconnectAfterMs = Number.POSITIVE_INFINITY,
  ): Promise<Answer<Calls[K]['value']> | null> {
    await this.#loop.sleep(this.#random.exponential(0.3));
    const server = this.pick(this.#random);
    // Sleeps until the freeze ends. No server starts before then, so retries would only waste simulation steps.
    if (server === null && this.frozenMs > 0) await this.#loop.sleep(this.frozenMs);
    if (server === null) return null;
    const { process, queue } = server;
    const now = (): Moment => ({ at: this.#loop.now, clock: this.#deployment.clockOf(process) });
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
      const unsubscribe = process.onCut(() => {
        if (kind !== 'lease' || !process.hasStopped) return lose();
        // Records a lease call that a graceful stop left unanswered as `refused`, not as `lost`. For the checkers, a
        // `lost` call excuses a lease that expires without reaching its worker. A graceful stop must not have that
        // excuse: the server must deliver or release each task that it has leased.
        this.#loop.after(LAST_ANSWERS_MS, () => end({ kind: 'refused', code: 'shutting-down' }));
      });
      if (disconnectAfterMs < Number.POSITIVE_INFINITY) {
        this.#loop.after(disconnectAfterMs, () => {
          if (call.answer !== null) return;
          this.#context.faults.count('disconnect');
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

/** Whether faults can cause this error. */
const isExpected = (error: unknown): boolean =>
  error instanceof QueueError
    ? error.code !== 'internal'
    : [StoreUnavailableError, FencedError, PeerUnreachableError].some((kind) => error instanceof kind);
