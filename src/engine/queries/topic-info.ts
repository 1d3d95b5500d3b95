/** Describes topics and prefixes: their counts, settings and cursors. */

import type { BusyTopic, PriorityCursors, TopicCursors, TopicInfo, TopicPage, TopicSummary } from '../../api/queue.ts';
import type { TierFilter } from '../../api/recent-workers.ts';
import { invalidCursor } from '../../api/validate.ts';
import { DEAD_TIER, DEFAULT_LIMITS, PAGE_TASKS } from '../../core/bounds.ts';
import { invalid, QueueError } from '../../core/errors.ts';
import { checkTopic, checkTopics, isPrefix } from '../../core/names.ts';
import { optionalInteger } from '../../core/numbers.ts';
import { DELAYED_TIER, type PrefixCountRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { activeNames } from '../parking/active-names.ts';
import { withTopics } from '../parking/with-topics.ts';
import { first } from '../scheduling/lease-index.ts';
import { prefixesOf, sumOfShards } from '../state/prefixes.ts';
import { taskIdOf } from '../state/task-id.ts';
import type { Log, Topic } from '../state/topic.ts';
import { frontOf, readySinceOf, waitingSince } from './longest-wait.ts';

/** The number of topics that `busiest` returns. */
const BUSIEST = 20;
/**
 * While a tenant is active, `topics` loads at most this many topics at once. Otherwise the tenant's calls would wait
 * behind many reads (Q10).
 */
const LISTED_PER_STEP = 20;
/** The maximum number of open task ids that `cursors` lists for each priority. */
const OPEN_SHOWN = 100;
/**
 * To find the lowest open ids, `cursors` sorts only this many ids from the start of `log.open`. That is enough, because
 * tasks join `log.open` at their first lease, and first leases go in id order.
 */
const OPEN_SORTED = 10_000;

/** Describes a topic or a prefix. @throws QueueError `topic-not-found` if the topic never had a task or a setting */
export const topic = async (engine: Engine, name: string): Promise<TopicInfo> =>
  isPrefix(checkTopics(name))
    ? prefix(engine, name)
    : engine.execute(() => infoOf(engine, existingTopic(engine, name)));

export function infoOf({ state }: Engine, topic: Topic): TopicInfo {
  const { name, settings } = topic;
  const sources = state.prefixes.sourcesOf(name);
  for (const setting of Object.keys(topic.own)) sources[setting] = name;
  return { topic: name, counts: topic.counts(), settings, sources };
}

/** Sums up the topics below a prefix. A prefix without topics has counts of zero. */
export async function prefix(engine: Engine, name: string): Promise<TopicInfo> {
  const { prefixes } = engine.state;
  const latest = await readSums(engine, name);
  return engine.execute(() => {
    const generation = prefixesOf(name).reduce((sum, one) => sum + prefixes.generationOf(one), 0);
    const rows = latest();
    const { topics: _, ...counts } = sumOfShards(rows);
    const done = rows.reduce((sum, row) => sum + (row.generation === generation ? row.done : 0), 0);
    const sources = prefixes.sourcesOf(name.slice(0, -1));
    return { topic: name, counts, done, settings: prefixes.settingsOf(name), sources };
  });
}

/**
 * Reads the rows with the task counts of a prefix, one for each of this server's shards.
 * @returns a function that returns the current rows. Call it before the next `await`, so that all counts are from the
 * same moment
 */
export async function readSums({ state, store, owns }: Engine, name: string): Promise<() => readonly PrefixCountRow[]> {
  const { prefixes, residents } = state;
  const keys = prefixes.in(name).filter((key) => owns('prefixCount', key));
  const resident = keys.map((key) => prefixes.find(key));
  const absent = keys.filter((_, index) => resident[index] === undefined);
  // The cache pin keeps a prefix in memory if another call changes it during the read. If the pin breaks, the answer
  // may have outdated counts.
  const stored = absent.length === 0 ? [] : await store.read('prefixCount', absent).finally(residents.cache.pin().end);
  // If a prefix was evicted during the read, its old object in `resident` still has the latest sums.
  const rowOf = (key: (typeof keys)[number], index: number) =>
    (prefixes.find(key) ?? resident[index])?.toRow() ?? stored[absent.indexOf(key)] ?? [];
  return () => keys.flatMap(rowOf);
}

export function existingTopic({ state }: Engine, name: string): Topic {
  const topic = state.topic(checkTopic(name));
  if (!topic.isKnown) throw new QueueError('topic-not-found');
  return topic;
}

export async function topics(
  engine: Engine,
  request: { readonly after?: string; readonly limit?: number; readonly prefix?: string },
): Promise<TopicPage> {
  const limit = optionalInteger(request.limit, '/limit', 1, PAGE_TASKS) ?? DEFAULT_LIMITS.page;
  const { after = '', prefix = '' } = request;
  if (typeof after !== 'string') throw invalidCursor(after);
  if (typeof prefix !== 'string') throw invalid('/prefix', prefix, 'a string', '"crawl/"');
  const found: TopicSummary[] = [];
  for await (const names of activeNames(engine, { begin: prefix, after })) {
    for (let from = 0; from < names.length && found.length <= limit;) {
      const isPaced = engine.env.isTenantActive?.() ?? false;
      if (isPaced) await engine.topicScan.pause(prefix);
      const wanted = limit + 1 - found.length;
      const some = names.slice(from, from + (isPaced ? Math.min(wanted, LISTED_PER_STEP) : wanted));
      found.push(
        ...(await withTopics(engine, some, (topics) => topics.filter(({ isIdle }) => !isIdle).map(summaryOf))),
      );
      from += some.length;
    }
    if (found.length > limit) break;
  }
  const page = found.slice(0, limit);
  return found.length > limit ? { topics: page, after: page.at(-1)!.topic } : { topics: page };
}

export const summaryOf = (topic: Topic): TopicSummary => ({
  topic: topic.name,
  counts: topic.counts(),
  paused: topic.settings.paused,
});

export async function busiest(engine: Engine): Promise<readonly BusyTopic[]> {
  const found = await engine.topicScan.first(BUSIEST, (topic) => topic.unsettled);
  return found.map((topic) => busyOf(engine, topic));
}

/** Returns a filter that accepts the tiers in which the topic has ready tasks, or all tiers if it has none. */
export const tiersWithWork =
  (topic: Topic): TierFilter =>
  (tier) =>
    !topic.hasReady(null) || topic.hasReady(new Set([tier]));

/**
 * Whether a worker waits for the topic, or has asked for it recently. A worker counts only if it asks for a tier that
 * `isUseful` accepts: by default, a tier with ready tasks.
 */
export function areWorkersThere({ scheduler, env }: Engine, topic: Topic, isUseful = tiersWithWork(topic)): boolean {
  if (scheduler.workers.hasAsked(topic.name, isUseful, env.now())) return true;
  for (const { request } of scheduler.waiters.of(topic.name))
    if (request.tiers === null || [...request.tiers].some(isUseful)) return true;
  return false;
}

function busyOf({ scheduler, env }: Engine, topic: Topic): BusyTopic {
  const waiting = [...scheduler.waiters.of(topic.name)].map(({ request }) => request.worker);
  const workers = new Set([
    ...scheduler.workers.recent(topic.name, env.now()),
    ...waiting.filter((one) => one !== null),
  ]);
  const subscribers = workers.size + waiting.filter((one) => one === null).length;
  return { ...summaryOf(topic), waitingBytes: topic.waitingBytes, subscribers, idle: waiting.length };
}

/** @throws QueueError `topic-not-found`; CacheMiss */
export function cursors(engine: Engine, name: string): Omit<TopicCursors, 'scanner'> {
  const { logs } = existingTopic(engine, name);
  const shown = logs
    .filter(({ tier, isKnown }) => tier !== DELAYED_TIER && isKnown)
    .sort((a, b) => rankOf(b) - rankOf(a));
  return { topic: name, priorities: shown.map((log) => cursorsOf(engine, log)) };
}

const rankOf = ({ tier }: Log): number => (tier === DEAD_TIER ? -1 : tier);

function cursorsOf(engine: Engine, log: Log): PriorityCursors {
  const { nextId, scanCursor, completionCursor, trimmed, ready, delayed, leased } = log;
  const openCount = log.open?.size ?? 0;
  // Reads no tasks of a quarantined topic, because their rows may be unreadable.
  const mayRead = log.topic.damage === null;
  const front = mayRead ? frontOf(log) : null;
  const since = front && waitingSince(front, (key) => readySinceOf(engine.state.get('task', key)));
  const now = engine.env.now();
  const hasOpen = mayRead && completionCursor < scanCursor && log.open !== null;
  const oldestOpen = hasOpen ? taskAt(engine, log, completionCursor) : null;
  return {
    priority: log.tier === DEAD_TIER ? 'dead' : log.tier,
    nextId,
    scanCursor,
    completionCursor,
    trimmed,
    lag: scanCursor - completionCursor,
    ready,
    readyAhead: ready + delayed + leased - openCount,
    inFlight: leased,
    oldestReadyMs: since === null ? null : Math.max(0, now - since),
    segments: engine.scheduler.retention.segmentsOf(log),
    oldestUnsettled:
      oldestOpen === null
        ? null
        : { entry: completionCursor, task: taskIdOf(oldestOpen), leaseUntil: oldestOpen.leaseUntil },
    openCount,
    open: [...first(log.open ?? [], OPEN_SORTED)].sort((a, b) => a - b).slice(0, OPEN_SHOWN),
  };
}

const taskAt = ({ state }: Engine, log: Log, id: number) =>
  id < log.nextId ? state.get('task', { topic: log.topic.name, tier: log.tier, id }) : null;
