/** The charts of all topics, of a prefix, or of one topic. */
import { ChartLine } from 'lucide-preact';
import type { History, HistorySpan, TopicCounts } from '../../api/queue.ts';
import { duration } from '../../core/text.ts';
import { withQuery } from '../api.ts';
import { count, rate } from '../formatters.ts';
import { useLive } from '../live.ts';
import { withParams } from '../route.ts';
import { admin } from './actions.tsx';
import { Card, Empty, Missing, Tabs } from './basics.tsx';
import { Chart, type Line } from './chart.tsx';

const SPANS: Readonly<Record<HistorySpan, string>> = { '5m': '5 min', '1h': 'Hour', '1d': 'Day', '7d': 'Week' };

const YOUNG_MS = 300_000;
/** A chart keeps at least this many steps, so that a few values do not fill its width. */
const LEAST_STEPS = 6;

const firstRecorded = ({ ready }: History): number => ready.findIndex((value) => value !== null);
const recordedMs = (history: History): number => history.until - (history.at[firstRecorded(history)] ?? history.until);

interface Props {
  readonly scope: string;
  /** The counts above the charts, and their time. They are the last point of the backlog chart, so that both agree. */
  readonly figures: { readonly counts: TopicCounts; readonly at: number };
}

export function Charts({ scope, figures, query }: Props & { readonly query: URLSearchParams }) {
  const asked = query.get('span') ?? '';
  const chosen = Object.hasOwn(SPANS, asked) ? asked : null;
  const useSpan = (span: string | null) =>
    useLive<History>(
      span && withQuery(admin(scope, 'history'), { span }),
      span === '5m' || span === '1h' ? 10_000 : 60_000,
    );
  const usual = useSpan(chosen ?? '1h');
  // Defaults to the span `5m` instead of `1h` while the history is only minutes old, because `5m` has finer steps.
  const isYoung = chosen === null && usual.data !== null && recordedMs(usual.data) <= YOUNG_MS;
  const short = useSpan(isYoung ? '5m' : null);
  const [span, live] =
    isYoung && short.data?.ready.some((value) => value !== null) ? ['5m', short] : [chosen ?? '1h', usual];
  const tabs = Object.entries(SPANS).map(([name, title]) => ({
    title,
    href: withParams({ span: name }),
    isCurrent: name === span,
  }));
  return (
    <>
      <div class="heading">
        <h2>Activity</h2>
        <Tabs label="Time span" kind="segments" tabs={tabs} />
      </div>
      {live.data === null ? <Missing live={live} /> : <Grid history={live.data} scope={scope} figures={figures} />}
    </>
  );
}

function Grid({ history, scope, figures }: Props & { readonly history: History }) {
  const { at, stepMs, until } = history;
  if (history.ready.every((value) => value === null)) {
    return (
      <Card>
        <Empty icon={ChartLine} title="Nothing was recorded in this time">
          {scope === '*'
            ? 'The first values appear within half a minute.'
            : 'The server keeps charts for the 20 busiest topics and prefixes of today and of yesterday.'}
        </Empty>
      </Card>
    );
  }
  const per = (unitMs: number, counts: History['enqueued']) =>
    counts.map((value, index) => (value === null ? null : (value * unitMs) / Math.min(stepMs, until - at[index]!)));
  const percentiles = ({ p50, p95, p99 }: History['runMs']): readonly Line[] => [
    { name: 'Median', tone: 'ready', values: p50 },
    { name: 'p95', tone: 'delayed', values: p95 },
    { name: 'p99', tone: 'leased', values: p99 },
  ];
  const throughput: readonly Line[] = [
    { name: 'Completed', tone: 'done', values: per(1_000, history.completed) },
    { name: 'Enqueued', tone: 'ready', values: per(1_000, history.enqueued) },
  ];
  // Each count was taken at the end of its time step, so it is plotted there.
  const countedAt = [...at.slice(1), until, Math.max(until + 1, figures.at)];
  const backlog: readonly Line[] = [
    { name: 'Ready', tone: 'ready', values: [...history.ready, figures.counts.ready] },
    { name: 'Delayed', tone: 'delayed', values: [...history.delayed, figures.counts.delayed] },
    { name: 'Leased', tone: 'leased', values: [...history.leased, figures.counts.leased] },
  ];
  const failures: readonly Line[] = [
    { name: 'Failed attempts', tone: 'leased', values: per(60_000, history.failed) },
    { name: 'Dead letters', tone: 'dead', values: per(60_000, history.deadLettered) },
    { name: 'Expired', tone: 'delayed', values: per(60_000, history.expired) },
  ];
  // Leaves out the time before the first value. Otherwise a new queue's charts would be almost empty.
  const from = Math.min(firstRecorded(history), at.length - LEAST_STEPS);
  const shown = (times: readonly number[], lines: readonly Line[]) => ({
    at: times.slice(from),
    lines: lines.map((line) => ({ ...line, values: line.values.slice(from) })),
  });
  return (
    <div class="charts">
      <Chart title="Tasks per second" {...shown(at, throughput)} show={rate} axis="rate" />
      <Chart title="Backlog" {...shown(countedAt, backlog)} show={count} axis="count" />
      <Chart title="Waiting time" {...shown(at, percentiles(history.waitMs))} show={duration} axis="duration" />
      <Chart title="Running time" {...shown(at, percentiles(history.runMs))} show={duration} axis="duration" />
      <Chart title="Failures per minute" {...shown(at, failures)} show={rate} axis="rate" hasBars />
    </div>
  );
}
