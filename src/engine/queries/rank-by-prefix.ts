/**
 * A ranking lists the top-k topics below a prefix in each order: most tasks, longest wait, and so on. One scan fills
 * all orders.
 */

import { TOPIC_SORTS, type TopicPrefix, type TopicSort, type TopTopics } from '../../api/queue.ts';
import { DEAD_TIER } from '../../core/bounds.ts';
import type { Engine } from '../engine.ts';
import { rangesOf } from '../parking/active-names.ts';
import type { Topic } from '../state/topic.ts';
import { TopK } from '../util/top-k.ts';
import { mergeSums } from './merge-answers.ts';
import { childOf, sampleRange, storedSums } from './sample-topics.ts';
import { tiersWithWork } from './topic-info.ts';

/** A ranking keeps this many topics for each order. */
export const RANKED = 100;
const CHILD_PREFIXES = 100;

type Totals = Omit<TopTopics, 'topics'>;

export interface Ranking {
  /** When the scan began. The ranking may lack changes made after this time. */
  readonly at: number;
  readonly sums: Totals;
  readonly first: Readonly<Record<TopicSort, readonly Topic[]>>;
  /**
   * The topics that probably have the newest dead letters. It is an estimate, because checkpoints do not store when the
   * last dead letter arrived.
   */
  readonly lastFailed: readonly Topic[];
}

/** Returns the cached ranking of a prefix. @param only the prefixes of the caller's API key. Null: all topics */
export const rankingBelow = (engine: Engine, prefix: string, only: readonly string[] | null): Promise<Ranking> =>
  engine.queryCache.share(`topics of ${prefix}`, () => rankAll(engine, prefix, only), only);

async function rankAll(engine: Engine, prefix: string, only: readonly string[] | null): Promise<Ranking> {
  const { topicScan, env, scheduler, limitClock } = engine;
  // Without this pause, a series of short scans would block the event loop.
  await topicScan.pause(only?.[0] ?? prefix);
  const at = env.now();
  const first = TOPIC_SORTS.map((order) => ({ order, rankOf: RANKS[order], best: new TopK<Topic>(RANKED) }));
  const [byFirstFailure, byLastLease] = [new TopK<Topic>(RANKED), new TopK<Topic>(RANKED)];
  let since = Number.POSITIVE_INFINITY;
  /** A topic is stuck if a limit holds it back or no worker asks for it. A mere backlog does not count. */
  const isStuck = (topic: Topic): boolean =>
    topic.allowance(limitClock).allowed === 0 ||
    !scheduler.workers.hasAsked(topic.name, tiersWithWork(topic), env.now());
  const visit = (topic: Topic, stats: TopicStats): void => {
    if (stats.readySince < since) since = stats.readySince;
    for (const { order, rankOf, best } of first) {
      const rank = rankOf(stats, topic);
      if (rank > 0 && best.accepts(rank) && (order !== 'stuck' || isStuck(topic))) best.add(topic, rank);
    }
    if (stats.dead === 0) return;
    byFirstFailure.add(topic, topic.log(DEAD_TIER).listedAt ?? 0);
    byLastLease.add(topic, stats.leasedAt);
  };
  const ranges: Totals[] = [];
  for (const begin of rangesOf(prefix, only)) ranges.push(await sumUpRange(engine, prefix, begin, visit));
  if (prefix === '' && only === null) topicScan.noteReadySince(since);
  const ranked = first.map(({ order, best }) => [order, best.take()]);
  return {
    at,
    sums: mergeSums(ranges),
    first: Object.fromEntries(ranked) as Ranking['first'],
    lastFailed: [...new Set([...byFirstFailure.take(), ...byLastLease.take()])],
  };
}

/**
 * Visits a sample of the topics whose names start with `begin` (see `sample-topics.ts`). Returns the totals of all
 * topics under `begin`, and the totals of each of the largest child prefixes.
 * @param begin usually equals `prefix`. If the caller's API key covers only a part of `prefix`, `begin` is that part
 */
