/**
 * `Activity` counts this server's events of the last minute, in intervals of ten seconds. It counts by worker, and by
 * scope (a topic or a prefix). `services/history-recorder.ts` collects these counts from all servers.
 *
 * An interval tracks a limited number of scopes (Q10). It begins with the busiest scopes of the previous interval, and
 * adds each new scope at its first event. A full interval makes room by evicting the quietest of the added scopes. So a
 * topic that suddenly gets busy is tracked even among many small ones. Scopes that have a chart are never evicted.
 */
import type { RecentEvents, WorkerInfo } from '../../api/queue.ts';
import { DEAD_TIER } from '../../core/bounds.ts';
import { observe } from '../../core/histogram.ts';
import type { Task, TaskRow } from '../../storage/tables.ts';
import type { Prefix } from '../state/prefixes.ts';
import { isFailure } from '../state/task-row.ts';
import type { Topic } from '../state/topic.ts';
import { busiest, countEvents, loadOf, noEvents } from './scopes.ts';

export const INTERVAL_MS = 10_000;
export const KEPT_MS = 60_000;
/** An interval that began less than this long ago overlaps the last minute. */
const OVERLAPPING_MS = KEPT_MS + INTERVAL_MS;
/** An interval tracks at most this many topics, this many prefixes, and this many workers. */
const TRACKED = 1_000;
/**
 * An interval reports its `REPORTED` busiest topics, and as many prefixes. The next interval tracks these topics and
 * prefixes from its start.
 */
const REPORTED = 100;
export const TOPICS_OF_WORKER = 5;

type Events = ReturnType<typeof noEvents>;
type Change = 'enqueued' | 'leased' | 'completed' | 'failed' | 'deadLettered' | 'expired';
export type WorkerActivity = Pick<WorkerInfo, 'name' | 'completed' | 'failed' | 'recentTopics'>;

interface Interval {
  readonly at: number;
  readonly topics: Map<string, Events>;
  readonly prefixes: Map<string, Events>;
  readonly workers: Map<string | null, { completed: number; failed: number; readonly topics: Set<string> }>;
}

export class Activity {
  /** The oldest interval first. */
  #intervals: readonly Interval[] = [];
  /** The end of the last interval that `recentEvents` has reported. Late events count in the next interval. */
  #reportedUntil = Number.NEGATIVE_INFINITY;
  /** The topics and prefixes that have a chart. */
  #charted: ReadonlySet<string> = new Set();
  readonly #reportedRuns = new WeakMap<TaskRow, number>();

  /**
   * Records how long a worker's handler ran, as reported by the worker. Call it before the lease ends. Without a
   * report, the lease's duration counts as the run time. That can be far too long, because a prefetched task waits in
   * the worker's buffer.
   */
  reportRun(leased: TaskRow, ms: number): void {
    this.#reportedRuns.set(leased, ms);
  }

  /**
   * Counts the change of a task.
   * @param before null if the row is new
   * @param by 1 to count the change, -1 to undo it in a rollback
   */
  count(topic: Topic, before: TaskRow | null, after: Task, by: 1 | -1): void {
    const change = changeOf(before, after);
    if (change === null) return;
    const { topics, prefixes, workers } = this.#intervalAt(after.changedAt);
    const ms =
      before === null ? 0 : change === 'leased' ? after.changedAt - before.changedAt : this.#runMs(before, after);
    this.#add(topics, topic.name, change, ms, by);
    for (let prefix: Prefix | null = topic.prefix; prefix !== null; prefix = prefix.parent)
      this.#add(prefixes, prefix.key.prefix, change, ms, by);
    if (before === null || (change !== 'completed' && change !== 'failed')) return;
    if (!workers.has(before.worker) && workers.size < TRACKED)
      workers.set(before.worker, { completed: 0, failed: 0, topics: new Set() });
    const worker = workers.get(before.worker);
    if (worker === undefined) return;
    worker[change] = Math.max(0, worker[change] + by);
    if (worker.topics.size < TOPICS_OF_WORKER) worker.topics.add(topic.name);
  }

