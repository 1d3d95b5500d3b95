/** The topics below a prefix: a list in several orders, charts, and settings. */
import { Folder, Layers } from 'lucide-preact';
import type { Overview, TopicInfo, TopicPage, TopicSort, TopicSummary } from '../../api/queue.ts';
import { hasSums } from '../../core/names.ts';
import { path, withQuery } from '../api.ts';
import { atLeast, capitalized, count, counted, sampleOf } from '../formatters.ts';
import { useLive } from '../live.ts';
import { Pause, Purge, Redrive, Resume } from '../parts/actions.tsx';
import { Breadcrumbs, Card, Empty, Icon, Missing, PageTitle, Tabs, Tiles } from '../parts/basics.tsx';
import { Charts } from '../parts/history.tsx';
import { Settings } from '../parts/settings.tsx';
import { isStuck, TopicTable } from '../parts/topic-table.tsx';
import { useCoversPrefix, useMayObserve } from '../rights.ts';
import { to, toPrefix, withParams } from '../route.ts';
import { FIRST_TASK } from './overview.tsx';

const SORTS: Readonly<Record<TopicSort | 'name', string>> = {
  ready: 'Most ready',
  stuck: 'Stuck',
  oldest: 'Longest wait',
  leased: 'Most leased',
  delayed: 'Most delayed',
  dead: 'Most dead',
  bytes: 'Largest',
  paused: 'Paused',
  name: 'By name',
};
const LIMIT = 50;
const SECTIONS = ['topics', 'charts', 'settings'];
const ONLY_ACTIVE = 'A paused topic without tasks is not listed. To open it, search for its full name.';

interface Props {
  readonly prefix: string;
  readonly query: URLSearchParams;
}

export function Topics({ query }: Pick<Props, 'query'>) {
  const prefix = query.get('prefix') ?? '';
  // `key` resets the component, so that no dialog shows the counts of the previous prefix.
  if (useMayObserve()) return <Ranked key={prefix} prefix={prefix} query={query} />;
  return (
    <>
      <PageTitle title={<Breadcrumbs name={prefix} />} />
      <Card>
        <ByName prefix={prefix} query={query} />
      </Card>
    </>
  );
}

/**
 * Lists topics by name.
 * @param props.ranked topics that were fetched together with the page's totals. Their counts override those that the
 *   list fetches itself, so that the rows agree with the totals
 */
function ByName({ prefix, query, ranked = [] }: Props & { readonly ranked?: readonly TopicSummary[] }) {
  const live = useLive<TopicPage>(withQuery(path('topics'), { prefix, after: query.get('after'), limit: LIMIT }));
  if (live.data === null) return <Missing live={live} />;
  const { topics, after } = live.data;
  if (topics.length === 0) return <Empty icon={Layers} title="No topic matches" />;
  return (
    <>
      <TopicTable
        topics={topics.map((one) => ({
          ...one,
          counts: (ranked.find(({ topic }) => topic === one.topic) ?? one).counts,
        }))}
      />
      {after !== undefined && (
        <footer>
          <a href={withParams({ after })}>Next page</a>
        </footer>
      )}
    </>
  );
}

