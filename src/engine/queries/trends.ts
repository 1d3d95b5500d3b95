/** A trend compares the latest work of a scope (a topic or a prefix) with its work at the same time yesterday. */
import type { ScopeEvents, Trend, Trends } from '../../api/queue.ts';
import { percentile } from '../../core/histogram.ts';
import { isPrefix } from '../../core/names.ts';
import type { Engine } from '../engine.ts';
import { RINGS, type Sample, stepOf, TREND_MS, YESTERDAY } from '../history/rings.ts';
import { attemptsOf, busiest, loadOf, RECORDED, sumByScope } from '../history/scopes.ts';
import { slowdownsOf } from '../history/slowdowns.ts';
import { type Ring, readRing, sharedByAll } from './history.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

/**
 * The size of the sample of a topic's or prefix's latest work: it ends after `attempts` attempts, or after `withinMs`.
 * A small sample shows a slowdown early.
 */
const LATEST = { attempts: 100, withinMs: TREND_MS };
/**
 * The size of the baseline, the earlier sample that a trend compares with.
 * - `attempts`: the target size. If `sameSteps` finds fewer attempts, `nearestHours` builds the baseline instead
 * - `withinMs`: how much further `nearestHours` searches after it has found the first hour with attempts
 */
const EARLIER = { attempts: 20, withinMs: 12 * HOUR_MS };

/**
 * The events of one topic or prefix in one time interval of the history.
 * @property weight how much the interval's attempts count in the percentiles. Default: 1
 */
type Step = Sample & { readonly startsAt: number; readonly weight?: number };

/** The summed events of several intervals. `from` and `to` are the starts of the first and last one with attempts. */
type Work = ScopeEvents & { readonly from: number; readonly to: number };

/**
 * The summed events of the latest intervals. `steps` lists these intervals, so that `sameSteps` can compare them with
 * yesterday's. If `steps` is absent, the trend compares whole hours (`nearestHours`).
 */
type LatestWork = Work & { readonly steps?: readonly Step[] };

/** Computes the trends. Reads a whole week of history, because a weekly job's previous run is that old. */
export async function trends(engine: Engine): Promise<Trends> {
  const [day, week] = await Promise.all([readRing(engine, '1d'), readRing(engine, '7d')]);
  return sharedByAll(engine, 'trends', () => trendsOf(engine, day, week));
}

async function trendsOf(engine: Engine, day: Ring, week: Ring): Promise<Trends> {
  const now = engine.env.now();
  const lastEnded = stepOf('1d', now) - RINGS['1d'].stepMs;
  const todayFrom = stepOf('7d', now) - (YESTERDAY.to - 1) * HOUR_MS;
  const flatMapInSteps = async <I, O>(items: readonly I[], map: (item: I) => readonly O[]): Promise<readonly O[]> => {
    const all: O[] = [];
    await engine.topicScan.examine('', items, (item) => all.push(...map(item)));
    return all;
  };
  const byScope = async ({ steps }: Ring, isWanted: (step: Step) => boolean) =>
    Map.groupBy(
      await flatMapInSteps(steps, ({ startsAt, samples }) =>
        samples.map((sample) => ({ ...sample, startsAt })).filter(isWanted),
      ),
      ({ scope }) => scope,
    );
  const today = await byScope(day, ({ startsAt }) => startsAt >= todayFrom);
  const pastSteps = await byScope(day, (step) => step.startsAt < todayFrom && hasRuns(step));
  const pastHours = await byScope(week, (step) => step.startsAt < todayFrom && hasRuns(step));
  const latest = [...today.values()].flatMap((steps) => latestWork(steps, lastEnded, LATEST.attempts) ?? []);
  // A newcomer is a topic or prefix with no recorded attempts before today, for example because it was too quiet. It
  // has no baseline of its own. So `trendOf` uses the longest prefix of its name that has one in `pastHours`.
  const newcomers = latest.filter(({ scope }) => !pastHours.has(scope));
  const nearestFirst = [...pastHours.keys()].filter(isPrefix).sort((a, b) => b.length - a.length);
  const trendOf = (recent: LatestWork): readonly Trend[] => {
    const { scope } = recent;
    const baseline = pastHours.has(scope)
      ? scope
      : nearestFirst.find((prefix) => scope.startsWith(prefix.slice(0, -1)));
    if (baseline === undefined) return [];
    const compare = (work: LatestWork) => ({
      recent: work,
      yesterday: sameSteps(pastSteps.get(baseline) ?? [], work) ?? nearestHours(pastHours.get(baseline)!, work),
    });
    const pair = compare(recent);
    const slowdowns = slowdownsOf(pair, compare(latestWork(today.get(scope)!, lastEnded, Number.POSITIVE_INFINITY)!));
    return [{ scope, recent: periodOf(recent), baseline, yesterday: periodOf(pair.yesterday), slowdowns }];
  };
  const compared = [...latest.filter(({ scope }) => pastHours.has(scope)), ...busiest(newcomers, RECORDED, loadOf)];
  return { trends: await flatMapInSteps(compared, trendOf) };
}

