/** The results of the search box: tasks with the id, topics with the name, and tasks with the text. */
import { SearchX } from 'lucide-preact';
import type { FoundTasks, SearchResult, TopicPage } from '../../api/queue.ts';
import { TOPIC_BYTES } from '../../core/bounds.ts';
import { path, useLive, withQuery } from '../api.ts';
import { count, counted } from '../format.ts';
import { Card, Empty, Filter, Missing, PageTitle } from '../parts/basics.tsx';
import { TaskTable } from '../parts/task-table.tsx';
import { TopicTable } from '../parts/topic-table.tsx';
import { withParams } from '../route.ts';
import { coverage } from './tasks.tsx';

/** A search is costly, so it is seldom repeated. */
const REPEAT_MS = 300_000;
/** A shorter text would match almost any payload. The server takes no longer one. */
const TEXT_LENGTH = { min: 3, max: 1_000 };

export function Search({ query }: { readonly query: URLSearchParams }) {
  const [text, prefix] = [query.get('q') ?? '', query.get('prefix') ?? ''];
  const isInContent = text.length >= TEXT_LENGTH.min && text.length <= TEXT_LENGTH.max;
  const byId = useLive<SearchResult>(withQuery(path('admin', 'search'), { text, prefix }), REPEAT_MS);
  const byText = useLive<FoundTasks>(
    isInContent ? withQuery(path('admin', 'tasks'), { contains: text, prefix }) : null,
    REPEAT_MS,
  );
  const found = byId.isCurrent ? byId.data : null;
  const content = byText.isCurrent ? byText.data : null;
  const others = content?.tasks.filter(({ id }) => !found?.tasks.some((one) => one.id === id)) ?? [];
  // The index answers this at once, while the search of a million names takes a moment.
  const isName = text !== '' && prefix === '' && text.length <= TOPIC_BYTES;
  const byStart = useLive<TopicPage>(isName ? withQuery(path('topics'), { prefix: text, limit: 20 }) : null, REPEAT_MS);
  const topics = found?.topics ?? (byStart.isCurrent ? (byStart.data?.topics ?? []) : []);
  const topicCard = topics.length > 0 && (
    <Card
      key="topics"
      title="Topics"
      aside={
        found && (
          <small>
            {count(topics.length)} of {count(found.matchingTopics)}
          </small>
        )
      }
    >
      <TopicTable topics={topics} />
    </Card>
  );
  return (
    <>
      <PageTitle title={text === '' ? 'Search' : `Results for “${text}”`}>
        <Filter label="Topic prefix" value={prefix} to={(prefix) => withParams({ prefix })} />
      </PageTitle>
      {found === null ? (
        <>
          {topicCard}
          <Missing live={byId} />
        </>
      ) : (
        <>
          <p class="quiet">
            Searched the names of {counted(found.activeTopics, 'active topic')}, and the task ids and message ids{' '}
            {found.searchedTopics < found.activeTopics
              ? `of the largest ${count(found.searchedTopics)}. Enter a prefix to reach the others.`
              : 'in them.'}
            {isInContent && (
              <span class="below">
                Short ids, payloads and errors: {content ? coverage(content) : (byText.error?.message ?? 'searching…')}
              </span>
            )}
          </p>
          {found.tasks.length > 0 && (
            <Card title="Tasks with this id">
              <TaskTable key={text} tasks={found.tasks} showsTopics />
            </Card>
          )}
          {topicCard}
          {others.length > 0 && (
            <Card title="Tasks with this text">
              <TaskTable key={text} tasks={others} showsTopics />
            </Card>
          )}
          {found.tasks.length + found.topics.length + others.length === 0 && (content !== null || !isInContent) && (
            <Card>
              <Empty icon={SearchX} title="Nothing found">
                A completed task is deleted after its topic's retention, by default an hour.
              </Empty>
            </Card>
          )}
        </>
      )}
    </>
  );
}