function Ranked({ prefix, query }: Props) {
  const sort = query.get('sort') ?? 'ready';
  const isPrefix = useCoversPrefix(prefix) && hasSums(prefix);
  const tab = SECTIONS.find((name) => isPrefix && name === query.get('tab')) ?? 'topics';
  const live = useLive<Overview>(withQuery(path('admin', 'overview'), { prefix, limit: LIMIT }));
  const info = useLive<TopicInfo>(isPrefix ? path('topics', `${prefix}*`) : null).data;
  // The default list, "Most ready", ranks only topics with ready tasks, and a healthy queue may have none. So this
  // fetches the first topics in name order to pad the list.
  const named = useLive<TopicPage>(sort === 'ready' ? withQuery(path('topics'), { prefix, limit: LIMIT }) : null).data;
  if (live.data === null) return <Missing live={live} />;
  const { count: total, counts, prefixes, isLowerBound } = live.data;
  const sample = sampleOf(live.data, total);
  const active = activeTopics(live.data);
  const hasTopics = total > 0 || isLowerBound;
  const { ready, stuck, leased, dead, delayed } = live.data.topics;
  const lists: Readonly<Record<string, readonly TopicSummary[]>> = {
    ...live.data.topics,
    stuck: stuck.filter(isStuck),
    ready: [...ready, ...leased, ...dead, ...delayed, ...(named?.topics ?? [])],
  };
  const topics = (Object.hasOwn(lists, sort) ? lists[sort]! : [])
    .filter(({ topic }, index, all) => all.findIndex((one) => one.topic === topic) === index)
    .slice(0, LIMIT);
  const notes = [
    sort === 'paused' && ONLY_ACTIVE,
    topics.length === LIMIT && `These are the first ${LIMIT}.`,
    sample !== null && `The order covers ${sample}.`,
    (topics.length === LIMIT || sample !== null) && 'The search box finds any other by the beginning of its name.',
  ];
  const sections = SECTIONS.map((one) => ({
    title: capitalized(one),
    href: toPrefix(prefix, { tab: one }),
    isCurrent: one === tab,
  }));
  const sorts = Object.entries(SORTS).map(([name, title]) => ({
    title,
    href: toPrefix(prefix, { sort: name }),
    isCurrent: name === sort,
  }));
  return (
    <>
      <PageTitle title={<Breadcrumbs name={prefix} />} about={capitalized(active)}>
        {info !== null && (total > 0 || info.settings.paused) && (
          <Buttons prefix={prefix} top={live.data} info={info} />
        )}
      </PageTitle>
      <Tiles
        counts={counts}
        isLowerBound={isLowerBound}
        linkTo={(state) => (state === 'dead' ? to(['dead'], { prefix }) : to(['tasks'], { prefix, state }))}
      />
      {isPrefix && <Tabs label="Section" tabs={sections} />}
      {tab === 'charts' && <Charts scope={`${prefix}*`} figures={{ counts, at: live.at }} query={query} />}
      {tab === 'settings' && info !== null && <Settings info={info} topics={active} />}
      {tab === 'topics' && prefixes.length > 0 && prefixes[0]!.prefix !== prefix && (
        <ChildPrefixes prefix={prefix} prefixes={prefixes} isSampled={sample !== null} />
      )}
      {tab === 'topics' && (
        <Card note={sort !== 'name' && (topics.length > 0 || sort === 'paused') && notes.filter(Boolean).join(' ')}>
          <div class="toolbar">
            <Tabs label="Order" kind="segments" tabs={sorts} />
          </div>
          {!hasTopics && prefix === '' ? (
            <Empty icon={Layers} title="No topic has tasks" command={FIRST_TASK} />
          ) : sort === 'name' ? (
            <ByName prefix={prefix} query={query} ranked={Object.values(live.data.topics).flat()} />
          ) : topics.length > 0 ? (
            <TopicTable topics={topics} />
          ) : sample === null ? (
            <Empty icon={Layers} title="No topic matches" />
          ) : (
            <Empty icon={Layers} title={`No match among ${sample}`}>
              Other topics may match. A longer prefix narrows the sample, and “By name” lists all topics.
            </Empty>
          )}
        </Card>
      )}
    </>
  );
}

const activeTopics = (top: Overview): string => atLeast(top.isLowerBound) + counted(top.count, 'active topic');

const SHOWN_PREFIXES = 12;

const ChildPrefixes = ({
  prefix,
  prefixes,
  isSampled,
}: { readonly prefix: string } & Pick<Overview, 'prefixes' | 'isSampled'>) => (
  <>
    <ul class="child-prefixes">
      {prefixes.slice(0, SHOWN_PREFIXES).map((child) => (
        <li key={child.prefix}>
          <a href={toPrefix(child.prefix)}>
            <Icon of={Folder} />
            <b>{child.prefix.slice(prefix.lastIndexOf('/') + 1)}</b>
            <small>
              {atLeast(child.isLowerBound) + counted(child.topics, 'topic')} · {count(child.counts.ready)} ready
            </small>
          </a>
        </li>
      ))}
    </ul>
    {(isSampled || prefixes.length > SHOWN_PREFIXES) && (
      <p class="quiet">There {prefixes.length > SHOWN_PREFIXES ? 'are' : 'may be'} more prefixes.</p>
    )}
  </>
);

/** The buttons that pause, resume, redrive or purge all topics below a prefix. */
function Buttons({ prefix, top, info }: { readonly prefix: string; readonly top: Overview; readonly info: TopicInfo }) {
  const { counts, isLowerBound } = top;
  const below = `${prefix}*`;
  const topics = activeTopics(top);
  const question = (
    <p>
      Pause <b>{prefix === '' ? 'all topics' : below}</b>? Workers get none of the{' '}
      {atLeast(isLowerBound) + count(counts.ready)} ready tasks of {topics}. New topics with this prefix are paused too.
    </p>
  );
  return (
    <>
      {info.settings.paused ? <Resume topic={info.sources?.paused ?? below} /> : <Pause topic={below} ask={question} />}
      {prefix !== '' && counts.dead > 0 && <Redrive topic={below} dead={counts.dead} isLowerBound={isLowerBound} />}
      {/* No button purges the whole queue. */}
      {prefix !== '' && counts.ready + counts.delayed > 0 && (
        <Purge topic={below} counts={counts} isLowerBound={isLowerBound} topics={topics} />
      )}
    </>
  );
}