const hasRuns = ({ run }: ScopeEvents): boolean => run.length > 0;

/**
 * Sums the newest ten-minute history intervals (`Step`) of one topic or prefix. `LATEST` describes the sample.
 * @param lastEnded the start time of the newest complete interval
 * @param enough the sample stops growing once it has this many attempts
 * @returns undefined if no interval has a finished attempt
 */
function latestWork(all: readonly Step[], lastEnded: number, enough: number): LatestWork | undefined {
  // Prefers complete intervals, because one batch could dominate the interval that is still running. Includes the
  // running interval only if no complete one within `LATEST.withinMs` has attempts.
  const ended = all.filter(({ startsAt }) => startsAt <= lastEnded);
  const steps = ended.some((step) => hasRuns(step) && step.startsAt > lastEnded - LATEST.withinMs) ? ended : all;
  const newestFirst = steps.toSorted((a, b) => b.startsAt - a.startsAt);
  const lastRunAt = newestFirst.find(hasRuns)?.startsAt;
  if (lastRunAt === undefined) return undefined;
  const { ready, leased } = newestFirst[0]!.counts;
  const latest: Step[] = [];
  let attempts = 0;
  for (const step of newestFirst) {
    if (attempts >= enough || step.startsAt <= lastRunAt - LATEST.withinMs) break;
    // While tasks are ready or leased, the oldest interval only fills the sample up. If the sample needs 10 more
    // attempts and the interval has 1,000, its weight is 0.01. So old attempts cannot hide a new slowdown.
    // After the last task, all weights are 1, because the last tasks of a batch are often slow anyway.
    const weight = ready + leased > 0 && attempts > 0 ? Math.min(1, (enough - attempts) / attemptsOf(step)) : 1;
    latest.push({ ...step, weight });
    attempts += attemptsOf(step);
  }
  const work = workOf(latest);
  if (ready + leased > 0 || lastRunAt >= stepOf('7d', lastEnded))
    return work.from > lastEnded - LATEST.withinMs ? { ...work, steps: latest } : work;
  // For a finished batch, the baseline consists of whole hours. So the sample is extended to match: a sample that began
  // at 9:20 now begins at 9:00.
  return workOf(steps.filter(({ startsAt }) => startsAt >= stepOf('7d', work.from)));
}

/**
 * Sums up the intervals exactly one day before those of `recent`, with the same weights. Both samples then cover the
 * same minutes, so an hourly batch is in both or in neither.
 * @returns undefined if those intervals have fewer than `EARLIER.attempts` attempts
 */
function sameSteps(past: readonly Step[], recent: LatestWork): Work | undefined {
  const same = past.flatMap((step) => {
    const twin = recent.steps?.find(({ startsAt }) => startsAt === step.startsAt + DAY_MS);
    return twin === undefined ? [] : [{ ...step, weight: twin.weight ?? 1 }];
  });
  return same.reduce((sum, step) => sum + attemptsOf(step), 0) < EARLIER.attempts ? undefined : workOf(same);
}

/**
 * Builds the baseline for `recent` from whole hours. If `recent` ran from 9:20 to 10:40, sums up 9:00 to 11:00 of the
 * day before. If those hours have too few attempts, adds the nearest other hours (see `EARLIER`).
 * @param hours the past hours in which one topic or prefix had attempts. Must not be empty
 */
function nearestHours(hours: readonly Step[], recent: Work): Work {
  const [from, to] = [stepOf('7d', recent.from - DAY_MS), stepOf('7d', recent.to - DAY_MS)];
  const distanceOf = ({ startsAt }: Step): number => Math.max(0, from - startsAt, startsAt - to);
  const nearestFirst = hours.toSorted((a, b) => distanceOf(a) - distanceOf(b));
  const farthest = distanceOf(nearestFirst[0]!) + EARLIER.withinMs;
  const earlier: Step[] = [];
  let attempts = 0;
  for (const hour of nearestFirst) {
    if ((attempts >= EARLIER.attempts && distanceOf(hour) > 0) || distanceOf(hour) > farthest) break;
    earlier.push(hour);
    attempts += attemptsOf(hour);
  }
  return workOf(earlier);
}

function workOf(steps: readonly Step[]): Work {
  const starts = steps.filter(hasRuns).map(({ startsAt }) => startsAt);
  const weighted = steps.map(({ weight = 1, wait, run, ...events }) => ({
    ...events,
    wait: wait.map((count) => count * weight),
    run: run.map((count) => count * weight),
  }));
  return { ...sumByScope(weighted)[0]!, from: Math.min(...starts), to: Math.max(...starts) };
}

const periodOf = ({ to, completed, failed, wait, run }: Work): Trend['recent'] => ({
  at: to,
  completed,
  failed,
  waitMs: percentile(wait, 0.95),
  runMs: percentile(run, 0.95),
});
