/** An overview of the queue, and what needs attention. */
import { OctagonAlert, Waves } from 'lucide-preact';
import { useContext } from 'preact/hooks';
import type { RankedTopic, Overview as Rankings, TopicSort } from '../../api/queue.ts';
import { hasSums } from '../../core/names.ts';
import { commandOf, path, serverNow, withQuery } from '../api.ts';
import { atLeast, brief, capitalized, count, counted, sampleOf } from '../formatters.ts';
import { useLive } from '../live.ts';
import { Callout, Card, Empty, Missing, PageTitle, Tiles, TopicLink } from '../parts/basics.tsx';
import { Charts } from '../parts/history.tsx';
import { type Cluster, countMissing, Outages } from '../parts/outages.tsx';
import { isStuck, Status } from '../parts/topic-table.tsx';
import { Slower } from '../parts/trends.tsx';
import { MeContext } from '../rights.ts';
import { to } from '../route.ts';

/** How long the overview reports a departed server. The servers page reports it for longer. */
const NEWS_MS = 3_600_000;
const SHOWN = 5;
export const FIRST_TASK = commandOf(`enqueue mail/welcome '{"to":"ada@example.org"}'`);

export function Overview({ query }: { readonly query: URLSearchParams }) {
  const { prefixes } = useContext(MeContext);
  const live = useLive<Rankings>(withQuery(path('admin', 'overview'), { limit: SHOWN }));
  const all = useLive<Cluster>(prefixes === null ? path('admin', 'servers') : null).data;
  const cluster = all && { ...all, gone: all.gone.filter(({ lastSeenAt }) => serverNow() - lastSeenAt < NEWS_MS) };
  const outages = cluster && <Outages cluster={cluster} />;
  // Shows outages even without the overview's data, which do not arrive while a shard has no owner.
  if (live.data === null)
    return (
      <>
        {outages}
        <Missing live={live} />
      </>
    );
  const { counts, count: active, topics, isLowerBound } = live.data;
  const sample = sampleOf(live.data, active);
  const isEmpty = active === 0 && !isLowerBound;
  const { oldest, ready, dead, paused } = topics;
  const late = topics.stuck.filter(isStuck);
  const missing = cluster === null ? 0 : countMissing(cluster);
  const noneStuck = late.length > 0 ? '' : sample === null ? ', none is stuck' : `. Among ${sample}, none is stuck`;
  const summary = [
    missing > 0 && `${are(missing, 'server')} missing.`,
    isEmpty ? 'All is quiet.' : capitalized(`${atLeast(isLowerBound)}${are(active, 'topic')} active${noneStuck}.`),
    paused.length > 0 && `${listed(paused.length, sample)} paused.`,
  ];
  const scope = prefixes === null ? '*' : prefixes.length === 1 && hasSums(prefixes[0]!) ? `${prefixes[0]}*` : null;
  return (
    <>
      <PageTitle title="Overview" about={summary.filter(Boolean).join(' ')} />
      {outages}
      {late.length > 0 && <Stuck topics={late} sample={sample} />}
      {isEmpty ? (
        <Card>
          <Empty icon={Waves} title="No topic has tasks" command={FIRST_TASK}>
            A topic comes into being with its first task. This command enqueues one:
          </Empty>
        </Card>
      ) : (
        <Tiles
          counts={counts}
          isLowerBound={isLowerBound}
          linkTo={(state) => (state === 'dead' ? to(['dead']) : to(['tasks'], { state }))}
        />
      )}
      {scope !== null && <Charts scope={scope} figures={{ counts, at: live.at }} query={query} />}
      <Slower />
      {sample !== null && <p class="quiet">These lists rank {sample}.</p>}
      <div class="columns">
        <Top title="Longest wait" sort="oldest" topics={oldest} show={(one) => brief(one.oldestReadyMs ?? 0)} />
        <Top title="Most ready tasks" sort="ready" topics={ready} show={(one) => count(one.counts.ready)} />
        <Top title="Most dead letters" sort="dead" topics={dead} show={(one) => count(one.counts.dead)} />
        <Top title="Paused" sort="paused" topics={paused} show={(one) => `${count(one.counts.ready)} ready`} />
      </div>
    </>
  );
}

const are = (number: number, noun: string): string => `${counted(number, noun)} ${number === 1 ? 'is' : 'are'}`;
/** Formats a count of topics. It is a lower bound if the list is full, or comes from a sample. */
const listed = (topics: number, sample: string | null): string =>
  `${topics === SHOWN || sample !== null ? 'At least ' : ''}${are(topics, 'topic')}`;

const Stuck = ({ topics, sample }: { readonly topics: readonly RankedTopic[]; readonly sample: string | null }) => (
  <Callout tone="dead" icon={OctagonAlert} title={`${listed(topics.length, sample)} stuck`}>
    {topics.map(({ topic, counts, stuckMs, blocker }) => (
      <p key={topic}>
        <TopicLink topic={topic} /> has {counted(counts.ready, 'ready task')}, but workers got none for{' '}
        {brief(stuckMs!)}.{' '}
        <b>
          {blocker?.detail ??
            (counts.leased > 0
              ? 'Its workers are busy, hang or have gone.'
              : 'No worker asks for it. None runs, or all are busy.')}
        </b>
      </p>
    ))}
    {topics.length === SHOWN && <a href={to(['topics'], { sort: 'stuck' })}>More stuck topics</a>}
  </Callout>
);

function Top(props: {
  readonly title: string;
  readonly sort: TopicSort;
  readonly topics: readonly RankedTopic[];
  readonly show: (topic: RankedTopic) => string;
}) {
  const { title, sort, topics, show } = props;
  if (topics.length === 0) return null;
  const all = (
    <a class="more" href={to(['topics'], { sort })} aria-label={`View all: ${title}`}>
      View all
    </a>
  );
  return (
    <Card title={title} aside={all}>
      <ul class="rows">
        {topics.map((one) => (
          <li key={one.topic}>
            <TopicLink topic={one.topic} />
            {sort !== 'paused' && <Status of={one} />}
            <span class="number">{show(one)}</span>
          </li>
        ))}
      </ul>
    </Card>
  );
}
