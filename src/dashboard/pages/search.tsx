/** The search page. It matches the query against task ids, topic names, and the text in tasks. */
import { Search as SearchIcon, SearchX } from 'lucide-preact';
import type { SearchResult, TopicPage } from '../../api/queue.ts';
import { SEARCH_CHARACTERS, SEARCH_RESULTS, TOPIC_BYTES } from '../../core/bounds.ts';
import { path, queryText, withQuery } from '../api.ts';
import { atLeast, count, counted, sampleOf, timeOfDay } from '../formatters.ts';
import { useLive } from '../live.ts';
import { Card, Empty, Missing, PageTitle } from '../parts/basics.tsx';
import { FoundTaskList } from '../parts/found-tasks.tsx';
import { TaskTable } from '../parts/task-table.tsx';
import { PrefixFilter } from '../parts/topic-input.tsx';
import { TopicTable } from '../parts/topic-table.tsx';
import { to, toScope, withoutStar } from '../route.ts';

/** How often the results are refreshed. The interval is long, because a search is costly. */
const REPEAT_MS = 300_000;

const NOTHING = (
  <Empty icon={SearchX} title="Nothing found">
    This does not mean that the task has run. Completed, expired and cancelled tasks are all deleted after their topic's
    retention, by default an hour.
  </Empty>
);

/** Whether the server may have left out tasks with the id. Many topics can have the same message id. */
const isCutOff = ({ tasks }: SearchResult): boolean => tasks.length >= SEARCH_RESULTS;

/** Says what the search has covered. */
function coverage(found: SearchResult): string {
  if (isCutOff(found))
    return `The search stopped after ${SEARCH_RESULTS} tasks with this id. There may be more: enter a topic prefix, or follow the link below.`;
  const { activeTopics, sampledTopics, searchedTopics } = found;
  const sample = sampleOf(found, activeTopics);
  const ids = searchedTopics < sampledTopics ? `of the largest ${count(searchedTopics)}` : 'in them';
  const others = sample === null ? '' : ' To find any other topic, type the beginning of its name.';
  return `Searched the names of ${sample ?? counted(activeTopics, 'active topic')}, and the task ids and message ids ${ids}.${others}`;
}

export function Search({ query }: { readonly query: URLSearchParams }) {
  const [text, prefix] = [query.get('q') ?? '', query.get('prefix') ?? ''];
  const byId = useLive<SearchResult>(
    text === '' ? null : withQuery(path('admin', 'search'), { text, prefix }),
    REPEAT_MS,
  );
  const found = byId.data;
  // Also lists topics that begin with the text. The index answers that at once, while the full search takes a moment.
  const start = withoutStar(text);
  const isName = text !== '' && prefix === '' && start.length <= TOPIC_BYTES;
  const byStart = useLive<TopicPage>(
    isName ? withQuery(path('topics'), { prefix: start, limit: 20 }) : null,
    REPEAT_MS,
  );
  const topics = found?.topics.length ? found.topics : (byStart.data?.topics ?? []);
  const topicCard = topics.length > 0 && (
    <Card
      key="topics"
      title="Topics"
      aside={
        topics === found?.topics && (
          <small>
            {count(topics.length)} of {atLeast(found.isSampled) + count(found.matchingTopics)}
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
        <PrefixFilter prefix={prefix} />
      </PageTitle>
      {text === '' ? (
        <Card>
          <Empty icon={SearchIcon} title="Find a task or a topic">
            Type a task id, a message id, a part of a topic's name, or a text from a payload or an error's message.
          </Empty>
        </Card>
      ) : found === null ? (
        <>
          {topicCard}
          <Missing live={byId} />
        </>
      ) : (
        <>
          <p class="quiet">
            {coverage(found)} As of {timeOfDay(byId.at)}.{' '}
            {found.tasks.length === 0 && !topics.some(({ topic }) => topic === text) && (
              <>
                A topic without tasks is not listed, but you can <a href={toScope(text)}>open it by this name</a>.
              </>
            )}
          </p>
          {found.tasks.length > 0 && (
            <Card
              title={isCutOff(found) ? `The first ${SEARCH_RESULTS} tasks with this id` : 'Tasks with this id'}
              aside={<small>the latest of each topic</small>}
            >
              <TaskTable key={text} tasks={found.tasks} showsTopics />
            </Card>
          )}
          {topicCard}
          {text.length > SEARCH_CHARACTERS ? (
            <p>Payloads and errors were not searched: the text has more than {count(SEARCH_CHARACTERS)} characters.</p>
          ) : found.tasks.length === 0 ? (
            <Card key="tasks" title="Tasks" aside={<small>by id, payload or error</small>}>
              <FoundTaskList
                query={queryText({ prefix, contains: text })}
                everyMs={REPEAT_MS}
                isEager={topics.length === 0}
                empty={topics.length === 0 && NOTHING}
              />
            </Card>
          ) : (
            <a href={to(['tasks'], { prefix, find: text })}>Find other tasks that contain this text</a>
          )}
        </>
      )}
    </>
  );
}
