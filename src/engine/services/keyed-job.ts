/**
 * A keyed job is a service with a work queue of keys. It runs once for each added key. A key is the name of a topic, a
 * prefix or a schedule, or the number of a shard.
 *
 * Any number of keys can be due at the same moment. So a job runs a bounded number of them at a time, and yields to the
 * event loop between them (Q10). A key never runs twice at the same time. The job logs a key that fails, and retries it
 * with exponential back-off until it succeeds.
 */
import type { Environment } from '../../api/environment.ts';
import type { QueueLogger } from '../../api/logger.ts';
import { backoffMs } from '../../core/backoff.ts';
import { FairLine, type Place } from '../../core/fair-line.ts';
import { countOf } from '../../core/json.ts';
import { isOverdue } from '../scanner-protocol.ts';
import { type SystemTimer, TimerQueue } from '../scheduling/timer-queue.ts';
import { prefixesOf } from '../state/prefixes.ts';
import type { Service } from './service.ts';

const BACKOFF = { backoffMs: 500, maxBackoffMs: 4_000 };
/** Passed to `backoffMs` in place of a random number, so that it returns the full delay. */
const NO_JITTER = 1;
/** How long a job may start keys in one turn of the event loop. */
const START_MS = 3;
/**
 * Limits the slots that the keys below one prefix may hold. Each slash in the prefix lowers the limit by this share: of
 * 200 slots, `tenants/*` may hold 190, and `tenants/a/*` 180. Otherwise one tenant could hold all slots (Q10).
 */
const SHARE_FOR_OTHERS = 1 / 20;

export interface JobEnvironment extends Pick<Environment, 'timer' | 'monotonic'> {
  /** Calls back in the next iteration of the event loop. */
  soon(call: () => void): void;
}

export interface Job {
  /** What the job does, for the log message «failed to ACTION; will retry». */
  readonly action: string;
  /** The maximum number of keys that run at the same time. A failed key keeps its slot during its back-off. */
  readonly concurrency: number;
  /**
   * Does one short step of the work for a key. A long step would block other keys.
   * @returns true if the key needs another step
   */
  step(key: string): Promise<unknown>;
}

export class KeyedJob implements Service, SystemTimer {
  readonly #job: Job;
  readonly #env: JobEnvironment;
  readonly #warn: QueueLogger['warn'];
  readonly #waiting = new Map<string, Place>();
  /** The keys of `#waiting`, in the order in which they will start. */
  readonly #line = new FairLine<string>();
  /** Running keys. A key maps to true if it was added again while it ran. */
  readonly #running = new Map<string, boolean>();
  /** For each prefix, the number of slots that its keys hold. Keys in their back-off count too. */
  readonly #slotsBelow = new Map<string, number>();
  /** How often each key has failed in a row. */
  readonly #failures = new Map<string, number>();
  /**
   * The retry timers of failed keys. They are the only record of a back-off. So if a bug loses a timer, `has(key)`
   * becomes false, and the rescuer notices that no job is handling the key.
   */
  readonly #retries: TimerQueue<string>;
  /** Set while a callback that starts waiting keys is pending. `at` is the monotonic time when it was scheduled. */
  #wakeUp: { readonly at: number } | null = null;
  #state: 'new' | 'started' | 'stopped' = 'new';

