/** The runner calls one subscriber's handlers, and settles their tasks. It stops waiting for a hung handler. */
import { read } from '../core/attempt-error.ts';
import { invalid, isInstance, textOfError } from '../core/errors.ts';
import { processing } from '../telemetry/spans.ts';
import { ABORT_GRACE_MS, type Delivery, type DeliveryHost } from './delivery.ts';
import { AttemptEndedError, HandlerHungError } from './early-end-errors.ts';
import { isAboutContent, UnrecoverableError } from './errors.ts';
import { type HandlerScope, inHandlerScope } from './handler-scope.ts';
import { isError } from './nack.ts';

/** The result or the error of a handler for one task. */
type Outcome = { readonly result: unknown } | { readonly error: unknown };

/**
 * Calls the handler of `run` or `runBatch`.
 * @param settle settles one task before the others have their outcomes
 * @returns one outcome for each task
 */
export type Work = (
  tasks: readonly Delivery[],
  settle: (index: number, outcome: Outcome) => void,
) => Promise<readonly Outcome[]>;

export const eachTask =
  (handler: (task: Delivery) => unknown): Work =>
  async ([task]) => [outcomeOf(await handler(task!))];

export const eachBatch =
  (handler: (tasks: readonly Delivery[]) => unknown): Work =>
  async (tasks, settle) => {
    // Freezes `tasks` so that the handler cannot reorder them, because outcomes are matched to tasks by position.
    const values = (await handler(Object.freeze(tasks))) ?? tasks.map(() => undefined);
    if (isError(values)) throw values;
    if (!Array.isArray(values) || values.length !== tasks.length) {
      const rule = `nothing, or an array with a result or an Error for each of the ${tasks.length} tasks`;
      throw finishedBadly(invalid('/outcomes', values, rule, 'tasks.map(() => null)'));
    }
    if (!values.some((value) => value && typeof read(value, 'then') === 'function'))
      return Array.from(values, entryOutcomeOf);
    // Settles each task as soon as its own promise ends, so that it cannot time out while waiting for a slower task.
    return Promise.all(
      Array.from(values, async (value, index) => {
        const outcome = await Promise.resolve(value).then(entryOutcomeOf, (error: unknown) => ({ error }));
        settle(index, outcome);
        return outcome;
      }),
    );
  };

/**
 * The error for a handler that has finished, but returned an unusable value. The task is not retried, because a retry
 * would repeat the work and fail in the same way.
 */
const finishedBadly = (error: unknown): Error =>
  new UnrecoverableError(`${textOfError(error)} (the handler had finished)`);

/** Whether an error comes from an aborted signal, or from the settlement of a task whose attempt was over. */
const isEndOfAttempt = (error: unknown): boolean =>
  isError(error) &&
  (read(error, 'code') === 'lease-lost' ||
    [error, read(error, 'cause')].some((one) => isInstance(one, AttemptEndedError)));

const outcomeOf = (value: unknown): Outcome => (isError(value) ? { error: value } : { result: value });

const entryOutcomeOf = (value: unknown): Outcome => rejectionOf(value) ?? outcomeOf(value);

/**
 * Returns the failure if `value` is a rejected entry of `Promise.allSettled`, and otherwise null. Without this check,
 * the entry would count as a result, and complete the failed task.
 *
 * An object with `status: 'rejected'` counts as such an entry in two cases:
 * - Its only fields are `status` and `reason`.
 * - Its `reason` is an Error, or has a `message`.
 */
function rejectionOf(value: unknown): Outcome | null {
  if (!value || read(value, 'status') !== 'rejected') return null;
  const error = read(value, 'reason');
  const isEntry = Object.keys(value).sort().join() === 'reason,status';
  return isEntry || isError(error) || typeof read(error, 'message') === 'string' ? { error } : null;
}

/** The parts of a subscriber that its runner uses. */
export interface RunnerHost extends Pick<DeliveryHost, 'report'> {
  readonly owner: HandlerScope['owner'];
  readonly closing: AbortSignal;
  beginWork(): void;
  endWork(): void;
}

export class Runner {
  /** The number of handlers that have ignored their signal, and have not returned yet. */
  hung = 0;
  /** The number of settlements in flight for handlers that have returned. */
  settling = 0;
  readonly #host: RunnerHost;
  /** The tasks of each handler that occupies a slot. */
  readonly #running = new Set<readonly Delivery[]>();
  readonly #onSettled: (() => void)[] = [];

  constructor(host: RunnerHost) {
    this.#host = host;
  }

  /** The number of handlers that occupy a slot. */
  get running(): number {
    return this.#running.size;
  }

