/** An overview has the rankings of all orders in one answer, so that the numbers on a page agree with each other. */
import { type Overview, type OverviewRequest, TOPIC_SORTS, type TopicSort, type TopTopics } from '../../api/queue.ts';
import type { Engine } from '../engine.ts';
import { mergeTopTopics } from './merge-answers.ts';
import { topTopics } from './top-topics.ts';

export async function overview(
  engine: Engine,
  request: OverviewRequest,
  only: readonly string[] | null,
): Promise<Overview> {
  // Calls that begin together share one ranking, and read its topics in the same turn of the event loop.
  const rankings = await Promise.all(TOPIC_SORTS.map((sort) => topTopics(engine, { ...request, sort }, only)));
  const all = joinOrders((sort) => rankings[TOPIC_SORTS.indexOf(sort)]!);
  // Prefers the live sums, because those of a cached ranking are older than the counts of its topics.
  const { topics: _, ...counts } = engine.state.prefixes.sums;
  return only === null && !request.prefix ? { ...all, counts } : all;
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
