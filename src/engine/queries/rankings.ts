/** Finds the topics with the most tasks, the longest waits or the most failures, among all or below a prefix. */

import { TOPIC_SORTS, type TopicCounts, type TopicPrefix, type TopicSort } from '../../api/queue.ts';
import { minimalPrefixes, narrowPrefix } from '../../core/api-key.ts';
import { DEAD_TIER } from '../../core/bounds.ts';
import type { Engine } from '../engine.ts';
import type { Topic } from '../state/topic.ts';
import { TopK } from '../util/top-k.ts';

/** Topics of one order. */
export const RANKED = 100;
const FOLDERS = 100;

export interface Ranking {
  /** How many topics there are. */
  readonly count: number;
  readonly counts: TopicCounts;
  readonly first: Readonly<Record<TopicSort, readonly Topic[]>>;
  /** Those with most topics. */
  readonly prefixes: readonly TopicPrefix[];
}

/** @param only the topics that the caller may see begin with one of these; null: all */
export const rankingBelow = (engine: Engine, prefix: string, only: readonly string[] | null): Promise<Ranking> =>
  engine.scanCache.share(`topics of ${prefix}`, () => rankAll(engine, prefix, only), only);

async function rankAll(
  { topicScan: survey, env, scheduler }: Engine,
  prefix: string,
  only: readonly string[] | null,
): Promise<Ranking> {
  // Short looks would otherwise follow each other without a turn of the event loop.
  await survey.pause();
  const first = TOPIC_SORTS.map((order) => ({ order, rankOf: RANKS[order], best: new TopK<Topic>(RANKED) }));
  const prefixes = new TopK<TopicPrefix>(FOLDERS);
  const sum = emptyFolder('');
  // Topics of one folder come one after the other.
  let folder = emptyFolder('');
  let since = Number.POSITIVE_INFINITY;
  const seen = glance();
  const areWorkersThere = scheduler.workers.inOrder(env.now());
  /** Other topics only wait for their turn. */
  const isStuck = (topic: Topic): boolean => topic.allowance(env).allowed === 0 || !areWorkersThere(topic.name);
  const visit = (topic: Topic): void => {
    const { name } = topic;
    look(topic, seen);
    if (seen.readySince < since) since = seen.readySince;
    addTo(sum, seen);
    for (const { order, rankOf, best } of first) {
      const rank = rankOf(seen, topic);
      if (rank > 0 && best.accepts(rank) && (order !== 'stuck' || isStuck(topic))) best.add(topic, rank);
    }
    if (folder.prefix === '' || !name.startsWith(folder.prefix)) {
      if (folder.topics > 0) prefixes.add(folder, folder.topics);
      folder = emptyFolder(name.slice(0, name.indexOf('/', prefix.length) + 1));
    }
    if (folder.prefix !== '') addTo(folder, seen);
  };
  // A tenant's look does not pass the topics of other tenants.
  for (const begin of only === null ? [prefix] : minimalPrefixes(narrowPrefix(only, prefix)))
    await survey.each(visit, begin);
  if (folder.topics > 0) prefixes.add(folder, folder.topics);
  if (prefix === '' && only === null) survey.noteReadySince(since);
  const { topics: count, counts } = sum;
  const ranked = first.map(({ order, best }) => [order, best.take()]);
  return { count, counts, prefixes: prefixes.take(), first: Object.fromEntries(ranked) as Ranking['first'] };
}

/** The numbers that topics are ranked by. One object serves for all topics, since there may be a million of them. */
interface Glance {
  ready: number;
  delayed: number;
  leased: number;
  dead: number;
  bytes: number;
  /** Since when it has a ready task; Infinity: it has none. */
  readySince: number;
  /** When a task was handed out last; 0: never. */
  leasedAt: number;
}

const glance = (): Glance => ({ ready: 0, delayed: 0, leased: 0, dead: 0, bytes: 0, readySince: 0, leasedAt: 0 });

function look({ logs }: Topic, seen: Glance): void {
  seen.ready = seen.delayed = seen.leased = seen.dead = seen.bytes = seen.leasedAt = 0;
  seen.readySince = Number.POSITIVE_INFINITY;
  for (const log of logs) {
    if (log.tier === DEAD_TIER) {
      seen.dead += log.ready;
      continue;
    }
    seen.ready += log.ready;
    seen.delayed += log.delayed;
    seen.leased += log.leased;
    seen.bytes += log.bytes;
    if (log.readySince !== null && log.readySince < seen.readySince) seen.readySince = log.readySince;
    if (log.leasedAt !== null && log.leasedAt > seen.leasedAt) seen.leasedAt = log.leasedAt;
  }
}

const emptyFolder = (prefix: string) => ({ prefix, topics: 0, counts: { ready: 0, delayed: 0, leased: 0, dead: 0 } });

function addTo(folder: ReturnType<typeof emptyFolder>, { ready, delayed, leased, dead }: Glance): void {
  folder.topics++;
  folder.counts.ready += ready;
  folder.counts.delayed += delayed;
  folder.counts.leased += leased;
  folder.counts.dead += dead;
}

/** Since when tasks are ready, and none is handed out. */
export function stuckSince(topic: Topic): number {
  const seen = glance();
  look(topic, seen);
  return Math.max(seen.readySince, seen.leasedAt);
}

/** A longer wait ranks higher. */
const byAge = (since: number): number => Number.MAX_SAFE_INTEGER - since;

/** Higher comes first. 0: the topic is not in this order. */
const RANKS: Readonly<Record<TopicSort, (seen: Glance, topic: Topic) => number>> = {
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
