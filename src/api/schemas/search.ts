/** The schemas of searches across topics. */
import { DEFAULT_LIMITS, MESSAGE_ID_BYTES, TOPIC_BYTES } from '../../core/bounds.ts';
import { Limit, lowerBound, NextPage, PrefixFilter } from './common.ts';
import { Count, Flag, List, Optional, Strict, Text } from './schema.ts';
import { TaskInfo, taskFilters } from './tasks.ts';
import { TopicSummary } from './topics.ts';

const ActiveTopics = Count('The number of active topics with the prefix.');

export const SearchQuery = Strict({
  text: Optional(
    Text('A task id, a message id, or a part of the name of a topic. Default: finds nothing.', {
      maxLength: 2 * MESSAGE_ID_BYTES,
      examples: ['invoice-2041'],
    }),
  ),
  prefix: PrefixFilter,
});

export const SearchResult = Strict({
  tasks: List(TaskInfo, 'At most 20 tasks with this id or message id, as previews.'),
  topics: List(TopicSummary, 'At most 20 active topics whose names contain the text, in any case.'),
  matchingTopics: Count('The number of such topics. With `isSampled`, it is a lower bound.'),
  activeTopics: ActiveTopics,
  isLowerBound: lowerBound('`activeTopics`'),
  sampledTopics: Count('The number of topics in whose names the servers have looked for the text.'),
  isSampled: Flag(
    'True: these are only a sample. Names that begin with the text, in the same case, are found among all topics.',
  ),
  searchedTopics: Count('The number of topics in which the servers have looked for the id.'),
});

export const FindTasksRequest = Strict({
  prefix: PrefixFilter,
  ...taskFilters,
  limit: Limit('tasks', 100, DEFAULT_LIMITS.search),
});

export const FoundTasks = Strict({
  tasks: List(TaskInfo, 'Previews of the tasks, the most recently changed first.'),
  matchingTopics: Count('The number of topics with the prefix that have tasks in this state.'),
  isSampled: Flag('True: only a sample is counted in `matchingTopics`.'),
  searchedTopics: Count('The number of these topics that the servers have read.'),
  searchedTasks: Count('The number of tasks that they have read.'),
  isComplete: Flag('False: there may be more tasks. `scanTasks` finds them all.'),
});

export const ScanTasksRequest = Strict({
  prefix: PrefixFilter,
  ...taskFilters,
  limit: Limit('tasks from each server', 100, DEFAULT_LIMITS.search),
  after: Optional(Text('The `after` of the page before.', { maxLength: 2 * TOPIC_BYTES })),
});

export const ScannedTasks = Strict({
  tasks: List(TaskInfo, 'Previews of the tasks.'),
  searchedTasks: Count('The number of tasks that the servers have read for this page.'),
  damagedTopic: Optional(Text('A topic with an unreadable task. The scan leaves out the rest of this topic.')),
  after: NextPage,
});
