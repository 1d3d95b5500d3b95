/**
 * A topic scan visits the resident topics that are active. It works in *slices*: it visits a batch of topics, and then
 * yields to other calls (Q10).
 */

import type { Environment } from '../../api/environment.ts';
import { DEAD_TIER } from '../../core/bounds.ts';
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { Scheduler } from '../scheduling/scheduler.ts';
import type { StepScheduler } from '../scheduling/step-scheduler.ts';
import type { State } from '../state/state.ts';
import type { Topic } from '../state/topic.ts';
import { TopK } from '../util/top-k.ts';

/**
 * The limits of one slice of a scan.
 * - `factor`: a slice visits at most this many times `KNOBS.scanSliceTopics` topics
 * - `ms`: a slice ends early once it has run this long
 */
const MAX_SLICE = { factor: 100, ms: 3 };
/**
 * Sizes the next slice of a scan: this many topics for each millisecond that other work ran during the last pause. With
 * this value, a scan takes about a tenth of a busy server's time.
 */
const TOPICS_PER_BUSY_MS = 250;
/** How long a read may examine rows without a pause. */
export const ROWS_SLICE_MS = 2;

type ScanEnvironment = Pick<Environment, 'monotonic' | 'checkQueryTime' | 'yieldToEventLoop'>;

export class TopicScan {
  readonly #state: State;
  readonly #scheduler: Scheduler;
  readonly #steps: StepScheduler;
  readonly #env: ScanEnvironment;
  /** When the oldest ready task became ready, as of the last scan. Null: no task was ready. */
  #readySince: number | null = null;
  /** Admits one long query at a time to the step scheduler's queue (see `pause`). */
  readonly #pauses = new FairSemaphore(1);
  /** The running calls of `whileRescheduling`. Each covers the topics whose names start with `begin`. */
  readonly #reschedules = new Set<{ readonly begin: string }>();

  constructor(state: State, scheduler: Scheduler, steps: StepScheduler, env: ScanEnvironment) {
    this.#steps = steps;
    this.#state = state;
    this.#scheduler = scheduler;
    this.#env = env;
  }

  /** Returns the `limit` resident active topics with the highest rank. Also refreshes `#readySince`. */
  async first(limit: number, rankOf: (topic: Topic) => number): Promise<readonly Topic[]> {
    const best = new TopK<Topic>(limit);
    let since = Number.POSITIVE_INFINITY;
    await this.each((topic) => {
      since = Math.min(since, readySince(topic));
      best.add(topic, rankOf(topic));
    });
    this.noteReadySince(since);
    return best.take();
  }

  /** Recomputes the timers and readiness of the resident topics below a prefix, after its settings have changed. */
  async reschedule(prefix: string): Promise<void> {
    const visit = (topic: Topic): void => {
      this.#scheduler.update(topic);
    };
    await this.whileRescheduling(prefix, () => this.each(visit, prefix.slice(0, -1)));
  }

  /** Runs `work`. Until it ends, `isRescheduling` is true for the topics below the prefix. */
  async whileRescheduling(prefix: string, work: () => Promise<void>): Promise<void> {
    const call = { begin: prefix.slice(0, -1) };
    this.#reschedules.add(call);
    await work().finally(() => this.#reschedules.delete(call));
  }

  /** Whether a topic may still follow the old settings of a prefix. */
  isRescheduling(topic: string): boolean {
    return [...this.#reschedules].some(({ begin }) => topic.startsWith(begin));
  }

  /** Visits the resident active topics whose names start with `begin`, in the order of their names. */
  async each(visit: (topic: Topic) => void, begin = ''): Promise<void> {
    const least = KNOBS.scanSliceTopics;
    for (let [from, slice] = [begin, least]; ;) {
      let visited = 0;
      const until = this.#env.monotonic() + MAX_SLICE.ms;
      for (const topic of this.#state.topics.from(from)) {
        if (!topic.name.startsWith(begin)) return;
        if (visited > 0 && visited % least === 0 && this.#env.monotonic() > until) slice = visited;
        if (visited++ === slice) {
          from = topic.name;
          break;
        }
        if (!topic.isIdle) visit(topic);
      }
      if (visited <= slice) return;
      const earned = Math.ceil((await this.pause(begin)) * TOPICS_PER_BUSY_MS);
      slice = Math.min(least * MAX_SLICE.factor, Math.max(least, earned));
    }
  }

  /**
   * Yields between two steps of a long read. Paused reads queue up, and only one of them resumes each time the step
   * scheduler runs. So many concurrent long reads delay other calls no more than a single read does.
   * @param name the topic or prefix that the read is for. The name identifies the tenant, and tenants take turns
   * @returns how long other work ran during this pause, in milliseconds
   */
  async pause(name = ''): Promise<number> {
    await this.#pauses.reserve(name, 1);
    const pausedAt = this.#env.monotonic();
    await this.#steps.turn();
    this.#pauses.release(1);
    return this.#env.monotonic() - pausedAt;
  }

  /** Pauses before a costly step. @throws QueueError `busy` if the caller's API key has used up its query time */
  async checkedPause(name: string): Promise<void> {
    await this.pause(name);
    this.#env.checkQueryTime?.();
  }

  /**
   * Visits rows until `visit` returns true. Pauses before the first row, and then every `ROWS_SLICE_MS`. The pauses go
   * by time rather than by rows or bytes, because one search text can cost 20 times as much as another.
   * @returns the index of the row for which `visit` returned true, or -1
   */
  async examine<R>(topic: string, rows: readonly R[], visit: (row: R) => unknown): Promise<number> {
    const { monotonic } = this.#env;
    await this.checkedPause(topic);
    let until = monotonic() + ROWS_SLICE_MS;
    for (const [index, row] of rows.entries()) {
      if (monotonic() >= until) {
        await this.checkedPause(topic);
        until = monotonic() + ROWS_SLICE_MS;
      }
      if (visit(row) === true) return index;
    }
    return -1;
  }

  /**
   * Visits all items, and pauses only if the event loop has been blocked for too long. Unlike `examine`, it does not
   * check the caller's query time, so it never throws `busy`.
   * @param name the topic or prefix that the work is for (see `pause`)
   */
  async visitAll<T>(name: string, items: Iterable<T>, visit: (item: T) => void): Promise<void> {
    const { monotonic, yieldToEventLoop } = this.#env;
    let until = Number.NEGATIVE_INFINITY;
    for (const item of items) {
      if (monotonic() >= until && yieldToEventLoop?.()) {
        await this.pause(name);
        until = monotonic() + ROWS_SLICE_MS;
      }
      visit(item);
    }
  }

  /**
   * Caches the time at which the oldest ready task became ready, for `readySince`. Call it after a scan of all topics.
   */
  noteReadySince(since: number): void {
    this.#readySince = finite(since);
  }

  /**
   * When the oldest ready task of the resident topics became ready. Null: no task is ready. With many topics, the value
   * is from the last scan.
   */
  readySince(): number | null {
    if (this.#state.prefixes.sums.topics > KNOBS.exactTopics) return this.#readySince;
    return finite(
      [...this.#state.topics.from('')].reduce((first, topic) => Math.min(first, readySince(topic)), Infinity),
    );
  }
}

/** When the oldest ready task of the topic became ready. Infinity: no task is ready. */
function readySince({ logs }: Topic): number {
  let first = Number.POSITIVE_INFINITY;
  for (const { tier, readySince } of logs) {
    if (readySince !== null && readySince < first && tier !== DEAD_TIER) first = readySince;
  }
  return first;
}

const finite = (time: number): number | null => (time === Number.POSITIVE_INFINITY ? null : time);
