/** The results of a benchmark: one row for each metric, printed as a table or as JSON. */
import { median, ratioOf } from './rounds.ts';

export interface Row {
  readonly scenario: string;
  readonly metric: string;
  readonly value: number;
  readonly unit: string;
  /** The reference measurement from the same rounds, in the same unit. */
  readonly baseline: { readonly name: string; readonly value: number } | null;
  /** The median of value ÷ baseline over all rounds. */
  readonly ratio: number | null;
  readonly target: Target | null;
  readonly reached: boolean | null;
}

/** A bound on a row's ratio or value. The command fails if a row is outside its bound. */
export interface Target {
  readonly of: 'ratio' | 'value';
  readonly is: 'at least' | 'at most';
  readonly bound: number;
}

/** The target of a metric without a baseline. */
export type ValueTarget = Target & { readonly of: 'value' };

export const atMost = (bound: number): ValueTarget => ({ of: 'value', is: 'at most', bound });
export const ratioAtMost = (bound: number): Target => ({ of: 'ratio', is: 'at most', bound });

function meets(target: Target, row: Pick<Row, 'value' | 'ratio'>): boolean {
  const figure = target.of === 'ratio' ? row.ratio : row.value;
  if (figure === null || !Number.isFinite(figure)) return false;
  return target.is === 'at least' ? figure >= target.bound : figure <= target.bound;
}

/** Builds a row from a metric and its baseline. Both have one value for each round. */
export function ratioRow(
  scenario: string,
  metric: string,
  subject: { readonly unit: string; readonly values: readonly number[] },
  baseline: { readonly name: string; readonly values: readonly number[] },
  target: Target | null = null,
): Row {
  const [value, ratio] = [median(subject.values), ratioOf(subject.values, baseline.values)];
  return {
    ...{ scenario, metric, value, unit: subject.unit },
    baseline: { name: baseline.name, value: median(baseline.values) },
    ...{ ratio, target, reached: target && meets(target, { value, ratio }) },
  };
}

/** Builds a row for a metric without a baseline. */
export function valueRow(
  scenario: string,
  metric: string,
  value: number,
  unit: string,
  target: ValueTarget | null = null,
): Row {
  const reached = target && meets(target, { value, ratio: null });
  return { scenario, metric, value, unit, baseline: null, ratio: null, target, reached };
}

/** Rounds to three significant digits, or to a whole number from 1,000 on. */
export const formatNumber = (value: number): string =>
  value >= 1000 ? Math.round(value).toLocaleString('en') : String(Number(value.toPrecision(3)));

const formatTarget = ({ of, is, bound }: Target): string =>
  `${is === 'at least' ? '≥' : '≤'} ${bound}${of === 'ratio' ? ' ×' : ''}`;

const COLUMNS = ['scenario', 'metric', 'value', 'unit', 'baseline', 'ratio', 'target', 'reached'];
const RIGHT_ALIGNED = new Set(['value', 'ratio']);

export function asTable(rows: readonly Row[]): string {
  const lines = rows.map((row) => [
    row.scenario,
    row.metric,
    formatNumber(row.value),
    row.unit,
    row.baseline ? `${row.baseline.name}: ${formatNumber(row.baseline.value)}` : '–',
    row.ratio?.toFixed(2) ?? '–',
    row.target ? formatTarget(row.target) : '–',
    row.reached === null ? '–' : row.reached ? 'yes' : 'NO',
  ]);
  const widths = COLUMNS.map((column, i) => Math.max(column.length, ...lines.map((cells) => cells[i]!.length)));
  const pad = (cell: string, i: number): string =>
    RIGHT_ALIGNED.has(COLUMNS[i]!) ? cell.padStart(widths[i]!) : cell.padEnd(widths[i]!);
  const rule = widths.map((width) => '─'.repeat(width));
  return [COLUMNS, rule, ...lines].map((cells) => cells.map(pad).join('  ').trimEnd()).join('\n');
}
