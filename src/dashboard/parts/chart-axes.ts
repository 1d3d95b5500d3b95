/** The axes of charts. */
import type uPlot from 'uplot';

const times = (unit: number, factors: readonly number[]) => factors.map((factor) => factor * unit);

const WHOLE_STEPS = Array.from({ length: 12 }, (_, power) => times(10 ** power, [1, 2, 5])).flat();
/** The tick intervals of a time axis. uPlot's defaults jump from 1 to 5 minutes, too coarse for a narrow chart. */
export const TIME_STEPS = [
  ...times(1_000, [5, 10, 15, 30]),
  ...times(60_000, [1, 2, 3, 5, 10, 15, 30]),
  ...times(3_600_000, [1, 2, 4, 6, 8, 12, 24, 48, 72, 168]),
];
/** The labels of a logarithmic axis of durations, in milliseconds. */
const DURATIONS = [
  ...[1, 3, 10, 30, 100, 300],
  ...times(1_000, [1, 3, 10, 30]),
  ...times(60_000, [1, 3, 10, 30]),
  ...times(3_600_000, [1, 3, 12, 48, 240, 4_800]),
];
const MOST_LABELS = 5;
/** The y axis ends at this multiple of the highest value. */
const HEADROOM = 1.12;
/** A peak counts as a burst if it exceeds this multiple of the 95th percentile. */
const BURST = 4;
/** A chart is never clipped below this rate. With so few events, the user wants to see the whole burst. */
const LOWEST_CUT = 2;

/**
 * The height at which to clip a burst, so that it does not flatten all other values. The latest values are never
 * clipped, because the user must see a rise that is still going on.
 * @returns null: there is no burst
 */
export function cutAt(series: readonly (readonly (number | null | undefined)[])[]): number | null {
  const known = series.map((values) => values.filter((value) => value != null));
  const sorted = known.flat().sort((a, b) => a - b);
  const usual = sorted[Math.floor(0.95 * sorted.length)] ?? 0;
  const cut = Math.max(1.6 * usual, ...known.map((values) => values.at(-1) ?? 0));
  return usual > 0 && cut >= LOWEST_CUT && sorted.at(-1)! > Math.max(BURST * usual, HEADROOM * cut) ? cut : null;
}

const valuesOf = ({ data: [, ...series] }: uPlot) => series.map((one) => [...one]);
const fromZero = (max: number): uPlot.Range.MinMax => [0, max > 0 ? max * HEADROOM : 1];

export const Y_AXES: Readonly<
  Record<'count' | 'rate' | 'duration', { readonly scale: uPlot.Scale; readonly axis: uPlot.Axis }>
> = {
  count: { scale: { range: (_, __, max) => fromZero(max) }, axis: { incrs: WHOLE_STEPS } },
  rate: { scale: { range: (chart, _, max) => fromZero(cutAt(valuesOf(chart)) ?? max) }, axis: {} },
  duration: {
    scale: {
      distr: 3,
      range: (_, min, max) => [DURATIONS.findLast((ms) => ms < min) ?? 1, DURATIONS.find((ms) => ms > max) ?? 1_000],
    },
    axis: {
      splits(_, __, min, max) {
        const all = DURATIONS.filter((ms) => ms >= min && ms <= max);
        return all.filter((_, index) => (all.length - 1 - index) % Math.ceil(all.length / MOST_LABELS) === 0);
      },
      filter: (_, splits) => splits,
    },
  },
};
