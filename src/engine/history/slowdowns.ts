/** A slowdown is a statistically significant rise in the p50 or p95 of the tasks' waiting time or running time. */
import type { ScopeEvents, Slowdown } from '../../api/queue.ts';
import { countOf, type Histogram, percentile } from '../../core/histogram.ts';
import { attemptsOf } from './scopes.ts';

/** A duration counts as slower only if it has grown both by `factor` and by `ms`. A smaller rise is noise. */
const SLOWER = { factor: 1.5, ms: 50 };
/**
 * Stricter thresholds that replace `SLOWER` if the recent sample has fewer than `FEW.attempts` attempts. The
 * percentiles of such a small sample vary more by chance.
 */
const FEW = { attempts: 10, factor: 3, ms: 1_000 };
/** The width of a confidence interval on each side, in standard deviations. */
const DEVIATIONS = 3;
/**
 * The z-score above which two proportions differ significantly. It is high, because one dashboard refresh runs hundreds
 * of tests.
 */
const Z_SCORE = 4;
const HISTOGRAMS = { runMs: 'run', waitMs: 'wait' } as const;

export interface Comparison {
  readonly recent: ScopeEvents;
  readonly yesterday: ScopeEvents;
}

/**
 * Returns at most one slowdown of the run time, and one of the waiting time.
 * @param latest a small sample of the newest attempts. It reveals a large slowdown early
 * @param longer a larger sample, which reveals a slowdown of only some tasks. A slowdown in `longer` is ignored if the
 * attempts in `latest` are clearly fast again
 */
export function slowdownsOf(latest: Comparison, longer: Comparison): readonly Slowdown[] {
  return (['runMs', 'waitMs'] as const).flatMap((measure) => {
    const name = HISTOGRAMS[measure];
    for (const { recent, yesterday } of [latest, longer]) {
      const least = attemptsOf(recent) < FEW.attempts ? FEW : SLOWER;
      for (const rank of [95, 50] as const) {
        const [now, before] = [estimate(recent[name], rank), estimate(yesterday[name], rank)];
        if (now === null || before === null) continue;
        const above = (ms: number): number => Math.max(least.factor * ms, ms + least.ms);
        const slowMs = above(before.ms);
        const isSlow = Math.min(now.atLeast, estimate(latest.recent[name], rank)?.atMost ?? 0) >= slowMs;
        // Reports the slowdown only if it is not chance: today's confidence interval lies well above yesterday's, or
        // the z-test is significant. The z-test also works if yesterday had an outlier.
        if (isSlow && (now.atLeast >= above(before.atMost) || zScore(recent[name], yesterday[name], slowMs) >= Z_SCORE))
          return { measure, percentile: rank, recentMs: now.ms, yesterdayMs: before.ms };
      }
    }
    return [];
  });
}

/**
 * Estimates a percentile and its confidence interval, from the binomial distribution. A percentile varies widely by
 * chance: among 100 attempts, only the six slowest decide the p95. Null: the histogram is empty.
 */
function estimate(histogram: Histogram, rank: number) {
  const share = rank / 100;
  const ms = percentile(histogram, share);
  if (ms === null) return null;
  const margin = DEVIATIONS * Math.sqrt((share * (1 - share)) / Math.max(1, countOf(histogram)));
  // Caps the share just below 1. At exactly 1, rounding errors in weighted counts can make `percentile` return null.
  const upper = Math.min(share + margin, 1 - 1e-9);
  return { ms, atLeast: percentile(histogram, share - margin)!, atMost: percentile(histogram, upper)! };
}

/**
 * The two-proportion z-test. Returns how much the share of slow durations (`slowMs` or more) has grown, in standard
 * deviations.
 */
function zScore(now: Histogram, before: Histogram, slowMs: number): number {
  const [allNow, allBefore] = [countOf(now), countOf(before)];
  const [slowNow, slowBefore] = [countOf(now, slowMs), countOf(before, slowMs)];
  const pooled = (slowNow + slowBefore) / (allNow + allBefore);
  return (slowNow / allNow - slowBefore / allBefore) / Math.sqrt(pooled * (1 - pooled) * (1 / allNow + 1 / allBefore));
}
