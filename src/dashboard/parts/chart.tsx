/** A line chart over time. Its legend shows the values under the pointer, or else the latest ones. */
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import type { Tone } from './basics.tsx';
import { cutAt, TIME_STEPS, Y_AXES } from './chart-axes.ts';

export interface Line {
  readonly name: string;
  readonly tone: Tone;
  readonly values: readonly (number | null)[];
}

interface Props {
  readonly title: string;
  /** The times of the values, in milliseconds since 1970. */
  readonly at: readonly number[];
  readonly lines: readonly Line[];
  readonly show: (value: number) => string;
  /** The y axis. `count` has whole numbers, `rate` clips tall spikes, and `duration` is logarithmic. */
  readonly axis: 'count' | 'rate' | 'duration';
  /** Draws bars, which suit rare events better than a line. */
  readonly hasBars?: boolean;
}

const HEIGHT = 176;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

export function Chart(props: Props) {
  const { title, at, lines, show } = props;
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const [pointer, setPointer] = useState<number | null>(null);
  // Draws a duration of 0 as 1 ms, because a logarithmic scale has no zero.
  const drawn = (values: Line['values']) =>
    values.map((value) => (value === 0 && props.axis === 'duration' ? 1 : value));
  // Creates the chart once. Its options must not depend on props that change.
  useLayoutEffect(() => {
    const chart = new uPlot(
      optionsOf(props, box.current!.clientWidth, setPointer),
      [[], ...lines.map(() => [])],
      box.current!,
    );
    plot.current = chart;
    const sizes = new ResizeObserver(([entry]) => chart.setSize({ width: entry!.contentRect.width, height: HEIGHT }));
    sizes.observe(box.current!);
    const scheme = matchMedia('(prefers-color-scheme: dark)');
    scheme.onchange = () => chart.redraw(false);
    return () => {
      scheme.onchange = null;
      sizes.disconnect();
      chart.destroy();
    };
  }, []);
  useLayoutEffect(() => plot.current!.setData([[...at], ...lines.map(({ values }) => drawn(values))]), [at]);
  const all = lines.flatMap(({ values }) => values.filter((value) => value !== null));
  const latest = lines[0]!.values.findLastIndex((value) => value !== null);
  const index = Math.min(at.length - 1, pointer ?? (latest < 0 ? at.length : latest));
  return (
    <figure class="card chart">
      <figcaption>
        <h3>
          {title}{' '}
          {props.axis === 'rate' && cutAt(lines.map(({ values }) => values)) !== null && (
            <small>▲ peak cut off: {show(Math.max(...all))}</small>
          )}
          {props.axis === 'duration' && <small>log scale</small>}
        </h3>
        <time>{timeText(at[index]!, at.at(-1)! - at[0]!)}</time>
        <div>
          {lines.map(({ name, tone, values }) => (
            <span key={name} class={`key ${tone}`}>
              {name} <b>{values[index] === null ? '–' : show(values[index]!)}</b>
            </span>
          ))}
        </div>
      </figcaption>
      <div ref={box} class="plot" />
    </figure>
  );
}

const timeText = (at: number, spanMs: number): string =>
  new Date(at).toLocaleString('en-GB', {
    ...(spanMs > DAY_MS / 2 ? { weekday: 'short' } : { second: '2-digit' }),
    ...{ hour: '2-digit', minute: '2-digit' },
  });

function tickText(at: number, stepMs: number): string {
  const date = new Date(at);
  const isMidnight = stepMs >= HOUR_MS && date.getHours() === 0;
  if (stepMs >= DAY_MS || isMidnight) return date.toLocaleDateString('en-GB', { weekday: 'short', day: 'numeric' });
  return date.toLocaleTimeString('en-GB', { timeStyle: stepMs < 60_000 ? 'medium' : 'short' });
}

/**
 * Returns a function that reads a colour for each redraw, because a canvas cannot use CSS variables.
 * @param alpha two hexadecimal digits
 */
