import type { JsonValue, LeasedTask, Queue, QueueStatus } from '../api/queue.ts';
import { type CheckedLease, checkLease } from '../api/validate.ts';
import { AttemptEndedError } from '../client/early-end-errors.ts';
import { refusalOf } from '../client/errors.ts';
import { isError, nackOf } from '../client/nack.ts';
import type { Task } from '../client/task.ts';
import { withoutUnits } from '../client/with-units.ts';
import { LEASE_TASKS, WAIT_MS } from '../core/bounds.ts';
import { QueueError } from '../core/errors.ts';
import { optionalInteger } from '../core/numbers.ts';
import { time } from '../core/text.ts';
import type { Duration } from '../core/units.ts';
import { allTopics, unsettledOf } from './listing.ts';
import { type Pace, Patience } from './pace.ts';
import { NOT_SETTLED, timedOut } from './timeout-error.ts';
import { type WaitOptions, waitLimits } from './wait-for.ts';

/**
 * Works on a task. The drain completes the task, with the handler's JSON value as its result. If the handler throws or
 * returns an Error, the attempt fails.
 */
export type DrainHandler = (task: DrainTask) => unknown;

/** The task that a drain's handler gets: a leased task, plus three members that mirror the client's `Task`. */
export type DrainTask = LeasedTask &
  Pick<Task, 'isLastAttempt' | 'signal'> & { snooze(ms: number | Duration): Promise<void> };

export interface DrainOptions extends WaitOptions {
  /** Names, or prefixes that end with `*`. Default: all topics. */
  readonly topics?: readonly string[];
  /** How many tasks the handler works on at the same time. Default 1. */
  readonly concurrency?: number;
}

/** The counts of a drain. They cover all topics and all workers. */
export interface DrainReport {
  readonly delivered: number;
  readonly succeeded: number;
  /** Failed attempts, including leases that ran out. */
  readonly failed: number;
  readonly deadLettered: number;
  readonly expired: number;
  /** How far the clock moved, in milliseconds. */
  readonly tookMs: number;
  /** The errors that the handler threw, in order. */
  readonly errors: readonly unknown[];
}

/** The default of `withinMs`: a week. */
const DRAIN_WITHIN_MS = 7 * 86_400_000;

/** Works on the tasks of a queue until none is left, or a limit is reached. */
export class Drain {
  readonly #queue: Queue;
  readonly #pace: Pace;
  readonly #handler: DrainHandler | null;
  readonly #topics: CheckedLease;
  readonly #selectors: Pick<DrainOptions, 'topics'>;
  readonly #concurrency: number;
  readonly #withinMs: number;
  readonly #patience: Patience;
  readonly #errors: unknown[] = [];
  #running = 0;
  /** The first failure to settle a task after its handler had run. */
  #settleError: unknown = null;

  /**
   * Prepares a drain, which `run` starts.
   * @param queue must report every change to `pace`
   * @throws QueueError `invalid-input`
   */
  constructor(queue: Queue, pace: Pace, handler: DrainHandler | null, options: DrainOptions) {
    const { withinMs, realMs } = waitLimits(options, DRAIN_WITHIN_MS);
    this.#queue = queue;
    this.#pace = pace;
    this.#handler = handler;
    this.#selectors = options.topics === undefined ? {} : { topics: options.topics };
    this.#topics = checkLease(this.#selectors);
    this.#concurrency = optionalInteger(options.concurrency, '/concurrency', 1, LEASE_TASKS) ?? 1;
    this.#withinMs = withinMs;
    this.#patience = new Patience(pace, realMs);
  }

