import { type Queue, TASK_STATES, type TaskInfo, type TaskState } from '../api/queue.ts';
import { invalid, nullIf } from '../core/errors.ts';
import { optionalInteger } from '../core/numbers.ts';
import { time } from '../core/text.ts';
import { allTasks, unsettledOf } from './listing.ts';
import { type Pace, Patience } from './pace.ts';
import { NOT_SETTLED, nameOf, timedOut } from './timeout-error.ts';

/** The time limits of `waitFor` and `drain`. */
export interface WaitOptions {
  /** How far the clock of the queue may move, in milliseconds. Default: an hour, or a week for `drain`. */
  readonly withinMs?: number;
  /**
   * The time-out while the queue's clock is stopped, in milliseconds of real time. Each write to the queue restarts it.
   * Default 4,000, less than the default time limit of most test runners.
   */
  readonly realMs?: number;
}

const REAL_MS = 4_000;
/** The default of `withinMs`: an hour. */
const WAIT_WITHIN_MS = 3_600_000;
/** The upper bound of `withinMs` and `realMs`: ten years. */
const LONGEST_MS = 3650 * 86_400_000;

/** The task to wait for. */
export interface TaskFilter {
  readonly topic: string;
  /** The task with this message id. */
  readonly messageId?: string;
  /** The task with this id. */
  readonly id?: string;
  /** The state to wait for, or several of them. Default: any. */
  readonly state?: TaskState | readonly TaskState[];
}

const FIELDS = ['topic', 'messageId', 'id', 'state'];

/** Finds a task by a filter. */
export class TaskSearch {
  readonly #filter: TaskFilter;
  readonly #states: readonly TaskState[];
  /** The task that the filter names, as it was last seen. */
  seen: TaskInfo | null = null;

  /** Validates the filter. @throws QueueError `invalid-input` */
  constructor(filter: TaskFilter) {
    const example = '{"topic": "mail", "messageId": "welcome-ada", "state": "done"}';
    if (typeof filter !== 'object' || filter === null)
      throw invalid('/task', filter, 'a filter or a function', example);
    for (const field of Object.keys(filter)) {
      if (!FIELDS.includes(field))
        throw invalid(`/${field}`, field, `a field of a filter (${FIELDS.join(', ')})`, example);
    }
    if (filter.messageId !== undefined && filter.id !== undefined) {
      throw invalid('/id', filter.id, 'allowed together with messageId. Set only one of them', example);
    }
    const { state } = filter;
    this.#filter = filter;
    this.#states = state === undefined ? TASK_STATES : typeof state === 'string' ? [state] : state;
    for (const one of this.#states) {
      if (!TASK_STATES.includes(one)) throw invalid('/state', one, `one of ${TASK_STATES.join(', ')}`, '"done"');
    }
  }

  /** Returns a task that matches the filter, or null if there is none. */
  async find(queue: Queue): Promise<TaskInfo | null> {
    const { topic, messageId, id } = this.#filter;
    if (messageId !== undefined) return this.#ifMatching(queue.taskByMessageId(topic, messageId));
    if (id !== undefined) return this.#ifMatching(queue.task(topic, id));
    for (const state of this.#states) {
      for await (const task of allTasks(queue, topic, state)) return task;
    }
    return null;
  }

  async #ifMatching(check: Promise<TaskInfo>): Promise<TaskInfo | null> {
    const task = await check.catch(nullIf('task-not-found'));
    if (task === null) return null;
    this.seen = task;
    return this.#states.includes(task.state) ? task : null;
  }

  toString(): string {
    const filter = JSON.stringify(this.#filter);
    return this.seen === null ? filter : `${filter}, last seen as ${nameOf(this.seen)}`;
  }
}

/** Validates the limits of a wait, and applies the defaults. @throws QueueError `invalid-input` */
export function waitLimits(options: WaitOptions, withinMs: number): Required<WaitOptions> {
  return {
    withinMs: optionalInteger(options.withinMs, '/withinMs', 0, LONGEST_MS) ?? withinMs,
    realMs: optionalInteger(options.realMs, '/realMs', 0, LONGEST_MS) ?? REAL_MS,
  };
}

/**
 * Repeats a check until it succeeds. Between checks, moves the clock unless a task is leased.
 * @param check returns a truthy value on success
 * @throws TestTimeoutError
 */
export async function waitUntil<T>(
  queue: Queue,
  pace: Pace,
  what: () => string,
  check: () => T | Promise<T>,
  options: WaitOptions,
): Promise<T> {
  const { withinMs, realMs } = waitLimits(options, WAIT_WITHIN_MS);
  const latest = pace.clock.now + withinMs;
  const patience = new Patience(pace, realMs);
  for (;;) {
    await pace.settle();
    const found = await check();
    if (found) return found;
    const isLeased = queue.status().leased > 0;
    if (!isLeased && pace.clock.now < latest) {
      await pace.step(latest);
    } else if (!patience.isOver) {
      await patience.wait();
    } else {
      const left = await unsettledOf(queue);
      const why = isLeased
        ? NOT_SETTLED
        : `it did not happen until ${time(latest)} (withinMs: ${withinMs}). To allow more time: { withinMs: ${2 * withinMs} }`;
      throw await timedOut(queue, `waitFor ${what()}: ${why}`, left);
    }
  }
}
