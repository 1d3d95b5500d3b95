/** The newest tasks across topics, by prefix, state and text. */
import { Inbox } from 'lucide-preact';
import type { FoundTasks } from '../../api/queue.ts';
import { path, useLive, withQuery } from '../api.ts';
import { capitalized, count, counted } from '../format.ts';
import { Card, Empty, Filter, Missing, PageTitle, Tabs } from '../parts/basics.tsx';
import { TaskTable } from '../parts/task-table.tsx';
import { STATES } from '../parts/topic-tasks.tsx';
import { withParams } from '../route.ts';
import { FIRST_TASK } from './overview.tsx';

/** Says what a list across topics has covered. */
export function coverage({ searchedTasks, searchedTopics, matchingTopics, isComplete }: FoundTasks): string {
  const topics =
    searchedTopics < matchingTopics
      ? `the largest ${count(searchedTopics)} of ${count(matchingTopics)} topics`
      : counted(searchedTopics, 'topic');
  const rest = isComplete ? 'There are no others.' : 'There may be more: enter a prefix, or open a topic.';
  return `Read ${counted(searchedTasks, 'task')} in ${topics}. ${rest}`;
}

export function Tasks({ query }: { readonly query: URLSearchParams }) {
  const [prefix, state, find] = [query.get('prefix') ?? '', query.get('state'), query.get('find') ?? ''];
  const list = withQuery(path('admin', 'tasks'), { prefix, state, contains: find });
  const live = useLive<FoundTasks>(list, find === '' ? 5_000 : 60_000);
  const found = live.isCurrent ? live.data : null;
  const tabs = [null, ...STATES].map((one) => ({
    title: capitalized(one ?? 'all'),
    href: withParams({ state: one }),
    isCurrent: one === state,
  }));
  return (
    <>
      <PageTitle title="Tasks" about="The latest tasks across topics." />
      <Card note={found !== null && found.searchedTopics > 0 && coverage(found)}>
        <div class="toolbar">
          <Tabs label="State" kind="segments" tabs={tabs} />
          <Filter label="Topic prefix" value={prefix} to={(prefix) => withParams({ prefix })} />
          <Filter label="Text in the task" value={find} to={(find) => withParams({ find })} />
        </div>
        {found === null ? (
          <Missing live={live} />
        ) : found.tasks.length > 0 ? (
          <TaskTable key={list} tasks={found.tasks} showsTopics />
        ) : query.size > 0 ? (
          <Empty icon={Inbox} title="No task matches" />
        ) : (
          <Empty icon={Inbox} title="No tasks yet" command={FIRST_TASK} />
        )}
      </Card>
    </>
  );
}
