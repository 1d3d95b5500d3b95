/** Lists the topics with the most tasks or the longest wait, and says what blocks each. */

import { type RankedTopic, TOPIC_SORTS, type TopTopics, type TopTopicsRequest } from '../../api/queue.ts';
import { invalid } from '../../core/errors.ts';
import { optionalInteger } from '../../core/numbers.ts';
import type { Engine } from '../engine.ts';
import type { Topic } from '../state/topic.ts';
import { RANKED, rankingBelow, stuckSince } from './rank-by-prefix.ts';
import { areWorkersThere, summaryOf } from './topic-info.ts';
import { readySince } from './topic-scan.ts';
import { blockersOf } from './why.ts';

export async function topTopics(
  engine: Engine,
  { prefix = '', sort = 'ready', limit }: TopTopicsRequest,
  only: readonly string[] | null,
): Promise<TopTopics> {
  if (!TOPIC_SORTS.includes(sort)) throw invalid('/sort', sort, `one of ${TOPIC_SORTS.join(', ')}`, 'oldest');
  const shown = optionalInteger(limit, '/limit', 1, RANKED) ?? 20;
  const { sums, first } = await rankingBelow(engine, prefix, only);
  return { ...sums, topics: first[sort].slice(0, shown).map((topic) => describe(engine, topic)) };
}

function describe(engine: Engine, topic: Topic): RankedTopic {
  const { env } = engine;
  const isReady = topic.hasReady(null);
  const [first] = isReady ? blockersOf(engine, topic) : [];
  return {
    ...summaryOf(topic),
    waitingBytes: topic.waitingBytes,
    oldestReadyMs: isReady ? Math.max(0, env.now() - readySince(topic)) : null,
    stuckMs: isReady ? Math.max(0, env.now() - stuckSince(topic)) : null,
    hasWorkers: areWorkersThere(engine, topic),
    blocker: first === undefined ? null : { code: first.code, detail: first.detail, until: first.until },
  };
}