async function sumUpRange(
  engine: Engine,
  prefix: string,
  begin: string,
  visit: (topic: Topic, stats: TopicStats) => void,
): Promise<Totals> {
  const children = new TopK<TopicPrefix>(CHILD_PREFIXES);
  const sum = emptyPrefix(begin);
  // Sums up one child prefix at a time. Its topics are adjacent, because the scan goes by name.
  let child = emptyPrefix('');
  const stats = emptyStats();
  const isWhole = await sampleRange(engine, begin, (topic) => {
    readStats(topic, stats);
    visit(topic, stats);
    addTo(sum, stats);
    if (child.prefix === '' || !topic.name.startsWith(child.prefix)) {
      if (child.topics > 0) children.add(child, child.topics);
      child = emptyPrefix(childOf(topic.name, prefix));
    }
    if (child.prefix !== '') addTo(child, stats);
  });
  if (child.topics > 0) children.add(child, child.topics);
  const exact = async (sampled: TopicPrefix): Promise<TopicPrefix> => {
    if (isWhole) return sampled;
    // Sums up the narrower of `sampled.prefix` and `begin`. For example, an API key for `crawl/a/` must not see the
    // sums of all of `crawl/`.
    const stored = await storedSums(engine, sampled.prefix.startsWith(begin) ? sampled.prefix : begin);
    if (stored === null) return { ...sampled, isLowerBound: true };
    const { topics, ...counts } = stored;
    return { ...sampled, topics, counts };
  };
  const [{ topics: count, counts, isLowerBound }, prefixes] = await Promise.all([
    exact(sum),
    Promise.all(children.take().map(exact)),
  ]);
  return { count, counts, isLowerBound, prefixes, sampledTopics: sum.topics, isSampled: !isWhole };
}

/** The numbers that rank a topic. A scan reuses one object, because there may be a million topics. */
interface TopicStats {
  ready: number;
  delayed: number;
  leased: number;
  dead: number;
  bytes: number;
  /** When the oldest ready task became ready. Infinity: no task is ready. */
  readySince: number;
  /** The time of the last lease. 0: there was none. */
  leasedAt: number;
}

const emptyStats = (): TopicStats => ({
  ready: 0,
  delayed: 0,
  leased: 0,
  dead: 0,
  bytes: 0,
  readySince: 0,
  leasedAt: 0,
});

function readStats({ logs }: Topic, stats: TopicStats): void {
  stats.ready = stats.delayed = stats.leased = stats.dead = stats.bytes = stats.leasedAt = 0;
  stats.readySince = Number.POSITIVE_INFINITY;
  for (const log of logs) {
    if (log.tier === DEAD_TIER) {
      stats.dead += log.ready - log.purgedReady;
      continue;
    }
    stats.ready += log.ready - log.purgedReady;
    stats.delayed += log.delayed - log.purgedDelayed;
    stats.leased += log.leased - log.purgedLeased;
    stats.bytes += log.bytes;
    if (log.readySince !== null && log.readySince < stats.readySince) stats.readySince = log.readySince;
    if (log.leasedAt !== null && log.leasedAt > stats.leasedAt) stats.leasedAt = log.leasedAt;
  }
}

const emptyPrefix = (prefix: string) => ({
  prefix,
  topics: 0,
  counts: { ready: 0, delayed: 0, leased: 0, dead: 0 },
  isLowerBound: false,
});

function addTo(child: ReturnType<typeof emptyPrefix>, { ready, delayed, leased, dead }: TopicStats): void {
  child.topics++;
  child.counts.ready += ready;
  child.counts.delayed += delayed;
  child.counts.leased += leased;
  child.counts.dead += dead;
}

/** The time since which the topic has had ready tasks, but no new lease. */
export function stuckSince(topic: Topic): number {
  const stats = emptyStats();
  readStats(topic, stats);
  return Math.max(stats.readySince, stats.leasedAt);
}

/** Converts a start time to a rank, so that a longer wait ranks higher. */
const byAge = (since: number): number => Number.MAX_SAFE_INTEGER - since;

/** The rank of a topic in each order. A higher rank comes first, and 0 leaves the topic out. */
const RANKS: Readonly<Record<TopicSort, (stats: TopicStats, topic: Topic) => number>> = {
  stuck: ({ ready, readySince, leasedAt }, { settings }) =>
    ready === 0 || settings.paused ? 0 : byAge(Math.max(readySince, leasedAt)),
  oldest: ({ ready, readySince }) => (ready === 0 ? 0 : byAge(readySince)),
  ready: ({ ready }) => ready,
  delayed: ({ delayed }) => delayed,
  leased: ({ leased }) => leased,
  dead: ({ dead }) => dead,
  bytes: ({ bytes }) => bytes,
  paused: ({ ready }, { settings }) => (settings.paused ? ready + 1 : 0),
};
