/**
 * A histogram of durations with logarithmic buckets. Unlike percentiles, histograms add up across servers and periods.
 * Each bucket ends 26 % above its start. A percentile is reported as a bucket's middle, so it is off by at most 13 %.
 */

/** The count of each bucket. Bucket 0 holds durations below 1 ms. */
export type Histogram = readonly number[];

const BUCKETS_PER_DOUBLING = 3;
/** The last bucket begins at about four months, and holds all longer durations. */
const LAST_BUCKET = 101;

/** Records a duration. With `by` = -1, removes it again. */
export function observe(histogram: number[], ms: number, by: number): void {
  const bucket = ms < 1 ? 0 : Math.min(LAST_BUCKET, 1 + Math.floor(BUCKETS_PER_DOUBLING * Math.log2(ms)));
  while (histogram.length <= bucket) histogram.push(0);
  histogram[bucket] = Math.max(0, histogram[bucket]! + by);
}

export const addHistograms = (a: Histogram, b: Histogram): Histogram =>
  a.length < b.length ? addHistograms(b, a) : a.map((count, bucket) => count + (b[bucket] ?? 0));

/** The geometric middle of each bucket, in milliseconds. Sums and percentiles use it for all values in the bucket. */
const MIDDLE_MS = Array.from({ length: LAST_BUCKET + 1 }, (_, bucket) =>
  bucket === 0 ? 0 : 2 ** ((bucket - 0.5) / BUCKETS_PER_DOUBLING),
);

/** Counts the durations in the buckets whose middle is at least `fromMs`. */
export const countOf = (histogram: Histogram, fromMs = 0): number =>
  histogram.reduce((sum, count, bucket) => sum + (MIDDLE_MS[bucket]! >= fromMs ? count : 0), 0);

/** The sum of all durations, in milliseconds. */
export const totalMs = (histogram: Histogram): number =>
  histogram.reduce((sum, count, bucket) => sum + count * MIDDLE_MS[bucket]!, 0);

/** Returns a percentile in milliseconds: `share` 0.95 gives the 95th. Null: the histogram is empty. */
export function percentile(histogram: Histogram, share: number): number | null {
  let left = share * countOf(histogram);
  for (const [bucket, count] of histogram.entries()) {
    left -= count;
    if (count > 0 && left <= 0) return Math.round(MIDDLE_MS[bucket]!);
  }
  return null;
}