  /** Works on tasks and moves the clock until no task is left. @throws TestTimeoutError at a time limit */
  async run(): Promise<DrainReport> {
    const before = this.#queue.status();
    const began = this.#pace.clock.now;
    const latest = began + this.#withinMs;
    for (;;) {
      if (this.#settleError !== null) throw this.#settleError;
      const { changes } = this.#pace;
      await this.#leaseMore();
      await this.#pace.settle();
      // After a write, or the end of a handler, more tasks may start. So the clock must not move yet.
      if (this.#pace.changes !== changes) continue;
      const { ready, delayed, leased } = await this.#counts();
      if (this.#pace.changes !== changes) continue;
      const isLeased = this.#running > 0 || leased > 0;
      if (!isLeased && ready === 0 && delayed === 0) return this.#report(before, began);
      const hasNoWorker =
        this.#handler === null && ready > 0 && this.#queue.status().waiting + this.#pace.sleeping === 0;
      if (!isLeased && !hasNoWorker && this.#pace.clock.now < latest) {
        await this.#pace.step(latest);
      } else if (!this.#patience.isOver) {
        await this.#patience.wait();
      } else if (isLeased) {
        throw await this.#timedOut(NOT_SETTLED);
      } else if (hasNoWorker) {
        throw await this.#timedOut(
          'tasks are ready, but no worker leases them. Pass a handler to drain, or start a worker before: ' +
            'await queue.drain(async (task) => …)',
        );
      } else {
        throw await this.#timedOut(
          `the queue was not empty at ${time(latest)} (withinMs: ${this.#withinMs}). To allow more time: ` +
            `await queue.drain(handler, { withinMs: ${2 * this.#withinMs} })`,
        );
      }
    }
  }

  /** Leases as many tasks as the handler can take. */
  async #leaseMore(): Promise<void> {
    const free = this.#concurrency - this.#running;
    if (this.#handler === null || free === 0) return;
    const tasks = await this.#queue.lease({ ...this.#selectors, max: free, worker: 'drain' });
    for (const task of tasks) {
      this.#running++;
      this.#work(this.#handler, task)
        .catch((error: unknown) => {
          this.#settleError ??= error;
        })
        .finally(() => {
          this.#running--;
          this.#pace.changed();
        });
    }
  }

  async #work(handler: DrainHandler, task: LeasedTask): Promise<void> {
    const { leaseId } = task;
    const over = new AbortController();
    const stopWatching = (): void => over.abort();
    let result: JsonValue | undefined;
    try {
      const returned = handler({
        ...task,
        isLastAttempt: task.attempt >= task.maxAttempts,
        signal: this.#watch(leaseId, over.signal),
        snooze: async (ms) => {
          const { delayMs } = withoutUnits<{ delayMs: number }>({ delayMs: ms });
          stopWatching();
          const [answer] = (await this.#queue.settle({ release: [{ leaseId, delayMs }] })).release;
          if (!answer!.ok) throw refusalOf(answer!);
        },
      });
      // The cast is safe, because the ack below checks that the result is valid JSON.
      result = (await returned) as JsonValue | undefined;
      if (isError(result)) throw result;
    } catch (error) {
      stopWatching();
      this.#errors.push(error);
      await this.#queue.settle({ nack: [{ leaseId, ...nackOf(error) }] });
      return;
    }
    stopWatching();
    const { ack } = await this.#queue.settle({ ack: [result === undefined ? { leaseId } : { leaseId, result }] });
    const answer = ack[0]!;
    // A lost lease is no error: the task was cancelled or snoozed, or the queue will deliver it again.
    if (!answer.ok && answer.code !== 'lease-lost') {
      throw new QueueError('invalid-input', `what the handler returned for ${task.topic} ${task.id}: ${answer.detail}`);
    }
  }

  /** Returns a signal that aborts when the lease ends. Aborting `over` stops the watch. */
  #watch(leaseId: string, over: AbortSignal): AbortSignal {
    const controller = new AbortController();
    const watch = async (): Promise<void> => {
      while (!over.aborted && !controller.signal.aborted) {
        const { ended } = await this.#queue.watchLeases({ leaseIds: [leaseId], waitMs: WAIT_MS, signal: over });
        for (const { cause, detail } of over.aborted ? [] : ended)
          controller.abort(new AttemptEndedError(cause, detail));
      }
    };
    watch().catch((error: unknown) => controller.abort(error));
    return controller.signal;
  }

  async #counts(): Promise<{ readonly ready: number; readonly delayed: number; readonly leased: number }> {
    const sum = { ready: 0, delayed: 0, leased: 0 };
    for await (const { counts } of this.#selectedTopics()) {
      sum.ready += counts.ready;
      sum.delayed += counts.delayed;
      sum.leased += counts.leased;
    }
    return sum;
  }

  async *#selectedTopics() {
    const { names, prefixes } = this.#topics;
    for await (const summary of allTopics(this.#queue)) {
      const { topic } = summary;
      if (names?.includes(topic) || prefixes.some((prefix) => topic.startsWith(prefix))) yield summary;
    }
  }

  #report(before: QueueStatus, began: number): DrainReport {
    const after = this.#queue.status();
    return {
      delivered: after.delivered - before.delivered,
      succeeded: after.succeeded - before.succeeded,
      failed: after.failed - before.failed,
      deadLettered: after.deadLettered - before.deadLettered,
      expired: after.expired - before.expired,
      tookMs: this.#pace.clock.now - began,
      errors: this.#errors,
    };
  }

  async #timedOut(why: string) {
    return timedOut(this.#queue, `drain: ${why}`, await unsettledOf(this.#queue, this.#selectedTopics()));
  }
}
