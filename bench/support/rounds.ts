import { build, type Histogram } from 'hdr-histogram-js';

/**
 * Runs each series once in each round, in random order. The speed of a shared machine changes from minute to minute, so
 * only results of the same round are comparable. An extra first round warms up, and is discarded.
 */
export async function inRounds<T>(
  series: Readonly<Record<string, () => Promise<T>>>,
  rounds: number,
  progress: (text: string) => void,
): Promise<ReadonlyMap<string, readonly T[]>> {
  const results = new Map<string, T[]>(Object.keys(series).map((name) => [name, []]));
  for (let round = 0; round <= rounds; round++) {
    for (const [name, run] of shuffled(Object.entries(series))) {
      progress(`${round === 0 ? 'warm-up' : `round ${round}/${rounds}`}: ${name}`);
      const result = await run();
      if (round > 0) results.get(name)?.push(result);
    }
  }
  return results;
}

function shuffled<T>(items: readonly T[]): T[] {
  const mixed = [...items];
  for (let i = mixed.length - 1; i > 0; i--) {
    const j = Math.floor(Math.random() * (i + 1));
    [mixed[i], mixed[j]] = [mixed[j] as T, mixed[i] as T];
  }
  return mixed;
}

/** Runs `callers` copies of a function concurrently. */
export const together = (callers: number, run: (index: number) => Promise<void>): Promise<unknown> =>
  Promise.all(Array.from({ length: callers }, (_, index) => run(index)));

/** Returns how long `work` takes, in milliseconds. */
export async function timed(work: () => Promise<unknown>): Promise<number> {
  const startedAt = performance.now();
  await work();
  return performance.now() - startedAt;
}

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = (sorted.length - 1) / 2;
  return (sorted[Math.floor(middle)]! + sorted[Math.ceil(middle)]!) / 2;
}

/** Returns the nearest-rank percentile. `fraction` is 0.99 for p99. */
export const percentile = (values: readonly number[], fraction: number): number =>
  values.toSorted((a, b) => a - b)[Math.ceil(fraction * values.length) - 1]!;

/** Divides the subject by the baseline in each round, and returns the median. */
export const ratioOf = (subject: readonly number[], baseline: readonly number[]): number =>
  median(subject.map((value, round) => value / (baseline[round] ?? Number.NaN)));

export interface Percentiles {
  readonly p50: number;
  readonly p99: number;
}

/** A histogram of durations in milliseconds. Its range is one microsecond to one minute. */
export class Times {
  readonly #histogram: Histogram = build({
    lowestDiscernibleValue: 1,
    highestTrackableValue: 60_000_000,
    numberOfSignificantValueDigits: 3,
  });

  add(ms: number): void {
    this.#histogram.recordValue(Math.min(60_000_000, Math.max(1, Math.round(ms * 1000))));
  }

  get count(): number {
    return this.#histogram.totalCount;
  }

  percentiles(): Percentiles {
    const at = (percent: number): number => this.#histogram.getValueAtPercentile(percent) / 1000;
    return { p50: at(50), p99: at(99) };
  }
}