  /** The tasks of all handlers that occupy a slot, including tasks that are already settled. */
  get tasks(): readonly Delivery[] {
    return [...this.#running].flat();
  }

  /**
   * Runs a handler, and starts to settle its tasks. Resolves when the handler has returned or counts as hung, without
   * waiting for the settlements. Never rejects.
   */
  async run(tasks: readonly Delivery[], work: Work): Promise<void> {
    this.#host.beginWork();
    this.#running.add(tasks);
    const spans = tasks.map(processing);
    const hasOutcome = tasks.map(() => false);
    const settle = (index: number, outcome: Outcome): void => {
      if (hasOutcome[index]) return;
      hasOutcome[index] = true;
      const [task, span] = [tasks[index]!, spans[index]!];
      if ('error' in outcome) span.end(outcome.error);
      else span.end();
      this.#host.beginWork();
      this.settling++;
      void span.run(() => this.#settle(task, outcome)).then(this.#hasSettled);
    };
    const call = () =>
      work(tasks, (index, outcome) => {
        settle(index, outcome);
        tasks[index]!.finish();
      });
    // Runs the handler in its task's span only if there is one task, because a batch has no single parent span.
    const outcomes = await this.#untilHung(tasks, tasks.length === 1 ? () => spans[0]!.run(call) : call);
    this.#running.delete(tasks);
    for (const [index, task] of tasks.entries()) {
      task.finish();
      settle(index, outcomes[index]!);
    }
    this.#host.endWork();
  }

  async allSettled(): Promise<void> {
    if (this.settling > 0) await new Promise<void>((resolve) => this.#onSettled.push(resolve));
  }

  /** Fails a task that user code has not settled. Never rejects. */
  async fail(task: Delivery, reason: unknown): Promise<void> {
    if (task.isSettled || task.hasEnded) return;
    try {
      await task.fail(reason);
    } catch (error) {
      this.#host.report(error, 'settle', task);
      // The handler has returned, so let the lease expire instead of extending it for ever.
      if (!task.isSettled) task.abandon(error);
    }
  }

  /**
   * Waits until a handler returns or counts as hung. A handler must stop once all its tasks are settled or aborted, and
   * at least one is aborted. The runner then waits for the handler's running calls to the queue, plus `ABORT_GRACE_MS`.
   * A handler that still runs after that counts as hung.
   */
  #untilHung(tasks: readonly Delivery[], call: () => ReturnType<Work>): ReturnType<Work> {
    return new Promise((resolve) => {
      let state: 'running' | 'hung' | 'returned' = 'running';
      let timer: NodeJS.Timeout | undefined;
      const startTimer = (): void => {
        if (state === 'running' && !this.#host.closing.aborted) timer ??= setTimeout(onHung, ABORT_GRACE_MS);
      };
      const onHung = (): void => {
        state = 'hung';
        this.hung++;
        const aborted = tasks.find(({ isAborted }) => isAborted)!;
        const error = new HandlerHungError(ABORT_GRACE_MS, aborted.signal.reason);
        this.#host.report(error, 'handler', aborted);
        resolve(tasks.map(() => ({ error })));
      };
      const onClosed = (): void => {
        const isAbandoned = !tasks.some(({ isOpen }) => isOpen) && tasks.some(({ isAborted }) => isAborted);
        if (isAbandoned) void Promise.allSettled(scope.calls ?? []).then(startTimer);
      };
      const onReturn = (outcomes: readonly Outcome[]): void => {
        clearTimeout(timer);
        if (state === 'hung') this.hung--;
        state = 'returned';
        resolve(outcomes);
      };
      const scope: HandlerScope = {
        owner: this.#host.owner,
        work: () => (state === 'running' ? 1 + tasks.filter(({ hasEnded }) => !hasEnded).length : 0),
      };
      const onError = (error: unknown): void => {
        // If a batch handler throws because one attempt has ended, releases the other tasks instead of failing them.
        if (isEndOfAttempt(error) && tasks.some(({ isOpen, hasLostLease }) => !isOpen || hasLostLease))
          for (const task of tasks) if (task.isOpen) void task.giveBack();
        onReturn(tasks.map(() => ({ error })));
      };
      for (const task of tasks) task.begin(onClosed);
      inHandlerScope(scope, call).then(onReturn, onError);
    });
  }

  readonly #hasSettled = (): void => {
    this.#host.endWork();
    if (--this.settling === 0) for (const resolve of this.#onSettled.splice(0)) resolve();
  };

  async #settle(task: Delivery, outcome: Outcome): Promise<void> {
    // Ignores the outcome and releases the task, because an aborted handler may have returned with its work unfinished.
    if (task.isAborted) return task.giveBack();
    const onRefused = (error: unknown): Promise<void> => {
      task.onRefused = null;
      this.#host.report(error, 'settle', task);
      return this.fail(task, error);
    };
    if (task.isSettled) task.onRefused = onRefused;
    if ('error' in outcome) {
      this.#host.report(outcome.error, 'handler', task);
      return this.fail(task, outcome.error);
    }
    if (task.isSettled) return;
    const { refused } = task;
    if (refused !== null && (refused.name !== 'ack' || outcome.result === undefined)) return onRefused(refused.error);
    try {
      await task.success(outcome.result);
    } catch (error) {
      this.#host.report(error, 'settle', task);
      await this.fail(task, isAboutContent(error) ? finishedBadly(error) : error);
    }
  }
}
