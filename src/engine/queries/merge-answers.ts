/** In a cluster, each server answers a query for its own topics. These functions merge the answers into one. */
import type {
  RankedTopic,
  TopicCounts,
  TopicPage,
  TopicPrefix,
  TopicSort,
  TopTopics,
  TopTopicsRequest,
  WorkerInfo,
  WorkerList,
} from '../../api/queue.ts';

const PREFIXES = 100;
const WORKERS = 1_000;
const LEASES = 100;

export const sumOf = (all: readonly TopicCounts[]): TopicCounts => {
  const sum = (state: keyof TopicCounts): number => all.reduce((sum, counts) => sum + counts[state], 0);
  return { ready: sum('ready'), delayed: sum('delayed'), leased: sum('leased'), dead: sum('dead') };
};

export function mergeTopicPages(pages: readonly TopicPage[], { limit = 100 }: { readonly limit?: number }): TopicPage {
  const found = pages.flatMap(({ topics }) => topics);
  const topics = found.sort((a, b) => (a.topic < b.topic ? -1 : 1)).slice(0, limit);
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

export function mergeTopTopics(
  answers: readonly TopTopics[],
  { sort = 'ready', limit = 20 }: TopTopicsRequest,
): TopTopics {
  const keyOf = SORT_KEYS[sort];
  const prefixes = new Map<string, TopicPrefix>();
  for (const { prefix, topics, counts } of answers.flatMap((answer) => answer.prefixes)) {
    const known = prefixes.get(prefix);
    const sums = known === undefined ? counts : sumOf([known.counts, counts]);
    prefixes.set(prefix, { prefix, topics: topics + (known?.topics ?? 0), counts: sums });
  }
  return {
    count: answers.reduce((sum, { count }) => sum + count, 0),
    counts: sumOf(answers.map(({ counts }) => counts)),
    topics: answers
      .flatMap(({ topics }) => topics)
      .sort((a, b) => keyOf(b) - keyOf(a))
      .slice(0, limit),
    prefixes: [...prefixes.values()]
      .sort((a, b) => b.topics - a.topics || (a.prefix < b.prefix ? -1 : 1))
      .slice(0, PREFIXES),
  };
}

export function mergeWorkers(answers: readonly WorkerList[]): WorkerList {
  const workers = new Map<string | null, WorkerInfo>();
  for (const { name, leases, topics, waiting } of answers.flatMap((answer) => answer.workers)) {
    const known = workers.get(name) ?? { leases: 0, topics: 0, waiting: 0 };
    workers.set(name, {
      name,
      leases: leases + known.leases,
      topics: topics + known.topics,
      waiting: waiting + known.waiting,
    });
  }
  return {
    workers: [...workers.values()].sort((a, b) => b.leases - a.leases).slice(0, WORKERS),
    leases: answers
      .flatMap(({ leases }) => leases)
      .sort((a, b) => a.leasedAt - b.leasedAt)
      .slice(0, LEASES),
  };
}
