/** Each server answers for the topics that it holds. This puts their answers together. */
import type {
  RankedTopic,
  RedriveResult,
  TopicCounts,
  TopicPrefix,
  TopicSort,
  TopTopics,
  TopTopicsRequest,
  WorkerInfo,
  WorkerList,
} from '../api/queue.ts';

const FOLDERS = 100;

export const sumOf = (counts: readonly TopicCounts[]): TopicCounts => {
  const sum = (where: keyof TopicCounts): number => counts.reduce((sum, one) => sum + one[where], 0);
  return { ready: sum('ready'), delayed: sum('delayed'), leased: sum('leased'), dead: sum('dead') };
};

/** The numbers that a survey is sorted by, the highest first. */
const RANKS: Readonly<Record<TopicSort, (topic: RankedTopic) => number>> = {
  stuck: ({ stuckMs }) => stuckMs ?? 0,
  oldest: ({ oldestReadyMs }) => oldestReadyMs ?? 0,
  ready: ({ counts }) => counts.ready,
  delayed: ({ counts }) => counts.delayed,
  leased: ({ counts }) => counts.leased,
  dead: ({ counts }) => counts.dead,
  bytes: ({ waitingBytes }) => waitingBytes,
  paused: ({ counts }) => counts.ready,
};

export function joinSurveys(
  surveys: readonly TopTopics[],
  { sort = 'ready', limit = 20 }: TopTopicsRequest,
): TopTopics {
  const rankOf = RANKS[sort];
  const prefixes = new Map<string, TopicPrefix>();
  for (const { prefix, topics, counts } of surveys.flatMap((survey) => survey.prefixes)) {
    const known = prefixes.get(prefix);
    const sums = known === undefined ? counts : sumOf([known.counts, counts]);
    prefixes.set(prefix, { prefix, topics: topics + (known?.topics ?? 0), counts: sums });
  }
  return {
    count: surveys.reduce((sum, { count }) => sum + count, 0),
    counts: sumOf(surveys.map(({ counts }) => counts)),
    topics: surveys
      .flatMap(({ topics }) => topics)
      .sort((a, b) => rankOf(b) - rankOf(a))
      .slice(0, limit),
    prefixes: [...prefixes.values()]
      .sort((a, b) => b.topics - a.topics || (a.prefix < b.prefix ? -1 : 1))
      .slice(0, FOLDERS),
  };
}

export const joinRedrives = (results: readonly RedriveResult[]): RedriveResult => ({
  redriven: results.reduce((sum, { redriven }) => sum + redriven, 0),
  refused: results.flatMap(({ refused }) => refused),
});

const WORKERS = 1_000;
const LEASES = 100;

export function joinWorkers(surveys: readonly WorkerList[]): WorkerList {
  const workers = new Map<string | null, WorkerInfo>();
  for (const { name, leases, topics, waiting } of surveys.flatMap((survey) => survey.workers)) {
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
    leases: surveys
      .flatMap(({ leases }) => leases)
      .sort((a, b) => a.leasedAt - b.leasedAt)
      .slice(0, LEASES),
  };
}
