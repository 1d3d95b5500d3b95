/**
 * An overview lists the top topics for each sort order, and the totals of their prefix. It reads the topics' counts and
 * the totals at the same moment, so that they agree.
 */
import {
  type Overview,
  type OverviewRequest,
  TOPIC_SORTS,
  type TopicPrefix,
  type TopicSort,
  type TopTopics,
} from '../../api/queue.ts';
import { hasSums } from '../../core/names.ts';
import type { Engine } from '../engine.ts';
import { rangesOf } from '../parking/active-names.ts';
import { sumOfShards } from '../state/prefixes.ts';
import { mergeTopTopics } from './merge-answers.ts';
import { type Ranking, rankingBelow } from './rank-by-prefix.ts';
import { checkLimit, describeFirst } from './top-topics.ts';
import { readSums } from './topic-info.ts';

export async function overview(
  engine: Engine,
  { prefix = '', limit }: OverviewRequest,
  only: readonly string[] | null,
): Promise<Overview> {
  const shown = checkLimit(limit);
  const ranking = await rankingBelow(engine, prefix, only);
  const currentSums = await readCurrentSums(engine, ranking.sums, rangesOf(prefix, only));
  // Add no `await` between `currentSums` and `describeFirst`: the sums and the topics' counts must be from one moment.
  const sums = currentSums();
  const lists = await Promise.all(TOPIC_SORTS.map((sort) => describeFirst(engine, ranking, sort, shown, only)));
  return joinOrders((sort) => ({ ...sums, topics: lists[TOPIC_SORTS.indexOf(sort)]! }));
}

/**
 * Refreshes the sums of a cached ranking, which can be seconds old. Falls back to `cached` if the store keeps no sums
 * for one of `ranges` (see `hasSums`).
 * @param ranges the name prefixes that the ranking covers, such as `crawl/`
 * @returns a getter for the current sums
 */
async function readCurrentSums(engine: Engine, cached: Ranking['sums'], ranges: readonly string[]) {
  const { state, shards, owns } = engine;
  const rowsInMemory = (begin: string) =>
    state.prefixes
      .in(`${begin}*`)
      .filter((key) => owns('prefixCount', key))
      .flatMap((key) => state.prefixes.find(key)?.toRow() ?? []);
  const child = (one: TopicPrefix): TopicPrefix => {
    const isCovered = ranges.some((begin) => one.prefix.startsWith(begin));
    if (!shards.areAllLoaded || !isCovered || !hasSums(one.prefix)) return one;
    const { topics, ...counts } = sumOfShards(rowsInMemory(one.prefix));
    return { ...one, topics, counts, isLowerBound: false };
  };
  if (!ranges.every(hasSums)) return () => cached;
  const readers = await Promise.all(ranges.map((begin) => readSums(engine, `${begin}*`)));
  return (): Ranking['sums'] => {
    const { topics: count, ...counts } = sumOfShards(readers.flatMap((rows) => rows()));
    return { ...cached, count, counts, prefixes: cached.prefixes.map(child) };
  };
}

export const mergeOverviews = (answers: readonly Overview[], request: OverviewRequest): Overview =>
  joinOrders((sort) =>
    mergeTopTopics(
      answers.map((answer) => ({ ...answer, topics: answer.topics[sort] })),
      { ...request, sort },
    ),
  );

function joinOrders(rankingOf: (sort: TopicSort) => TopTopics): Overview {
  const topics = Object.fromEntries(TOPIC_SORTS.map((sort) => [sort, rankingOf(sort).topics]));
  return { ...rankingOf('ready'), topics: topics as Overview['topics'] };
}
