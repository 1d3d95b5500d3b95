/** An overview of the queue, and what needs attention. */
import { useContext } from 'preact/hooks';
import type { Recording } from '../../http/history.ts';
import type { TopicSurvey } from '../../queue/api.ts';
import { path, useLive, withQuery } from '../api.ts';
import { Chart } from '../chart.tsx';
import { Ago, brief, count, MeContext, Missing, TopicLink } from '../parts.tsx';
import { rate } from '../rates.ts';
import { to } from '../route.ts';
import { Reason } from './topics.tsx';

/** A topic is stuck if it has had ready tasks for this time, and workers got none of them. */
const STUCK_MS = 300_000;
const SHOWN = 8;

export function Overview({ query }: { readonly query: URLSearchParams }) {
  const span = query.get('span') === 'days' ? 'days' : 'hour';
  const isForAll = useContext(MeContext).prefixes === null;
  const survey = (sort: string): string => withQuery(path('admin', 'topics'), { sort, limit: SHOWN });
  const [stuck, dead, ready, paused] = [
    useLive<TopicSurvey>(survey('stuck')),
    useLive<TopicSurvey>(survey('dead')),
    useLive<TopicSurvey>(survey('ready')),
    useLive<TopicSurvey>(survey('paused')),
  ];
  if (stuck.data === null) return <Missing live={stuck} />;
  const late = stuck.data.topics.filter(({ stuckMs }) => (stuckMs ?? 0) > STUCK_MS);
  return (
    <>
      <h1 class={late.length > 0 ? 'mark held' : 'mark'}>{sentence(late, stuck.data)}</h1>
      {stuck.data.count === 0 && (
        <p class="quiet">
          This puts a task into the topic mail: <code>npx ebbmark enqueue mail '{'{"to":"ada@example.org"}'}'</code>
        </p>
      )}
      {isForAll && <Numbers span={span} />}
      <div class="lists">
        <Tops title="Stuck" sort="stuck" topics={late} show={(one) => brief(one.stuckMs ?? 0)} />
        <Tops title="Most dead letters" sort="dead" topics={dead.data?.topics} show={(one) => count(one.counts.dead)} />
        <Tops
          title="Most ready tasks"
          sort="ready"
          topics={ready.data?.topics}
          show={(one) => count(one.counts.ready)}
        />
        <Tops title="Paused" sort="paused" topics={paused.data?.topics} show={(one) => count(one.counts.ready)} />
      </div>
    </>
  );
}

/** The work of all servers over time. */
function Numbers({ span }: { readonly span: 'hour' | 'days' }) {
  const history = useLive<Recording>(withQuery(path('admin', 'history'), { span }), span === 'hour' ? 5_000 : 60_000);
  if (history.data === null) return <Missing live={history} />;
  const recording = history.data;
  const now = (name: keyof Recording): number => recording[name].at(-1) ?? 0;
  const perSecond = (name: keyof Recording): readonly (number | null)[] => growth(recording, name);
  return (
    <>
      <dl class="numbers">
        <Figure name="ready" value={count(now('ready'))} />
        <Figure name="leased" value={count(now('leased'))} />
        <Figure name="delayed" value={count(now('delayed'))} />
        <Figure name="dead" value={count(now('dead'))} />
        <Figure name="longest wait" value={now('ready') === 0 ? '–' : brief(now('oldestReadyMs'))} />
        <Figure name="in/s" value={rate(perSecond('enqueued').at(-1) ?? null)} />
        <Figure name="done/s" value={rate(perSecond('succeeded').at(-1) ?? null)} />
      </dl>
      <Left recording={recording} />
      <nav class="tabs" aria-label="Time">
        <a href={to([''])} aria-current={span === 'hour' ? 'true' : undefined}>
          Last hour
        </a>
        <a href={to([''], { span: 'days' })} aria-current={span === 'days' ? 'true' : undefined}>
          Last 3 days
        </a>
      </nav>
      <div class="charts">
        <Chart
          title="Tasks a second"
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

/** Says when there were more servers than now. */
function Left({ recording: { at, servers } }: { readonly recording: Recording }) {
  const now = servers.at(-1)!;
  const last = servers.findLastIndex((there) => there > now);
  if (last < 0) return null;
  const gone = servers[last]! - now;
  return (
    <p class="held">
      {gone === 1 ? '1 server has' : `${count(gone)} servers have`} gone <Ago at={at[last + 1]!} />.{' '}
      <a href={to(['server'])}>{now === 1 ? 'The other one has' : `The other ${count(now)} have`} its topics</a>.
    </p>
  );
}

type Surveyed = TopicSurvey['topics'][number];

function sentence(stuck: readonly Surveyed[], survey: TopicSurvey): string {
  const { dead } = survey.counts;
  if (survey.count === 0) return 'All is quiet: no topic has tasks.';
  const letters = dead === 0 ? '' : ` ${count(dead)} dead ${dead === 1 ? 'letter is' : 'letters are'} left.`;
  if (stuck.length === 0)
    return `${survey.count === 1 ? '1 topic is' : `${count(survey.count)} topics are`} active, none is stuck.${letters}`;
  const many = `${stuck.length}${stuck.length === SHOWN ? ' or more' : ''}`;
  return `${stuck.length === 1 ? '1 topic is' : `${many} topics are`} stuck: workers got nothing for 5 minutes.${letters}`;
}

/** The growth of a counter per second, for each sample. */
function growth({ at, ...series }: Recording, name: keyof Recording): readonly (number | null)[] {
  const values = name === 'at' ? at : series[name];
  return values.map((value, nth) =>
    nth === 0 ? null : Math.max(0, ((value - values[nth - 1]!) * 1000) / (at[nth]! - at[nth - 1]!)),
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
  readonly topics: readonly Surveyed[] | null | undefined;
  readonly show: (topic: Surveyed) => string;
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
