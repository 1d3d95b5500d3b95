/** An overview of the queue, and what needs attention. */
import { useContext } from 'preact/hooks';
import type { TopicCounts, TopicSort, TopTopics } from '../../api/queue.ts';
import type { Recording } from '../../http/observability/status-history.ts';
import { path, useLive, withQuery } from '../api.ts';
import { Chart } from '../chart.tsx';
import { brief, COUNTED, count, counted, MeContext, Missing, TopicLink } from '../parts.tsx';
import { rate } from '../rates.ts';
import { to } from '../route.ts';
import { type Cluster, countMissing, Outages } from './outages.tsx';
import { isStuck, Reason } from './topic-list.tsx';

/** The overview reports a server that is gone for this time. The page of the servers reports it for longer. */
const NEWS_MS = 3_600_000;
const SHOWN = 5;

export function Overview({ query }: { readonly query: URLSearchParams }) {
  const span = query.get('span') === 'days' ? 'days' : 'hour';
  const isForAll = useContext(MeContext).prefixes === null;
  const stuck = useTopTopics('stuck');
  const ready = useTopTopics('ready').data?.topics;
  const oldest = useTopTopics('oldest').data?.topics;
  const dead = useTopTopics('dead').data?.topics;
  const paused = useTopTopics('paused').data?.topics;
  const all = useLive<Cluster>(isForAll ? path('admin', 'servers') : null).data;
  const cluster = all && { ...all, gone: all.gone.filter(({ lastSeenAt }) => Date.now() - lastSeenAt < NEWS_MS) };
  const outages = cluster && <Outages cluster={cluster} />;
  // The top-topics query waits while a shard has no owner, so show the outage meanwhile.
  if (stuck.data === null)
    return (
      <>
        {outages}
        <Missing live={stuck} />
      </>
    );
  const late = stuck.data.topics.filter(isStuck);
  const missing = cluster === null ? 0 : countMissing(cluster);
  return (
    <>
      <h1 class={late.length + missing > 0 ? 'mark held' : 'mark'}>
        {missing > 0 && `${are(missing, 'server')} missing. `}
        {headline(late.length, stuck.data.count)}
        {paused !== undefined && paused.length > 0 && ` ${listed(paused.length)} paused.`}
        {stuck.data.counts.dead > 0 && ` ${are(stuck.data.counts.dead, 'task')} dead.`}
      </h1>
      {outages}
      {late.length > 0 && <Stuck topics={late} />}
      {stuck.data.count === 0 && (
        <p class="quiet">
          This puts a task into the topic mail: <code>npx ebbmark enqueue mail '{'{"to":"ada@example.org"}'}'</code>
        </p>
      )}
      {isForAll && <Numbers span={span} counts={stuck.data.counts} />}
      <div class="lists tops">
        <Tops title="Paused" sort="paused" topics={paused} show={(one) => `${count(one.counts.ready)} ready`} />
        <Tops title="Longest wait" sort="oldest" topics={oldest} show={(one) => brief(one.oldestReadyMs ?? 0)} />
        <Tops title="Most dead letters" sort="dead" topics={dead} show={(one) => count(one.counts.dead)} />
        <Tops title="Most ready tasks" sort="ready" topics={ready} show={(one) => count(one.counts.ready)} />
      </div>
    </>
  );
}

const useTopTopics = (sort: TopicSort) =>
  useLive<TopTopics>(withQuery(path('admin', 'topics'), { sort, limit: SHOWN }));

const Stuck = ({ topics }: { readonly topics: readonly TopTopic[] }) => (
  <section class="why held">
    {topics.map(({ topic, counts, stuckMs, blocker }) => (
      <p key={topic}>
        <TopicLink topic={topic} /> has {counted(counts.ready, 'ready task')}, but workers got none for{' '}
        {brief(stuckMs!)}. <b>{blocker?.detail ?? 'No worker asks for it.'}</b>
      </p>
    ))}
    {topics.length === SHOWN && <a href={to(['topics'], { sort: 'stuck' })}>More stuck topics</a>}
  </section>
);

/** Charts of the throughput of all servers. */
function Numbers({ span, counts }: { readonly span: 'hour' | 'days'; readonly counts: TopicCounts }) {
  const history = useLive<Recording>(withQuery(path('admin', 'history'), { span }), span === 'hour' ? 5_000 : 60_000);
  if (history.data === null) return <Missing live={history} />;
  const recording = history.data;
  const now = (name: keyof Recording): number => recording[name].at(-1) ?? 0;
  const perSecond = (name: keyof Recording): readonly (number | null)[] => growth(recording, name);
  return (
    <>
      <dl class="numbers">
        {COUNTED.map((state) => (
          <Figure key={state} name={state} value={count(counts[state])} />
        ))}
        <Figure name="longest wait" value={now('ready') === 0 ? '–' : brief(now('oldestReadyMs'))} />
        <Figure name="in/s" value={rate(perSecond('enqueued').at(-1) ?? null)} />
        <Figure name="done/s" value={rate(perSecond('succeeded').at(-1) ?? null)} />
      </dl>
      <nav class="tabs" aria-label="Time">
        <a href={to([''])} aria-current={span === 'hour' ? 'true' : undefined}>
          Last hour
        </a>
        <a href={to([''], { span: 'days' })} aria-current={span === 'days' ? 'true' : undefined}>
          Last 3 days
        </a>
        <small>A restart of this server clears the charts.</small>
      </nav>
      <div class="charts">
        <Chart
          title="Tasks per second"
          at={recording.at}
          lines={{ in: perSecond('enqueued'), done: perSecond('succeeded'), failed: perSecond('failed') }}
          show={rate}
        />
        <Chart
          title="Waiting tasks"
          at={recording.at}
          lines={{ ready: recording.ready, delayed: recording.delayed }}
          show={count}
        />
      </div>
    </>
  );
}

type TopTopic = TopTopics['topics'][number];

const are = (number: number, noun: string): string => `${counted(number, noun)} ${number === 1 ? 'is' : 'are'}`;
/** Formats a count of topics. A full list may be truncated, so its count is a lower bound. */
const listed = (topics: number): string => `${topics === SHOWN ? 'At least ' : ''}${are(topics, 'topic')}`;

function headline(stuck: number, active: number): string {
  if (active === 0) return 'All is quiet: no topic has tasks.';
  return stuck === 0 ? `${are(active, 'topic')} active, none is stuck.` : `${listed(stuck)} stuck.`;
}

/** The growth of a counter per second, for each sample. */
function growth({ at, ...series }: Recording, name: keyof Recording): readonly (number | null)[] {
  const values = name === 'at' ? at : series[name];
  return values.map((value, index) =>
    index === 0 ? null : Math.max(0, ((value - values[index - 1]!) * 1000) / (at[index]! - at[index - 1]!)),
  );
}

const Figure = ({ name, value }: { readonly name: string; readonly value: string }) => (
  <div>
    <dt>{name}</dt>
    <dd>{value}</dd>
  </div>
);

function Tops(props: {
  readonly title: string;
  readonly sort: string;
  readonly topics: readonly TopTopic[] | null | undefined;
  readonly show: (topic: TopTopic) => string;
}) {
  const { title, sort, topics, show } = props;
  if (!topics?.length) return null;
  return (
    <section>
      <h2>
        <a href={to(['topics'], { sort })}>{title}</a>
      </h2>
      <table>
        <tbody>
          {topics.map((one) => (
            <tr key={one.topic}>
              <th scope="row">
                <TopicLink topic={one.topic} />
              </th>
              <td class="reason">{sort !== 'paused' && <Reason of={one} />}</td>
              <td class="number">{show(one)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}