  constructor(job: Job, env: JobEnvironment, warn: QueueLogger['warn']) {
    this.#job = job;
    this.#env = env;
    this.#warn = warn;
    this.#retries = new TimerQueue({ now: env.monotonic, timer: env.timer }, (keys) => {
      for (const key of keys) this.#count(key, -1);
      this.add(keys);
    });
  }

  /** The two callbacks that drive the job, for the rescuer to check: the retry timer, and the job's own wake-up. */
  get systemTimers(): readonly SystemTimer[] {
    return [this.#retries, this];
  }

  get overdueSystemTimer(): object | null {
    return this.#wakeUp !== null && isOverdue(this.#wakeUp.at, this.#env.monotonic()) ? this.#wakeUp : null;
  }

  rearm(): void {
    this.#wakeUp = null;
    this.#schedule();
  }

  start(): void {
    this.#state = 'started';
    this.#schedule();
  }

  /** The number of keys that wait for a slot. */
  get backlog(): number {
    return this.#waiting.size;
  }

  /** Whether no key is queued or running. Keys in their back-off do not count. */
  get isIdle(): boolean {
    return this.#waiting.size + this.#running.size === 0;
  }

  /** Whether a key is queued, running, or in its back-off. */
  has(key: string): boolean {
    return this.#waiting.has(key) || this.hasBegun(key);
  }

  /** Whether a key is running, or in its back-off. */
  hasBegun(key: string): boolean {
    return this.#running.has(key) || this.#retries.has(key);
  }

  /** Removes a key that waits for a slot. Does nothing for other keys. */
  withdraw(key: string): void {
    this.#waiting.get(key)?.leave();
    if (this.#waiting.delete(key)) this.#failures.delete(key);
  }

  readonly add = (keys: readonly string[]): void => {
    if (this.#state === 'stopped') return;
    for (const key of keys) {
      if (this.#running.has(key)) this.#running.set(key, true);
      else if (!this.has(key)) this.#waiting.set(key, this.#line.add(key, key));
    }
    this.#schedule();
  };

  stop(): void {
    this.#state = 'stopped';
    this.#waiting.clear();
    this.#retries.stop();
  }

  get #hasFreeSlot(): boolean {
    return this.#running.size + this.#retries.size < this.#job.concurrency;
  }

  #schedule(): void {
    if (this.#state !== 'started') return;
    if (this.#wakeUp !== null || this.#waiting.size === 0 || !this.#hasFreeSlot) return;
    this.#wakeUp = { at: this.#env.monotonic() };
    this.#env.soon(() => {
      this.#wakeUp = null;
      if (this.#startSome()) this.#schedule();
    });
  }

  /**
   * Starts waiting keys until the slots are full or `START_MS` has passed. The step scheduler paces their work.
   * @returns false if the remaining keys must wait, because their prefixes have used up their slots
   */
  #startSome(): boolean {
    const until = this.#env.monotonic() + START_MS;
    while (this.#waiting.size > 0 && this.#hasFreeSlot) {
      const key = this.#line.takeOutside(this.#hasUsedShare);
      if (key === undefined) return false;
      this.#waiting.delete(key);
      this.#running.set(key, false);
      this.#count(key, 1);
      this.#job.step(key).then(
        (isMore) => {
          this.#failures.delete(key);
          this.#end(key, isMore === true);
        },
        (error: unknown) => this.#backOff(key, error),
      );
      if (this.#env.monotonic() >= until) break;
    }
    return true;
  }

  readonly #hasUsedShare = (prefix: string): boolean => {
    const slots = this.#slotsBelow.get(prefix);
    const share = 1 - SHARE_FOR_OTHERS * countOf(prefix, '/');
    return slots !== undefined && slots >= Math.floor(this.#job.concurrency * share);
  };

  #count(key: string, by: 1 | -1): void {
    for (const prefix of prefixesOf(key)) {
      const slots = (this.#slotsBelow.get(prefix) ?? 0) + by;
      if (slots === 0) this.#slotsBelow.delete(prefix);
      else this.#slotsBelow.set(prefix, slots);
    }
  }

  #end(key: string, isMore: boolean): void {
    const isAgain = isMore || this.#running.get(key);
    this.#running.delete(key);
    this.#count(key, -1);
    this.add(isAgain ? [key] : []);
  }

  #backOff(key: string, error: unknown): void {
    if (this.#state === 'stopped') return;
    this.#warn({ err: error, key }, `failed to ${this.#job.action}; will retry`);
    const failures = (this.#failures.get(key) ?? 0) + 1;
    this.#failures.set(key, failures);
    this.#running.delete(key);
    this.#retries.set(key, this.#env.monotonic() + backoffMs(failures, BACKOFF, NO_JITTER));
  }
}
