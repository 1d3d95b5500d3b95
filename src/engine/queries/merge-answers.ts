/** In a cluster, each server answers a query for its own topics. These functions merge the answers into one. */
import type {
  FindTasksRequest,
  FoundTasks,
  RankedTopic,
  ScannedTasks,
  SearchResult,
  TaskInfo,
  TopicCounts,
  TopicPage,
  TopicPrefix,
  TopicSort,
  TopTopics,
  TopTopicsRequest,
  WorkerInfo,
  WorkerList,
} from '../../api/queue.ts';

import { DEFAULT_LIMITS, LISTED_WORKERS, SEARCH_RESULTS } from '../../core/bounds.ts';
import { compareNames } from '../../core/names.ts';
import { TOPICS_OF_WORKER } from '../history/activity.ts';

const PREFIXES = 100;
const LEASES = 100;

export const sumOf = (all: readonly TopicCounts[]): TopicCounts => {
  const sum = (state: keyof TopicCounts): number => all.reduce((sum, counts) => sum + counts[state], 0);
  return { ready: sum('ready'), delayed: sum('delayed'), leased: sum('leased'), dead: sum('dead') };
};

export function mergeTopicPages(pages: readonly TopicPage[], request: { readonly limit?: number }): TopicPage {
  const limit = request.limit ?? DEFAULT_LIMITS.page;
  const found = pages.flatMap(({ topics }) => topics);
  const topics = found.sort((a, b) => compareNames(a.topic, b.topic)).slice(0, limit);
  const hasMore = found.length > limit || pages.some(({ after }) => after !== undefined);
  return hasMore && topics.length > 0 ? { topics, after: topics.at(-1)!.topic } : { topics };
}

/** The sort key of each order. The highest key comes first. */
const SORT_KEYS: Readonly<Record<TopicSort, (topic: RankedTopic) => number>> = {
  stuck: ({ stuckMs }) => stuckMs ?? 0,
  oldest: ({ oldestReadyMs }) => oldestReadyMs ?? 0,
  ready: ({ counts }) => counts.ready,
  delayed: ({ counts }) => counts.delayed,
  leased: ({ counts }) => counts.leased,
  dead: ({ counts }) => counts.dead,
  bytes: ({ waitingBytes }) => waitingBytes,
  paused: ({ counts }) => counts.ready,
};

export const sortTopics = (topics: readonly RankedTopic[], sort: TopicSort): readonly RankedTopic[] =>
  topics.toSorted((a, b) => SORT_KEYS[sort](b) - SORT_KEYS[sort](a));

export function mergeTopTopics(answers: readonly TopTopics[], { sort = 'ready', limit }: TopTopicsRequest): TopTopics {
  const topics = sortTopics(
    answers.flatMap(({ topics }) => topics),
    sort,
  );
  return { ...mergeSums(answers), topics: topics.slice(0, limit ?? DEFAULT_LIMITS.ranking) };
}

/** Adds up the totals of `TopTopics` answers that cover different topics. */
export function mergeSums(answers: readonly Omit<TopTopics, 'topics'>[]): Omit<TopTopics, 'topics'> {
  const prefixes = new Map<string, TopicPrefix>();
  for (const child of answers.flatMap((answer) => answer.prefixes)) {
    const known = prefixes.get(child.prefix);
    const both = known === undefined ? [child] : [known, child];
    prefixes.set(child.prefix, {
      prefix: child.prefix,
      ...sums(both, ['topics']),
      counts: sumOf(both.map(({ counts }) => counts)),
      ...anyOf(both, ['isLowerBound']),
    });
  }
  // A sampled or truncated answer may omit a prefix in which its server has topics. The sums of such a prefix are only
  // a lower bound.
  const partial = answers.filter((answer) => answer.isSampled || answer.prefixes.length >= PREFIXES);
  for (const [prefix, child] of prefixes)
    if (partial.some((answer) => answer.prefixes.every((one) => one.prefix !== prefix)))
      prefixes.set(prefix, { ...child, isLowerBound: true });
  return {
    ...sums(answers, ['count', 'sampledTopics']),
    counts: sumOf(answers.map(({ counts }) => counts)),
    ...anyOf(answers, ['isSampled', 'isLowerBound']),
    prefixes: [...prefixes.values()]
      .sort((a, b) => b.topics - a.topics || (a.prefix < b.prefix ? -1 : 1))
      .slice(0, PREFIXES),
  };
}

