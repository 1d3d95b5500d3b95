/**
 * A slowdown is a rise of the waiting time or the running time that chance does not explain: the lower confidence bound
 * of a percentile today lies well above its upper bound yesterday.
 */
import type { ScopeEvents, Slowdown } from '../../api/queue.ts';
import { type Histogram, percentile } from '../../core/histogram.ts';
import { attemptsOf } from './scopes.ts';

/** A duration counts as slower if it has grown by at least this factor, and by at least `ms`. Less is noise. */
const SLOWER = { factor: 1.5, ms: 50 };
/** Higher thresholds for scopes with few attempts, whose percentiles vary more. */
const FEW = { attempts: 10, factor: 3, ms: 1_000 };
/** The width of a confidence interval on each side, in standard deviations. */
const DEVIATIONS = 3;
const HISTOGRAMS = { runMs: 'run', waitMs: 'wait' } as const;

export interface Comparison {
  readonly recent: ScopeEvents;
  readonly yesterday: ScopeEvents;
}

/**
 * Returns at most one slowdown of each measure.
 * @param latest few attempts, which show a large slowdown soon
 * @param longer more attempts, which also show a slowdown of a small share of the tasks. It counts only while the latest
 * attempts agree, so a topic that has recovered leaves the list
 */
export function slowdownsOf(latest: Comparison, longer: Comparison): readonly Slowdown[] {
  return (['runMs', 'waitMs'] as const).flatMap((measure) => {
    const name = HISTOGRAMS[measure];
    for (const { recent, yesterday } of [latest, longer]) {
      const least = attemptsOf(recent) < FEW.attempts ? FEW : SLOWER;
      for (const rank of [95, 50] as const) {
        const [now, before] = [estimate(recent[name], rank), estimate(yesterday[name], rank)];
        if (now === null || before === null) continue;
        const threshold = Math.max(least.factor * before.atMost, before.atMost + least.ms);
        if (Math.min(now.atLeast, estimate(latest.recent[name], rank)?.atMost ?? 0) >= threshold)
          return { measure, percentile: rank, ms: now.ms, yesterdayMs: before.ms };
      }
    }
    return [];
  });
}

/**
 * A percentile with its confidence interval, from the binomial distribution of its rank. Among 100 attempts, six decide
 * the 95th percentile, so chance can multiply it. Null: the histogram is empty.
 */
function estimate(histogram: Histogram, rank: number) {
  const share = rank / 100;
  const ms = percentile(histogram, share);
  if (ms === null) return null;
  const total = histogram.reduce((sum, count) => sum + count, 0);
  const margin = DEVIATIONS * Math.sqrt((share * (1 - share)) / Math.max(1, total));
  // With weighted counts, rounding can leave a share of exactly 1 without a bucket.
  const upper = Math.min(share + margin, 1 - 1e-9);
  return { ms, atLeast: percentile(histogram, share - margin)!, atMost: percentile(histogram, upper)! };
}