const colour =
  (name: string, alpha = '') =>
  (): string =>
    getComputedStyle(document.body).getPropertyValue(`--${name}`).trim() + alpha;

/**
 * Returns the indexes of the values to draw as dots, because a line would not show them:
 * - a value without neighbours, like the 5 in `[null, 5, null]`
 * - the 5 in a series that ends with `null, 5, 6`, because the last two points can fall on one pixel
 */
const isolated = ({ data }: uPlot, series: number): number[] =>
  [...data[series]!].flatMap((value, at, all) =>
    value !== null && all[at - 1] == null && (all[at + 1] == null || at === all.length - 2) ? [at] : [],
  );

/** Widens the time axis by half a step at each end, because a bar is centred on its time. */
function withWholeBars({ data: [times] }: uPlot, min: number, max: number): uPlot.Range.MinMax {
  const half = (max - min) / Math.max(1, times.length - 1) / 2;
  return [min - half, max + half];
}

/** Draws an arrowhead above each value that the y axis cuts off. */
function markBreaks(chart: uPlot): void {
  const {
    ctx,
    bbox,
    data: [times, ...series],
  } = chart;
  const size = 3.5 * uPlot.pxRatio;
  ctx.save();
  ctx.fillStyle = colour('quiet')();
  ctx.beginPath();
  for (const [index, at] of [...times].entries()) {
    if (series.every((values) => (values[index] ?? 0) <= chart.scales.y!.max!)) continue;
    const x = chart.valToPos(at, 'x', true);
    ctx.moveTo(x - size, bbox.top - size / 2);
    ctx.lineTo(x, bbox.top - 2 * size);
    ctx.lineTo(x + size, bbox.top - size / 2);
  }
  ctx.fill();
  ctx.restore();
}

function optionsOf(
  { lines, show, axis: kind, hasBars }: Props,
  width: number,
  onPointer: (index: number | null) => void,
): uPlot.Options {
  const axis = {
    stroke: colour('quiet'),
    font: `11px ${getComputedStyle(document.body).fontFamily}`,
    ticks: { show: false },
  };
  return {
    width,
    height: HEIGHT,
    ms: 1,
    padding: [8, 26, 0, 0],
    legend: { show: false },
    cursor: {
      y: false,
      drag: { x: false },
      sync: { key: 'charts' },
      points: { size: 7 },
      // On touch screens, ignores `mouseleave`, so that the legend keeps the tapped value until the next tap.
      ...(matchMedia('(hover: none)').matches && { bind: { mouseleave: () => null } }),
    },
    hooks: { setCursor: [({ cursor }) => onPointer(cursor.idx ?? null)], draw: kind === 'rate' ? [markBreaks] : [] },
    scales: { y: Y_AXES[kind].scale, ...(hasBars && { x: { range: withWholeBars } }) },
    axes: [
      {
        ...axis,
        size: 26,
        space: 72,
        incrs: TIME_STEPS,
        grid: { show: false },
        values: (_, times, __, ___, stepMs) => times.map((at) => tickText(at, stepMs)),
      },
      {
        ...axis,
        size: 58,
        space: 32,
        grid: { stroke: colour('line'), width: 1 },
        values: (_, values) => values.map((value) => (value === 0 ? '0' : show(value))),
        ...Y_AXES[kind].axis,
      },
    ],
    series: [
      {},
      ...lines.map(({ tone }, index) => ({
        stroke: colour(`${tone}-solid`),
        width: 1.75,
        // Fills the area under the first line, except on the logarithmic scale of durations.
        ...(index === 0 && kind !== 'duration' && { fill: colour(`${tone}-solid`, '1c') }),
        points: { show: false, filter: isolated, size: 7, fill: colour(`${tone}-solid`) },
        // Each further series gets narrower bars, so that it does not hide the series behind it.
        ...(hasBars && {
          paths: uPlot.paths.bars!({ size: [0.8 / (index + 1)] }),
          width: 0,
          fill: colour(`${tone}-solid`),
        }),
      })),
    ],
  };
}