  /**
   * Returns the events of the intervals that have ended.
   * @param charted the topics and prefixes that have a chart. The answer includes them even if they are not among the
   * busiest. Until the next call, `evictQuietest` also spares their counters
   */
  recentEvents(now: number, charted: readonly string[]): RecentEvents {
    this.#charted = new Set(charted);
    this.#reportedUntil = now - (now % INTERVAL_MS);
    const ended = this.#recent(now).filter(({ at }) => at + INTERVAL_MS <= now);
    return { intervals: ended.map((interval) => ({ at: interval.at, scopes: this.#reported(interval) })) };
  }

  /** The names of the topics with recent events, the latest interval first. */
  recentTopics(): readonly string[] {
    const events = this.#intervals.flatMap(({ topics }) => [...topics.values()].filter(countEvents));
    return [...new Set(events.map(({ scope }) => scope).reverse())];
  }

  /**
   * Returns one entry for each worker and interval. If an interval lies only partly within the last minute, its counts
   * are scaled down to that part.
   */
  workers(now: number): readonly WorkerActivity[] {
    return this.#recent(now, OVERLAPPING_MS).flatMap(({ at, workers }) => {
      const part = Math.min(1, (at + OVERLAPPING_MS - now) / INTERVAL_MS);
      return [...workers].map(([name, { completed, failed, topics }]) => ({
        name,
        completed: Math.round(completed * part),
        failed: Math.round(failed * part),
        recentTopics: [...topics],
      }));
    });
  }

  #runMs(leased: TaskRow, ended: Task): number {
    return Math.min(ended.changedAt - leased.leasedAt!, this.#reportedRuns.get(leased) ?? Number.POSITIVE_INFINITY);
  }

  #add(scopes: Map<string, Events>, scope: string, change: Change, ms: number, by: number): void {
    let events = scopes.get(scope);
    if (events === undefined) {
      if (by < 0) return;
      if (scopes.size >= TRACKED) evictQuietest(scopes, this.#charted);
      events = noEvents(scope);
      scopes.set(scope, events);
    }
    if (change === 'leased') observe(events.wait, ms, by);
    else events[change] = Math.max(0, events[change] + by);
    if (change === 'completed' || change === 'failed') observe(events.run, ms, by);
  }

  #reported(interval: Interval): readonly Events[] {
    const charted = [...this.#charted].flatMap(
      (scope) => interval.topics.get(scope) ?? interval.prefixes.get(scope) ?? [],
    );
    return [...new Set([...busiestOf(interval), ...charted.filter(countEvents)])];
  }

  #recent(now: number, withinMs = KEPT_MS): readonly Interval[] {
    return this.#intervals.filter(({ at }) => at + withinMs > now && at <= now);
  }

  #intervalAt(time: number): Interval {
    const last = this.#intervals.at(-1);
    // An event must not join an interval that was already reported, so a late event counts at `#reportedUntil`. A very
    // old time means that the clock was set back, and is kept.
    const now = time > this.#reportedUntil - KEPT_MS ? Math.max(time, this.#reportedUntil) : time;
    if (last !== undefined && now < last.at + INTERVAL_MS && now > last.at - KEPT_MS) return last;
    const next: Interval = {
      at: now - (now % INTERVAL_MS),
      topics: new Map(),
      prefixes: new Map(),
      workers: new Map(),
    };
    for (const { scope } of last === undefined ? [] : busiestOf(last))
      (last!.topics.has(scope) ? next.topics : next.prefixes).set(scope, noEvents(scope));
    this.#intervals = [...this.#recent(now, OVERLAPPING_MS), next];
    return next;
  }
}

const busiestOf = ({ topics, prefixes }: Interval): readonly Events[] =>
  busiest([...prefixes.values(), ...topics.values()].filter(countEvents), REPORTED, loadOf);

function changeOf(before: TaskRow | null, after: Task): Change | null {
  if (before === null) {
    if ((after as TaskRow).tier === DEAD_TIER) return 'deadLettered';
    // Counts a new row as enqueued, unless its task has moved here from another log. A moved task has a `changedAt`
    // after `enqueuedAt`, or an attempt history.
    return after.changedAt === after.enqueuedAt && after.history === null ? 'enqueued' : null;
  }
  // Does not count a dead letter that expires at the end of its retention, because it has already counted as dead.
  if (before.status === 'ready' && after.status === 'expired') return before.tier === DEAD_TIER ? null : 'expired';
  if (before.status !== 'leased') return after.status === 'leased' ? 'leased' : null;
  return after.status === 'done' ? 'completed' : isFailure(before, after as TaskRow) ? 'failed' : null;
}

/**
 * Evicts the counters of the `TRACKED / 2` quietest topics or prefixes. It spares those with a chart, and the first
 * `REPORTED` ones, which include the busiest of the previous interval.
 */
function evictQuietest(scopes: Map<string, Events>, charted: ReadonlySet<string>): void {
  const others = [...scopes.values()]
    .slice(REPORTED)
    .filter(({ scope }) => !charted.has(scope))
    .sort((a, b) => countEvents(a) - countEvents(b));
  for (const { scope } of others.slice(0, TRACKED / 2)) scopes.delete(scope);
}
