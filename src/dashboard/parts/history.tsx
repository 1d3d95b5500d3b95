/** The charts of all topics, of a prefix, or of one topic. */
import { ChartLine } from 'lucide-preact';
import type { History, HistorySpan, TopicCounts } from '../../api/queue.ts';
import { duration } from '../../core/text.ts';
import { withQuery } from '../api.ts';
import { count, rate } from '../format.ts';
import { useLive } from '../live.ts';
import { withParams } from '../route.ts';
import { admin } from './actions.tsx';
import { Card, Empty, Missing, Tabs } from './basics.tsx';
import { Chart, type Line } from './chart.tsx';

const SPANS: Readonly<Record<HistorySpan, string>> = { '5m': '5 min', '1h': 'Hour', '1d': 'Day', '7d': 'Week' };

interface Props {
  readonly scope: string;
  /** The counts above the charts, and their time. They are the last point of the backlog chart, so that both agree. */
  readonly figures: { readonly counts: TopicCounts; readonly at: number };
}

export function Charts({ scope, figures, query }: Props & { readonly query: URLSearchParams }) {
  const asked = query.get('span') ?? '';
  const span = Object.hasOwn(SPANS, asked) ? asked : '1h';
  const live = useLive<History>(
    withQuery(admin(scope, 'history'), { span }),
    span === '5m' || span === '1h' ? 10_000 : 60_000,
  );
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
            : 'The server keeps charts for its 20 busiest topics and prefixes.'}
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
  ];
  return (
    <div class="charts">
      <Chart title="Tasks per second" at={at} lines={throughput} show={rate} axis="rate" />
      <Chart title="Backlog" at={countedAt} lines={backlog} show={count} axis="count" />
      <Chart title="Waiting time" at={at} lines={percentiles(history.waitMs)} show={duration} axis="duration" />
      <Chart title="Running time" at={at} lines={percentiles(history.runMs)} show={duration} axis="duration" />
      <Chart title="Failures per minute" at={at} lines={failures} show={rate} axis="rate" hasBars />
    </div>
  );
}
