/** The list of topics: browse by prefix, or rank by a problem such as the backlog. */
import type { ComponentChildren } from 'preact';
import type { Blocker, TopicCounts, TopicInfo, TopicPage, TopicSort, TopTopics } from '../../api/queue.ts';
import { path, useLive, withQuery } from '../api.ts';
import { brief, COUNTED, Count, count, Missing, size, TopicLink, useCoversPrefix, useMayObserve } from '../parts.tsx';
import { to, toPrefix } from '../route.ts';
import { Pause, Purge, Redrive, Resume } from './actions.tsx';
import { Settings } from './settings.tsx';

const SORTS: readonly (readonly [TopicSort | 'name', string])[] = [
  ['ready', 'Most ready'],
  ['stuck', 'Stuck'],
  ['oldest', 'Longest wait'],
  ['leased', 'Most leased'],
  ['delayed', 'Most delayed'],
  ['dead', 'Most dead'],
  ['bytes', 'Most bytes'],
  ['paused', 'Paused'],
  ['name', 'By name'],
];
const LIMIT = 100;

/** A topic is stuck if it has had ready tasks for this long without a lease. */
const STUCK_MS = 300_000;
export const isStuck = ({ stuckMs }: TopTopics['topics'][number]): boolean => (stuckMs ?? 0) > STUCK_MS;

export function Topics({ query }: { readonly query: URLSearchParams }) {
  const prefix = query.get('prefix') ?? '';
  const isSorted = useMayObserve();
  const sort = isSorted ? ((query.get('sort') ?? 'ready') as TopicSort | 'name') : 'name';
  const title = (
    <h1>
      <Breadcrumbs prefix={prefix} />
    </h1>
  );
  const tabs = (
    <nav class="tabs" aria-label="Order">
      {SORTS.filter(([name]) => isSorted || name === 'name').map(([name, title]) => (
        <a key={name} href={to(['topics'], { prefix, sort: name })} aria-current={name === sort ? 'true' : undefined}>
          {title}
        </a>
      ))}
    </nav>
  );
  // `key` resets the component, so that no dialog shows the counts of the previous prefix.
  if (sort !== 'name') return <Sorted key={prefix} prefix={prefix} sort={sort} title={title} tabs={tabs} />;
  return (
    <>
      {title}
      {tabs}
      <ByName prefix={prefix} after={query.get('after')} />
    </>
  );
}

/** Breadcrumbs for a prefix, with a link to each of its ancestors. */
export function Breadcrumbs({ prefix }: { readonly prefix: string }) {
  const steps = prefix.match(/[^/]*\/|[^/]+$/g) ?? [];
  return (
    <>
      <a href={toPrefix('')}>Topics</a>
      {steps.map((step, index) => {
        const path = steps.slice(0, index + 1).join('');
        return (
          <span key={path}>
            <span class="quiet"> › </span>
            {index === steps.length - 1 ? step : <a href={toPrefix(path)}>{step}</a>}
          </span>
        );
      })}
    </>
  );
}

