/** Lists the topics with the most tasks or the longest wait, and says what blocks each. */

import {
  type RankedTopic,
  TOPIC_SORTS,
  type TopicSort,
  type TopTopics,
  type TopTopicsRequest,
} from '../../api/queue.ts';
import { DEFAULT_LIMITS } from '../../core/bounds.ts';
import { invalid } from '../../core/errors.ts';
import { optionalInteger } from '../../core/numbers.ts';
import type { Engine } from '../engine.ts';
import type { Topic } from '../state/topic.ts';
import { longestWaits } from './longest-wait.ts';
import { sortTopics } from './merge-answers.ts';
import { RANKED, type Ranking, rankingBelow, stuckSince } from './rank-by-prefix.ts';
import { areWorkersThere, summaryOf } from './topic-info.ts';
import { blockersOf } from './why.ts';

export async function topTopics(
  engine: Engine,
  { prefix = '', sort = 'ready', limit }: TopTopicsRequest,
  only: readonly string[] | null,
): Promise<TopTopics> {
  if (!TOPIC_SORTS.includes(sort)) throw invalid('/sort', sort, `one of ${TOPIC_SORTS.join(', ')}`, 'oldest');
  const shown = checkLimit(limit);
  const ranking = await rankingBelow(engine, prefix, only);
  return { ...ranking.sums, topics: await describeFirst(engine, ranking, sort, shown, only) };
}

export const checkLimit = (limit: number | undefined): number =>
  optionalInteger(limit, '/limit', 1, RANKED) ?? DEFAULT_LIMITS.ranking;

/** Describes a ranking's first topics in one sort order, with their counts at the time of the call. */
export async function describeFirst(
  engine: Engine,
  { first }: Ranking,
  sort: TopicSort,
  limit: number,
  only: readonly string[] | null,
): Promise<readonly RankedTopic[]> {
  // For `oldest`, the ranking used estimated waits. So `limit` applies only after the exact waits are read.
  const topics = sort === 'oldest' ? first[sort] : first[sort].slice(0, limit);
  const described = topics.map((topic) => describe(engine, topic));
  const waits = await longestWaits(engine, topics);
  const all: RankedTopic[] = [];
  // Calls `areWorkersThere` in time slices, because it is slow if lease calls name many prefixes (Q10).
  await engine.topicScan.examine(only?.[0] ?? '', [...described.entries()], ([index, one]) => {
    const oldestReadyMs = one.stuckMs === null ? null : waits[index]!;
    all.push({ ...one, oldestReadyMs, hasWorkers: areWorkersThere(engine, topics[index]!) });
  });
  return sortTopics(all, sort).slice(0, limit);
}

function describe(engine: Engine, topic: Topic): Omit<RankedTopic, 'oldestReadyMs' | 'hasWorkers'> {
  const { env } = engine;
  const isReady = topic.hasReady(null);
  const [first] = isReady ? blockersOf(engine, topic) : [];
  return {
    ...summaryOf(topic),
    waitingBytes: topic.waitingBytes,
    stuckMs: isReady ? Math.max(0, env.now() - stuckSince(topic)) : null,
    blocker: first === undefined ? null : { code: first.code, detail: first.detail, until: first.until },
  };
}
