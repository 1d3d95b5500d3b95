import { monotonicFactory } from 'ulid';
import { type Environment, steadyClock } from '../../../src/api/environment.ts';
import type { Runtime } from '../../../src/core/runtime.ts';
import type { Random } from '../random.ts';
import type { EventLoop } from './event-loop.ts';
import { FaultPeriods } from './fault-periods.ts';

/** The wall-clock time at which each simulation starts. */
export const EPOCH = 1_700_000_000_000;

/** How long after a suspension the server's clock may still jump forward to catch up. */
const CATCH_UP_MS = 15_000;

/** The error of a process's clock. */
export interface ClockFault {
  /** The initial offset, in milliseconds. */
  readonly ahead: number;
  /** The seconds that the clock gains in each second. */
  readonly drift: number;
  readonly mayJump: boolean;
}

/** How a process ends. After a power cut, its machine does not even reset its connections. */
export type Exit = 'kill' | 'power cut' | 'stop';

/**
 * The minimum delay of a timer. A shorter delay could round to zero. Code that waits for a deadline would then set
 * timers for ever, while virtual time stands still.
 */
const SHORTEST_TIMER_MS = 0.001;
/** A process that reads its clock this often in one step is in a busy loop. */
const MAX_CLOCK_READS = 300_000;

/**
 * A simulated operating system process, with its own clock, timers and randomness. A pause defers its callbacks, and a
 * crash drops them. Messages that it has already sent still arrive.
 */
export class ServerProcess {
  readonly id: number;
  readonly environment: Environment & Runtime;
  readonly faultPeriods: FaultPeriods;
  readonly #loop: EventLoop;
  readonly #clock: ClockFault;
  #jumped = 0;
  /** The total time for which the machine was suspended. Its monotonic clock and its timers stand still meanwhile. */
  #suspendedMs = 0;
  /**
   * When the current catch-up period began. For `CATCH_UP_MS` from then, the server's clock may jump forward.
   * - The period begins when the process resumes after a suspension of its machine.
   * - If the process is paused during the period, the period begins again when the process resumes.
   * - Infinity: the process is still paused, and the period will begin when it resumes.
   */
  #wokeAt = Number.NEGATIVE_INFINITY;
  #alive = true;
  #pausedSteps: (() => void)[] | null = null;
  /** Whether the process has ended by a graceful stop. */
  hasStopped = false;
  readonly #onExit: ((how: Exit) => void)[] = [];
  readonly #onCut = new Set<() => void>();
  /** The number of calls in progress, including those whose client has disconnected. */
  calls = 0;
  /** The number of timers that the production code has set, and that have neither fired nor been cancelled. */
  timers = 0;
  /** The probability that `Environment.yieldToEventLoop` makes its caller wait for the next turn of the event loop. */
  yields: number;
  /** Resolves at the next turn of the event loop. All callers of `yieldToEventLoop` share it. Null: no caller waits. */
  #turn: Promise<void> | null = null;
  #pauses = 0;
  #clockReads = { step: 0, count: 0 };
  #endPause = (): void => {};