/** Merges the workers by name, even if one answer has several entries for a worker. */
export function mergeWorkers(answers: readonly WorkerList[]): WorkerList {
  const workers = new Map<string | null, WorkerInfo>();
  for (const worker of answers.flatMap((answer) => answer.workers)) {
    const known = workers.get(worker.name);
    const both = known === undefined ? [worker] : [known, worker];
    workers.set(worker.name, {
      name: worker.name,
      ...sums(both, ['leases', 'topics', 'waiting', 'completed', 'failed']),
      recentTopics: [...new Set(both.flatMap(({ recentTopics }) => recentTopics))].slice(0, TOPICS_OF_WORKER),
    });
  }
  return {
    workers: [...workers.values()]
      .sort((a, b) => b.leases - a.leases || b.waiting - a.waiting)
      .slice(0, LISTED_WORKERS),
    leases: answers
      .flatMap(({ leases }) => leases)
      .sort((a, b) => a.leasedAt - b.leasedAt)
      .slice(0, LEASES),
  };
}

export const mergeSearches = (answers: readonly SearchResult[]): SearchResult => ({
  tasks: answers.flatMap(({ tasks }) => tasks).slice(0, SEARCH_RESULTS),
  topics: answers
    .flatMap(({ topics }) => topics)
    .sort((a, b) => (a.topic < b.topic ? -1 : 1))
    .slice(0, SEARCH_RESULTS),
  ...sums(answers, ['matchingTopics', 'activeTopics', 'sampledTopics', 'searchedTopics']),
  ...anyOf(answers, ['isSampled', 'isLowerBound']),
});

export function mergeFoundTasks(answers: readonly FoundTasks[], request: FindTasksRequest): FoundTasks {
  const limit = request.limit ?? DEFAULT_LIMITS.search;
  const tasks = answers.flatMap((answer) => answer.tasks).sort((a, b) => changedAt(b) - changedAt(a));
  return {
    tasks: tasks.slice(0, limit),
    ...sums(answers, ['matchingTopics', 'searchedTopics', 'searchedTasks']),
    ...anyOf(answers, ['isSampled']),
    isComplete: tasks.length <= limit && answers.every(({ isComplete }) => isComplete),
  };
}

/** Splits a page cursor of `scanTasks`, `POSITION~TOPIC`. An empty `POSITION` means: go on after `TOPIC`. */
export function splitScanCursor(cursor: string): { readonly position: string | undefined; readonly topic: string } {
  const at = cursor.indexOf('~');
  return { position: cursor.slice(0, at) || undefined, topic: cursor.slice(at + 1) };
}

/**
 * Merges the servers' pages of `scanTasks`. The next page begins at the lowest topic name at which any server has
 * stopped. Tasks of later topics are dropped, because the next page finds them again.
 */
export function mergeScans(answers: readonly ScannedTasks[]): ScannedTasks {
  const topicOf = (cursor: string): string => splitScanCursor(cursor).topic;
  const [after] = answers.flatMap(({ after }) => after ?? []).sort((a, b) => compareNames(topicOf(a), topicOf(b)));
  const damagedTopic = answers.find((answer) => answer.after === after)?.damagedTopic;
  return {
    tasks: answers
      .flatMap(({ tasks }) => tasks)
      .filter(({ topic }) => after === undefined || compareNames(topic, topicOf(after)) <= 0)
      .sort((a, b) => compareNames(a.topic, b.topic)),
    ...sums(answers, ['searchedTasks']),
    ...(damagedTopic !== undefined && { damagedTopic }),
    ...(after !== undefined && { after }),
  };
}

export const changedAt = ({ settledAt, attempts, enqueuedAt }: TaskInfo): number =>
  settledAt ?? attempts.at(-1)?.endedAt ?? attempts.at(-1)?.leasedAt ?? enqueuedAt;

const sums = <K extends string>(all: readonly Readonly<Record<NoInfer<K>, number>>[], names: readonly K[]) =>
  Object.fromEntries(names.map((name) => [name, all.reduce((sum, one) => sum + one[name], 0)])) as Record<K, number>;

const anyOf = <K extends string>(all: readonly Readonly<Record<NoInfer<K>, boolean>>[], names: readonly K[]) =>
  Object.fromEntries(names.map((name) => [name, all.some((one) => one[name])])) as Record<K, boolean>;