function ByName({ prefix, after }: { readonly prefix: string; readonly after: string | null }) {
  const live = useLive<TopicPage>(withQuery(path('topics'), { prefix, after, limit: LIMIT }));
  if (live.data === null) return <Missing live={live} />;
  const { topics, after: next } = live.data;
  if (topics.length === 0) return <p class="quiet">No active topic begins with «{prefix}».</p>;
  return (
    <>
      <table>
        <thead>
          <tr>
            <th>Topic</th>
            {COUNTED.map((state) => (
              <th key={state} class="number">
                {state}
              </th>
            ))}
            <th />
          </tr>
        </thead>
        <tbody>
          {topics.map(({ topic, counts, paused }) => (
            <tr key={topic}>
              <th scope="row">
                <TopicLink topic={topic} />
              </th>
              {COUNTED.map((state) => (
                <td key={state} class="number" data-label={state}>
                  <Count of={counts[state]} />
                </td>
              ))}
              <td>{paused && 'paused'}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {next !== undefined && <a href={to(['topics'], { prefix, sort: 'name', after: next })}>Next page</a>}
    </>
  );
}

function Sorted(props: {
  readonly prefix: string;
  readonly sort: TopicSort;
  readonly title: ComponentChildren;
  readonly tabs: ComponentChildren;
}) {
  const { prefix, sort, title, tabs } = props;
  const isPrefix = useCoversPrefix(prefix) && (prefix === '' || prefix.endsWith('/'));
  const live = useLive<TopTopics>(withQuery(path('admin', 'topics'), { prefix, sort, limit: LIMIT }));
  const below = useLive<TopicInfo>(isPrefix ? path('topics', `${prefix}*`) : null).data;
  if (live.data === null) return <Missing live={live} />;
  const { count: total, counts, prefixes } = live.data;
  const topics = sort === 'stuck' ? live.data.topics.filter(isStuck) : live.data.topics;
  return (
    <>
      <div class="title">
        {title}
        {below !== null && total > 0 && <All prefix={prefix} total={total} counts={counts} info={below} />}
      </div>
      <p class="quiet">
        {total === 0
          ? 'No topic has tasks.'
          : `${total === 1 ? '1 active topic' : `${count(total)} active topics`}: ${COUNTED.map((state) => `${count(counts[state])} ${state}`).join(', ')}`}
      </p>
      {prefixes.length > 0 && prefixes[0]!.prefix !== prefix && (
        <ul class="prefixes">
          {prefixes.map((child) => (
            <li key={child.prefix}>
              <a class="name" href={toPrefix(child.prefix)}>
                {child.prefix.slice(prefix.length)}
              </a>
              <span class="quiet">
                {count(child.topics)} {child.topics === 1 ? 'topic' : 'topics'}, {count(child.counts.ready)} ready
              </span>
            </li>
          ))}
        </ul>
      )}
      {below !== null && (
        <Settings topic={`${prefix}*`} topics={total} settings={below.settings} sources={below.sources} />
      )}
      {tabs}
      {topics.length > 0 ? <TopTopicsTable topics={topics} /> : <p class="quiet">No topic matches.</p>}
      {topics.length === LIMIT && (
        <p class="quiet">These are the first {LIMIT}. To find another one, type the beginning of its name above.</p>
      )}
    </>
  );
}

/** The actions on all topics below a prefix. Each dialog shows how many it affects. */
function All(props: {
  readonly prefix: string;
  readonly total: number;
  readonly counts: TopicCounts;
  readonly info: TopicInfo;
}) {
  const { prefix, total, counts, info } = props;
  const below = `${prefix}*`;
  const topics = `${count(total)} active ${total === 1 ? 'topic' : 'topics'}`;
  return (
    <>
      {info.settings.paused ? (
        <Resume topic={info.sources?.paused ?? below} />
      ) : (
        <Pause
          topic={below}
          ask={
            <p>
              Pause {prefix === '' ? <b>all topics</b> : <b>{below}</b>}? Workers get none of the {count(counts.ready)}{' '}
              ready tasks of {topics}. New topics with this prefix are paused too.
            </p>
          }
        />
      )}
      {counts.dead > 0 && (
        <a class="button" href={to(['dead'], { prefix })}>
          Show dead letters
        </a>
      )}
      {prefix !== '' && counts.dead > 0 && <Redrive topic={below} dead={counts.dead} />}
      {/* No button purges the whole queue. */}
      {prefix !== '' && counts.ready + counts.delayed > 0 && (
        <Purge topic={below} counts={counts} of={`${topics}, all of ${below}`} />
      )}
    </>
  );
}

export function TopTopicsTable({ topics }: { readonly topics: TopTopics['topics'] }) {
  return (
    <table>
      <thead>
        <tr>
          <th>Topic</th>
          {COUNTED.map((state) => (
            <th key={state} class="number">
              {state}
            </th>
          ))}
          <th class="number">longest wait</th>
          <th class="number">size</th>
          <th />
        </tr>
      </thead>
      <tbody>
        {topics.map((one) => (
          <tr key={one.topic}>
            <th scope="row">
              <TopicLink topic={one.topic} />
            </th>
            {COUNTED.map((state) => (
              <td key={state} class="number" data-label={state}>
                <Count of={one.counts[state]} />
              </td>
            ))}
            <td class="number" data-label="wait">
              {one.oldestReadyMs === null ? <span class="zero">–</span> : brief(one.oldestReadyMs)}
            </td>
            <td class="number" data-label="size">
              {size(one.waitingBytes)}
            </td>
            <td class="reason">
              <Reason of={one} />
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

const BRIEFLY: Partial<Record<Blocker['code'], string>> = {
  'no-owner': 'no server',
  'in-flight-limit': 'in-flight limit',
  interval: 'paced',
  cooldown: 'cooldown',
  rate: 'rate limit',
  'in-order': 'waits for an earlier task',
};

/** Why a topic is not served, in a few words. */
export function Reason({ of }: { readonly of: TopTopics['topics'][number] }) {
  // A limit is highlighted only once the topic is stuck.
  if (of.blocker !== null && of.blocker.code !== 'paused') {
    return (
      <span class={isStuck(of) ? 'held' : 'quiet'} title={of.blocker.detail}>
        {BRIEFLY[of.blocker.code] ?? of.blocker.code}
      </span>
    );
  }
  if (of.counts.ready > 0 && !of.hasWorkers && !of.paused) return <span class="held">no worker</span>;
  return of.paused ? <span class="quiet">paused</span> : null;
}
