/**
 * A background job is work that no call waits for, such as ending leases. It runs once for each key that is added: a topic,
 * or a schedule.
 *
 * Any number of keys can be due at the same moment. So a job runs a bounded number of them at a time, and starts no more
 * while the event loop is overdue (Q10). A key never runs twice at the same time. A key that fails is logged, and retried
 * with exponential back-off until it succeeds.
 */

import type { Environment } from '../../api/environment.ts';
import type { QueueLogger } from '../../api/logger.ts';
import { backoffMs } from '../../core/backoff.ts';

/** Keys of one job that run at the same time. A failed key keeps its slot during the back-off, which bounds the retries. */
const CONCURRENCY = 200;
const BACKOFF = { backoffMs: 500, maxBackoffMs: 4_000 };
/** The value of `random` that gives the whole delay. */
const NO_JITTER = 1;

export interface JobEnvironment extends Pick<Environment, 'timer' | 'yieldToEventLoop'> {
  /** Calls back when the event loop has turned. */
  soon(call: () => void): void;
}

/** Does the work for one key, or one step of it. @returns true if the key needs another step */
export type JobStep = (key: string) => Promise<unknown>;

export class BackgroundJob {
  readonly #name: string;
  readonly #step: JobStep;
  readonly #env: JobEnvironment;
  readonly #warn: QueueLogger['warn'];
  readonly #waiting = new Set<string>();
  /** One iterator for all time: V8 finds the first entry of a Set by stepping over all deleted ones. */
  readonly #line = this.#waiting.values();
  /** The value is true if the key was added again while it ran. */
  readonly #running = new Map<string, boolean>();
  /** How often each key has failed in a row. */
  readonly #failures = new Map<string, number>();
  /** Each function cancels the timer of a back-off. */
  readonly #timers = new Set<() => void>();
  #isScheduled = false;
  #isStopped = false;

  /** @param name completes the log line «failed to …; will retry» */
  constructor(name: string, step: JobStep, env: JobEnvironment, warn: QueueLogger['warn']) {
    this.#name = name;
    this.#step = step;
    this.#env = env;
    this.#warn = warn;
  }

  readonly add = (keys: readonly string[]): void => {
    if (this.#isStopped) return;
    for (const key of keys) {
      if (this.#running.has(key)) this.#running.set(key, true);
      else this.#waiting.add(key);
    }
    this.#schedule();
  };

  /** Starts no more steps. Running steps go on. */
  stop(): void {
    this.#isStopped = true;
    this.#waiting.clear();
    for (const cancel of this.#timers) cancel();
  }

  #schedule(): void {
    if (this.#isScheduled || this.#waiting.size === 0 || this.#running.size >= CONCURRENCY) return;
    this.#isScheduled = true;
    this.#env.soon(() => {
      this.#isScheduled = false;
      this.#startSome();
      this.#schedule();
    });
  }

  /** Starts at least one key, so that a busy server still makes progress. */
  #startSome(): void {
    // The first call of a turn starts its clock.
    void this.#env.yieldToEventLoop?.();
    while (this.#waiting.size > 0 && this.#running.size < CONCURRENCY) {
      const key = this.#line.next().value!;
      this.#waiting.delete(key);
      this.#running.set(key, false);
      this.#step(key).then(
        (isMore) => {
          this.#failures.delete(key);
          this.#end(key, isMore === true);
        },
        (error: unknown) => this.#backOff(key, error),
      );
      if (this.#env.yieldToEventLoop?.()) return;
    }
  }

  #end(key: string, isMore: boolean): void {
    const isAgain = isMore || this.#running.get(key);
    this.#running.delete(key);
    this.add(isAgain ? [key] : []);
  }

  #backOff(key: string, error: unknown): void {
    if (this.#isStopped) return;
    this.#warn({ err: error, key }, `failed to ${this.#name}; will retry`);
    const failures = (this.#failures.get(key) ?? 0) + 1;
    this.#failures.set(key, failures);
    const cancel = this.#env.timer(backoffMs(failures, BACKOFF, NO_JITTER), () => {
      this.#timers.delete(cancel);
      this.#end(key, true);
    });
    this.#timers.add(cancel);
  }
}
