/** A trend compares the latest work of a scope (a topic or a prefix) with its work at the same time yesterday. */
import type { ScopeEvents, Trend, Trends } from '../../api/queue.ts';
import { groupBy } from '../../core/group-by.ts';
import { percentile } from '../../core/histogram.ts';
import { isPrefix } from '../../core/names.ts';
import type { Engine } from '../engine.ts';
import { type Sample, stepOf, YESTERDAY } from '../history/rings.ts';
import { busiest, loadOf, RECORDED, sumByScope } from '../history/scopes.ts';
import { readRing } from './history.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

/**
 * The latest work of a scope: as few steps of ten minutes as have this many attempts, within this time. A fixed time would
 * hide a slowdown, because a slow handler ends far fewer attempts than the fast one before it.
 */
const LATEST = { attempts: 100, withinMs: 2 * HOUR_MS };
/**
 * The earlier work of a scope: the same hours of yesterday. If they have fewer attempts than this, the nearest other hours
 * count too, within this time. The whole day would hide a slowdown behind the long waits of a nightly batch.
 */
const EARLIER = { attempts: 20, withinMs: 12 * HOUR_MS };

type TimedSample = Sample & { readonly startsAt: number };

/** The sum of some steps of a scope. `from` and `to` are the starts of the first step and of the last. */
type Work = ScopeEvents & { readonly from: number; readonly to: number };

/** For a nightly job, the latest work can lie up to a day back. For a weekly job, the earlier work can lie a week back. */
export async function trends(engine: Engine): Promise<Trends> {
  const [day, week] = await Promise.all([readRing(engine, '1d'), readRing(engine, '7d')]);
  const hour = stepOf('7d', engine.env.now());
  const todayFrom = hour - (YESTERDAY.to - 1) * HOUR_MS;
  const byScope = ({ steps }: typeof day, isWanted: (sample: TimedSample) => boolean) =>
    groupBy(
      steps.flatMap(({ startsAt, samples }) => samples.map((sample) => ({ ...sample, startsAt }))).filter(isWanted),
      ({ scope }) => scope,
    );
  const today = byScope(day, ({ startsAt }) => startsAt >= todayFrom);
  const past = byScope(week, (sample) => sample.startsAt < todayFrom && hasRuns(sample));
  const latest = [...today.values()].flatMap((steps) => latestWork(steps, hour) ?? []);
  // One of many equal tenants may be recorded only since it got slow. Its prefix stands in for its past.
  const newcomers = latest.filter(({ scope }) => !past.has(scope));
  const nearestFirst = [...past.keys()].filter(isPrefix).sort((a, b) => b.length - a.length);
  const trendOf = (recent: Work): readonly Trend[] => {
    const { scope } = recent;
    const baseline = past.has(scope) ? scope : nearestFirst.find((prefix) => scope.startsWith(prefix.slice(0, -1)));
    if (baseline === undefined) return [];
    const earlier = earlierWork(past.get(baseline)!, recent);
    return [{ scope, recent: periodOf(recent), baseline, yesterday: periodOf(earlier) }];
  };
  const compared = [...latest.filter(({ scope }) => past.has(scope)), ...busiest(newcomers, RECORDED, loadOf)];
  return { trends: compared.flatMap(trendOf) };
}

const hasRuns = ({ run }: ScopeEvents): boolean => run.length > 0;

/**
 * Sums up the `LATEST` steps of one scope. Undefined: no attempt has ended in any step.
 * @param hour the start of the current hour
 */
function latestWork(steps: readonly TimedSample[], hour: number): Work | undefined {
  const newestFirst = steps.toSorted((a, b) => b.startsAt - a.startsAt);
  const lastRunAt = newestFirst.find(hasRuns)?.startsAt;
  if (lastRunAt === undefined) return undefined;
  const { ready, leased } = newestFirst[0]!.counts;
  const latest: TimedSample[] = [];
  let attempts = 0;
  for (const step of newestFirst) {
    if (attempts >= LATEST.attempts || step.startsAt <= lastRunAt - LATEST.withinMs) break;
    const ended = step.completed + step.failed;
    // The oldest step only fills the sample up, or its many fast attempts would hide the few slow ones after it. But a
    // finished job counts in full, because its last attempts are often its slowest.
    const weight = ready + leased > 0 && attempts > 0 ? Math.min(1, (LATEST.attempts - attempts) / ended) : 1;
    const weighted = (count: number): number => count * weight;
    latest.push({ ...step, wait: step.wait.map(weighted), run: step.run.map(weighted) });
    attempts += ended;
  }
  const work = workOf(latest);
  if (ready + leased > 0 || stepOf('7d', lastRunAt) === hour) return work;
  // Yesterday has only whole hours. A finished job counts in whole hours too, or its end would be compared with all of it.
  return workOf(steps.filter(({ startsAt }) => startsAt >= stepOf('7d', work.from)));
}

/** Sums up the `EARLIER` hours of one scope. @param hours at least one, each with attempts */
function earlierWork(hours: readonly TimedSample[], recent: Work): Work {
  const [from, to] = [stepOf('7d', recent.from - DAY_MS), stepOf('7d', recent.to - DAY_MS)];
  const distanceOf = ({ startsAt }: TimedSample): number => Math.max(0, from - startsAt, startsAt - to);
  const nearestFirst = hours.toSorted((a, b) => distanceOf(a) - distanceOf(b));
  const farthest = distanceOf(nearestFirst[0]!) + EARLIER.withinMs;
  const earlier: TimedSample[] = [];
  let attempts = 0;
  for (const hour of nearestFirst) {
    if ((attempts >= EARLIER.attempts && distanceOf(hour) > 0) || distanceOf(hour) > farthest) break;
    earlier.push(hour);
    attempts += hour.completed + hour.failed;
  }
  return workOf(earlier);
}

function workOf(steps: readonly TimedSample[]): Work {
  const starts = steps.filter(hasRuns).map(({ startsAt }) => startsAt);
  return { ...sumByScope(steps)[0]!, from: Math.min(...starts), to: Math.max(...starts) };
}

const periodOf = ({ to, completed, failed, wait, run }: Work): Trend['recent'] => ({
  at: to,
  completed,
  failed,
  waitMs: percentile(wait, 0.95),
  runMs: percentile(run, 0.95),
  atLeast: { waitMs: leastP95(wait), runMs: leastP95(run) },
});

/**
 * A lower confidence bound of the 95th percentile: the value whose rank is three standard deviations of the binomial
 * distribution lower. Among 100 attempts, six decide the percentile itself, so chance can multiply it.
 */
function leastP95(histogram: readonly number[]): number | null {
  const total = histogram.reduce((sum, count) => sum + count, 0);
  return percentile(histogram, 0.95 - 3 * Math.sqrt((0.95 * 0.05) / Math.max(1, total)));
}
