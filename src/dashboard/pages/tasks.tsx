/** The newest tasks across topics, by prefix, state and text. */
import { Inbox } from 'lucide-preact';
import type { TaskState, TopicInfo } from '../../api/queue.ts';
import { hasSums } from '../../core/names.ts';
import { path, queryText } from '../api.ts';
import { capitalized, count } from '../format.ts';
import { useLive } from '../live.ts';
import { Card, Empty, Filter, PageTitle, Tabs } from '../parts/basics.tsx';
import { FoundTaskList } from '../parts/found-tasks.tsx';
import { STATES } from '../parts/topic-tasks.tsx';
import { useCoversPrefix } from '../rights.ts';
import { withParams } from '../route.ts';
import { FIRST_TASK } from './overview.tsx';

export function Tasks({ query }: { readonly query: URLSearchParams }) {
  const [prefix, state, find] = [query.get('prefix') ?? '', query.get('state'), query.get('find') ?? ''];
  const filters = queryText({ prefix, state, contains: find });
  const everyMs = find === '' ? 5_000 : 60_000;
  // The server has sums only for whole prefixes, and they ignore a text.
  const isCounted = useCoversPrefix(prefix) && hasSums(prefix) && find === '';
  const counts: Partial<Record<TaskState, number>> | undefined = useLive<TopicInfo>(
    isCounted ? path('topics', `${prefix}*`) : null,
    everyMs,
  ).data?.counts;
  const tabs = [null, ...STATES].map((one) => ({
    title: (
      <>
        {capitalized(one ?? 'all')}
        {one !== null && counts?.[one] !== undefined && <span class={`count ${one}`}>{count(counts[one])}</span>}
      </>
    ),
    href: withParams({ state: one }),
    isCurrent: one === state,
  }));
  return (
    <>
      <PageTitle title="Tasks" about="The latest tasks across topics." />
      <Card>
        <div class="toolbar">
          <Tabs label="State" kind="segments" tabs={tabs} />
          <Filter label="Topic prefix" value={prefix} to={(prefix) => withParams({ prefix })} />
          <Filter label="Text in payload or error" value={find} to={(find) => withParams({ find })} />
        </div>
        <FoundTaskList
          query={filters}
          everyMs={everyMs}
          empty={
            filters === '' ? (
              <Empty icon={Inbox} title="No tasks yet" command={FIRST_TASK} />
            ) : (
              <Empty icon={Inbox} title="No task matches" />
            )
          }
        />
      </Card>
    </>
  );
}
