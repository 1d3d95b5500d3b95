/** A line chart, drawn as SVG. The legend shows the numbers at the pointer. */
import { useState } from 'preact/hooks';

interface Props {
  readonly title: string;
  /** Milliseconds since 1970, oldest first. */
  readonly at: readonly number[];
  readonly lines: Readonly<Record<string, readonly (number | null)[]>>;
  readonly show: (value: number) => string;
}

const HEIGHT = 100;
const WIDTH = 600;
/** The chart needs at least this many samples to show lines. */
const LEAST_SAMPLES = 3;

export function Chart({ title, at, lines, show }: Props) {
  const [pointed, setPointed] = useState<number | null>(null);
  const values = Object.values(lines)
    .flat()
    .filter((value) => value !== null);
  const most = rounded(Math.max(...values, 1));
  const [first = 0, last = 0] = [at[0], at.at(-1)];
  const x = (time: number): number => ((time - first) / Math.max(1, last - first)) * WIDTH;
  const y = (value: number): number => HEIGHT - (value / most) * (HEIGHT - 2);
  const shown = pointed ?? at.length - 1;
  const point = ({ currentTarget, clientX }: PointerEvent): void => {
    const { left, width } = (currentTarget as Element).getBoundingClientRect();
    const time = first + ((clientX - left) / width) * (last - first);
    const next = at.findIndex((one) => one >= time);
    setPointed(next < 0 ? at.length - 1 : next);
  };
  return (
    <figure class="chart">
      <figcaption>
        <h2>{title}</h2>
        {Object.entries(lines).map(([name, values]) => (
          <span key={name} class={`key ${name}`}>
            {name} <b>{values[shown] == null ? '–' : show(values[shown])}</b>
          </span>
        ))}
      </figcaption>
      <div class="scale" aria-hidden="true">
        {at.length < LEAST_SAMPLES ? 'The server has too few samples yet.' : show(most)}
      </div>
      <svg
        viewBox={`0 0 ${WIDTH} ${HEIGHT}`}
        preserveAspectRatio="none"
        aria-hidden="true"
        onPointerMove={point}
        onPointerLeave={() => setPointed(null)}
      >
        <path class="grid" d={`M0 ${y(most)}H${WIDTH}M0 ${y(most / 2)}H${WIDTH}M0 ${HEIGHT}H${WIDTH}`} />
        {Object.entries(lines).map(([name, values]) => (
          <path
            key={name}
            class={`line ${name}`}
            d={pathOf(values.map((value, index) => (value === null ? null : [x(at[index]!), y(value)])))}
          />
        ))}
        {pointed !== null && <path class="grid" d={`M${x(at[pointed]!)} 0V${HEIGHT}`} />}
      </svg>
      <div class="times">
        <time>{clock(first, last - first)}</time>
        {pointed !== null && <time>{clock(at[pointed]!, last - first)}</time>}
        <time>{clock(last, last - first)}</time>
      </div>
    </figure>
  );
}

const clock = (at: number, spanMs: number): string =>
  new Date(at).toLocaleString(undefined, {
    ...(Date.now() - at > 86_400_000 && { weekday: 'short' }),
    hour: '2-digit',
    minute: '2-digit',
    ...(spanMs < 600_000 && { second: '2-digit' }),
  });

const pathOf = (points: readonly (readonly [number, number] | null)[]): string =>
  points
    .map((point, index) =>
      point === null
        ? ''
        : `${(points[index - 1] ?? null) === null ? 'M' : 'L'}${point[0].toFixed(1)} ${point[1].toFixed(1)}`,
    )
    .join('');

/** Rounds up to 1, 2 or 5, followed by zeros. */
function rounded(value: number): number {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((one) => one * power).find((one) => one >= value)!;
}