  constructor(id: number, loop: EventLoop, random: Random, clock: ClockFault, yields = 0) {
    this.yields = yields;
    this.id = id;
    this.#loop = loop;
    this.#clock = clock;
    this.faultPeriods = new FaultPeriods(loop);
    // The delay of `soon`. It models one turn of the event loop, during which further calls can join a commit.
    const turnMs = random.pick([0.01, 0.1, 0.5]);
    const uptime = (): number => loop.now * (1 + clock.drift);
    const wall = (): number => EPOCH + uptime() + clock.ahead + this.#jumped;
    const own = random.fork();
    const tokens = random.fork();
    const digits = random.fork();
    const turns = random.fork();
    const ulid = monotonicFactory(() => digits.next());
    this.environment = {
      now: steadyClock(wall, () => this.#monotonic(), uptime),
      monotonic: () => this.#monotonic(),
      wall,
      random: () => own.next(),
      token: () => tokens.token(),
      ulid,
      timer: (ms: number, call: () => void, options?: { readonly mayBeEarly: boolean }) => {
        // Fires a `mayBeEarly` timer after at most one second, as production does, so that its caller notices a clock
        // jump. While the clock cannot jump, uses the full delay instead, which saves simulation steps.
        const mayBeEarly = options?.mayBeEarly ?? false;
        const mayJump = clock.mayJump || this.#isCatchingUp;
        const limitMs = mayBeEarly && mayJump ? 1_000 : ms;
        const delayMs = ms > 0 ? Math.max(SHORTEST_TIMER_MS, Math.min(ms, limitMs)) : 0;
        return this.#timer(delayMs / (1 + clock.drift), mayBeEarly, call);
      },
      soon: (call) => void this.after(turnMs, call),
      yieldToEventLoop: () => {
        if (this.yields === 0) return null;
        if (this.#turn === null && turns.chance(this.yields)) this.#turn = this.#turnAfter(turnMs);
        return this.#turn;
      },
    };
  }

  #turnAfter(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.after(ms, () => {
        this.#turn = null;
        resolve();
      });
    });
  }

  get #isCatchingUp(): boolean {
    return this.#loop.now < this.#wokeAt + CATCH_UP_MS;
  }

  get alive(): boolean {
    return this.#alive;
  }

  get paused(): boolean {
    return this.#pausedSteps !== null;
  }

  /**
   * Throws if the process reads its clock `MAX_CLOCK_READS` times in one simulation step. Time stands still during a
   * step, so a busy wait would otherwise never end.
   */
  #failIfSpinning(): void {
    if (this.#clockReads.step !== this.#loop.steps) this.#clockReads = { step: this.#loop.steps, count: 0 };
    if (++this.#clockReads.count < MAX_CLOCK_READS) return;
    const fail = (): never => {
      throw new Error(`Q10: server ${this.id} spins without a turn of its event loop`);
    };
    // Fails the next step too, because the production code may catch the error.
    this.#loop.after(0, fail);
    fail();
  }

  #monotonic(): number {
    this.#failIfSpinning();
    return (this.#loop.now - this.#suspendedMs) * (1 + this.#clock.drift);
  }

  /** Sets a timer in this process. Returns a function that cancels it. */
  after(ms: number, run: () => void): () => void {
    let cancelled = false;
    const cancel = this.#loop.after(ms, () => {
      if (!cancelled) this.receive(run, () => cancelled);
    });
    return () => {
      cancelled = true;
      cancel();
    };
  }

  /** Sets a timer for the production code. Unless `mayBeEarly` is set, a suspension of the machine postpones it. */
  #timer(ms: number, mayBeEarly: boolean, call: () => void): () => void {
    let isSet = true;
    const end = (): void => {
      if (isSet) this.timers--;
      isSet = false;
    };
    this.timers++;
    let [dueAt, suspendedMs] = [this.#loop.now + ms, this.#suspendedMs];
    const fire = (): void => {
      if (!mayBeEarly && this.#suspendedMs > suspendedMs) {
        const leftMs = Math.max(0, dueAt + this.#suspendedMs - suspendedMs - this.#loop.now);
        [dueAt, suspendedMs] = [this.#loop.now + leftMs, this.#suspendedMs];
        cancel = this.after(leftMs, fire);
        return;
      }
      end();
      call();
    };
    let cancel = this.after(ms, fire);
    return () => {
      end();
      cancel();
    };
  }

  /** Runs a call in this process, without recording it for the checkers. @returns null if the process ends first */
  ask<T>(call: () => Promise<T>): Promise<T | null> {
    return new Promise((resolve, reject) => {
      if (!this.#alive) resolve(null);
      this.onExit(() => resolve(null));
      this.receive(() => void call().then(resolve, reject));
    });
  }

  receive(run: () => void, cancelled: () => boolean = () => false): void {
    if (!this.#alive) return;
    if (this.#pausedSteps === null) run();
    else
      this.#pausedSteps.push(() => {
        if (!cancelled()) run();
      });
  }

  /** Runs a call, and counts it while it is in progress. */
  serve<T>(call: () => Promise<T>): Promise<T> {
    this.calls++;
    return call().finally(() => this.calls--);
  }

  jump(ms: number): void {
    this.#jumped += ms;
  }

  /** Freezes the process. Pauses nest: each needs its own `resume`. */
  pause(): void {
    if (this.#pauses++ > 0) return;
    if (this.#isCatchingUp) this.#wokeAt = Number.POSITIVE_INFINITY;
    this.#pausedSteps = [];
    this.#endPause = this.faultPeriods.add('process');
  }

  /** @param suspendedMs the part of the pause in which the whole machine was suspended */
  resume(suspendedMs = 0): void {
    this.#suspendedMs += suspendedMs;
    if (suspendedMs > 0) this.#wokeAt = Number.POSITIVE_INFINITY;
    if (--this.#pauses > 0) return;
    this.#wokeAt = Math.min(this.#wokeAt, this.#loop.now);
    const steps = this.#pausedSteps!;
    this.#pausedSteps = null;
    this.#endPause();
    this.faultPeriods.add('resume', 0);
    for (const run of steps) this.#loop.after(0, () => this.receive(run));
  }

  exit(how: Exit): void {
    if (!this.#alive) return;
    this.#alive = false;
    this.hasStopped = how === 'stop';
    this.faultPeriods.add(this.hasStopped ? 'stop' : 'process');
    this.cut();
    for (const listener of this.#onExit.splice(0)) listener(how);
  }

  onExit(listener: (how: Exit) => void): void {
    this.#onExit.push(listener);
  }

  /** Breaks all client connections. */
  cut(): void {
    const listeners = [...this.#onCut];
    this.#onCut.clear();
    for (const listener of listeners) listener();
  }

  /** Registers a listener for `cut()`. Returns a function that removes it. */
  onCut(listener: () => void): () => void {
    this.#onCut.add(listener);
    return () => this.#onCut.delete(listener);
  }
}
