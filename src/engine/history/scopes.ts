/**
 * A scope is a topic, or a prefix such as `crawl/*`. The history records only the busiest scopes, and this file selects
 * them.
 */
import type { ScopeEvents } from '../../api/queue.ts';
import { addHistograms, totalMs } from '../../core/histogram.ts';
import { isPrefix } from '../../core/names.ts';

/**
 * A history row records the `RECORDED` busiest topics of today, and the `RECORDED` busiest of yesterday. It selects
 * prefixes in the same way.
 */
export const RECORDED = 20;

export const noEvents = (scope: string) => ({
  scope,
  enqueued: 0,
  completed: 0,
  failed: 0,
  deadLettered: 0,
  expired: 0,
  wait: [] as number[],
  run: [] as number[],
});

export const countEvents = ({ enqueued, completed, failed, deadLettered, expired, wait }: ScopeEvents): number =>
  enqueued + completed + failed + deadLettered + expired + Number(wait.length > 0);

/** The number of attempts that have ended. */
export const attemptsOf = ({ completed, failed }: ScopeEvents): number => completed + failed;

/**
 * Scores how busy a topic or prefix is: its throughput, plus its total run time in seconds. Without the run time, a
 * topic that gets slow would finish fewer tasks, score lower, and could drop out of the history.
 */
export const loadOf = (events: ScopeEvents): number =>
  Math.max(events.enqueued, attemptsOf(events)) + totalMs(events.run) / 1_000;

/** Adds up the events of each topic or prefix. Any other field, such as `counts`, keeps its last value. */
export function sumByScope<E extends ScopeEvents>(all: readonly E[]): readonly E[] {
  const sums = new Map<string, E>();
  for (const events of all) {
    const sum = sums.get(events.scope) ?? noEvents(events.scope);
    sums.set(events.scope, {
      ...events,
      enqueued: sum.enqueued + events.enqueued,
      completed: sum.completed + events.completed,
      failed: sum.failed + events.failed,
      deadLettered: sum.deadLettered + events.deadLettered,
      expired: sum.expired + events.expired,
      wait: addHistograms(sum.wait, events.wait),
      run: addHistograms(sum.run, events.run),
    });
  }
  return [...sums.values()];
}

/**
 * Selects up to `limit` topics, and up to `limit` prefixes. Topics rank by weight alone. Prefixes rank by three
 * criteria, in this order:
 * 1. a weight of at least 1, so that quiet prefixes come last
 * 2. fewer slashes
 * 3. higher weight
 */
export function busiest<T extends { readonly scope: string }>(
  all: Iterable<T>,
  limit: number,
  weightOf: (one: T) => number,
): readonly T[] {
  // Computes each weight once, before the sort, because `weightOf` can be slow: `loadOf` walks a histogram.
  const sorted = Array.from(all, (one) => ({ one, weight: weightOf(one) })).sort((a, b) => b.weight - a.weight);
  const prefixes = sorted
    .filter(({ one }) => isPrefix(one.scope))
    .map(({ one, weight }) => ({ one, isQuiet: Number(weight < 1), depth: one.scope.split('/').length }))
    .sort((a, b) => a.isQuiet - b.isQuiet || a.depth - b.depth);
  const topics = sorted.filter(({ one }) => !isPrefix(one.scope));
  return [...prefixes.slice(0, limit), ...topics.slice(0, limit)].map(({ one }) => one);
}
