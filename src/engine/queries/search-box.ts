/**
 * Answers the search box, which takes a task id, a message id, or a part of a topic's name. The store has no index of
 * ids across topics. So a search looks for an id in a bounded number of topics, the largest first, and reports how many
 * it has covered. See docs/adr/0018-history-and-search.md.
 */
import type { SearchResult, TaskInfo, TaskState } from '../../api/queue.ts';
import { ANSWER_BYTES, MESSAGE_ID_BYTES, SEARCH_RESULTS } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { messageIdKey, uidKey } from '../../core/message-keys.ts';
import type { Engine } from '../engine.ts';
import { ignoreDamage } from '../parking/with-topics.ts';
import { withReserved } from '../state/read-budget.ts';
import { type AnyTask, parseTaskId } from '../state/task-id.ts';
import type { Topic } from '../state/topic.ts';
import { find, isPastRetention, resolvePointer } from '../state/transitions.ts';
import { TopK } from '../util/top-k.ts';
import { previewOf } from './list-tasks.ts';
import { sampleTopics } from './sample-topics.ts';
import { summaryOf } from './topic-info.ts';

export type KeyPrefixes = readonly string[] | null;

/**
 * The maximum number of topics that `largestTopics` returns.
 * - `anyState`: if the caller names no task state
 * - `oneState`: if the caller names a state, such as `dead`
 */
const MAX_LARGEST = { anyState: 5_000, oneState: 200 };
/** With at most this many active topics, a scan is short, so it bypasses the query cache. */
const MAX_UNCACHED_TOPICS = 1_000;
/**
 * When a search ranks topics by size, each dead letter counts as this many extra tasks. A search for an id reads only
 * the top topics, and people often look for a failed task.
 */
const DEAD_WEIGHT = 1_000;

const cachedScan = <T>(
  { state, queryCache }: Engine,
  query: readonly unknown[],
  only: KeyPrefixes,
  scan: () => Promise<T>,
) => (state.prefixes.sums.topics <= MAX_UNCACHED_TOPICS ? scan() : queryCache.share(JSON.stringify(query), scan, only));

/**
 * Returns the number of a topic's tasks in `state`, for ranking. Topics keep no count for settled states such as
 * `done`, so for those it returns an upper bound.
 * @param state undefined: all states, with extra weight for dead letters
 */
function weightOf(topic: Topic, state: TaskState | undefined): number {
  const counts = topic.counts();
  if (state !== undefined && state in counts) return counts[state as keyof typeof counts];
  const rows = topic.logs.reduce((sum, { nextId, trimmed }) => sum + nextId - trimmed, 0);
  return state === undefined
    ? rows + counts.delayed + counts.dead * DEAD_WEIGHT
    : rows - counts.ready - counts.leased - counts.dead;
}

/**
 * Samples the topics below a prefix, and returns those with the most tasks in a state. `count` is the number of sampled
 * topics that have such tasks.
 */
export const largestTopics = (engine: Engine, prefix: string, only: KeyPrefixes, state: TaskState | undefined) =>
  cachedScan(engine, ['largest', prefix, state], only, async () => {
    const best = new TopK<Topic>(state === undefined ? MAX_LARGEST.anyState : MAX_LARGEST.oneState);
    let count = 0;
    const { isSampled } = await sampleTopics(engine, prefix, only, (topic) => {
      const weight = weightOf(topic, state);
      if (weight <= 0) return;
      count++;
      best.add(topic, weight);
    });
    return { count, isSampled, topics: best.take() };
  });

/**
 * Finds the topics whose names contain `text`, among a sample of topics. It also looks up names that begin with `text`
 * in the active index, so it finds those even if they are not in the sample.
 */
async function matchTopicNames(engine: Engine, prefix: string, only: KeyPrefixes, text: string) {
  const topics: Topic[] = [];
  const keep = (topic: Topic): void => {
    if (topics.length < SEARCH_RESULTS) topics.push(topic);
  };
  const begin = text.startsWith(prefix) ? text : prefix + text;
  const usesIndex = text !== '' && !engine.shards.areAllLoaded;
  let count = usesIndex ? (await sampleTopics(engine, begin, only, keep)).activeTopics : 0;
  const lowerCaseText = text.toLowerCase();
  const coverage = await sampleTopics(engine, prefix, only, (topic) => {
    if (
      lowerCaseText === '' ||
      !topic.name.toLowerCase().includes(lowerCaseText) ||
      (usesIndex && topic.name.startsWith(begin))
    )
      return;
    count++;
    keep(topic);
  });
  return { topics, count, coverage };
}

/** Wraps a search, so that it first reserves memory for two pages of tasks: its results, and the page being read. */
export const withSearchBudget =
  <R, A>(search: (engine: Engine, request: R, only: KeyPrefixes) => Promise<A>) =>
  (engine: Engine, request: R, only: KeyPrefixes): Promise<A> => {
    const [{ budget }, tenant] = [engine.loader, only?.[0] ?? ''];
    const run = () => withReserved(budget.searches, tenant, 2 * ANSWER_BYTES, () => search(engine, request, only));
    return only === null ? run() : budget.searchTurns.run(tenant, run);
  };

export const search = withSearchBudget(searchText);

async function searchText(
  engine: Engine,
  { text = '', prefix = '' }: { readonly text?: string; readonly prefix?: string },
  only: KeyPrefixes,
): Promise<SearchResult> {
  const nameMatches = await cachedScan(engine, ['named', prefix, text], only, () =>
    matchTopicNames(engine, prefix, only, String(text)),
  );
  const largest = await largestTopics(engine, prefix, only, undefined);
  // Waits until all earlier changes are in the store, because the reads below bypass the cache.
  await engine.execute(() => null);
  const tasks: TaskInfo[] = [];
  let searchedTopics = 0;
  while (text !== '' && searchedTopics < largest.topics.length && tasks.length < SEARCH_RESULTS) {
    const batch = largest.topics.slice(searchedTopics, searchedTopics + KNOBS.stepRows);
    const hits = await locateId(
      engine,
      batch.filter(({ isHandedOver }) => !isHandedOver),
      String(text),
    );
    for (const name of hits.slice(0, SEARCH_RESULTS - tasks.length))
      tasks.push(...((await previewTask(engine, name, String(text)).catch(ignoreDamage)) ?? []));
    searchedTopics += batch.length;
    await engine.topicScan.pause(only?.[0] ?? prefix);
  }
  const topics = nameMatches.topics.map(summaryOf);
  return { tasks, topics, matchingTopics: nameMatches.count, ...nameMatches.coverage, searchedTopics };
}

/**
 * Returns the names of those `topics` that have a row for `text`, a task id or a message id. It reads the store
 * directly, so that a search does not push other rows out of the cache.
 */
async function locateId({ store, loader }: Engine, topics: readonly Topic[], text: string): Promise<readonly string[]> {
  const id = parseTaskId(text);
  const messageId = id === null ? text : 'messageId' in id ? id.messageId : null;
  const pointerKeys = [
    ...(messageId === null || messageId.length > MESSAGE_ID_BYTES ? [] : [messageIdKey(messageId)]),
    ...(id === null ? [] : [uidKey(id.uid)]),
  ];
  const topicNamesOf = (rows: readonly (Pick<AnyTask, 'topic' | 'uid'> | null)[]) =>
    rows.flatMap((row) => (row !== null && (id === null || row.uid === id.uid) ? [row.topic] : []));
  const keys = topics.flatMap(({ name }) => pointerKeys.map((key) => ({ topic: name, key })));
  // Removes duplicates, because a task can have a row under both its message id and its uid.
  const pointedTo = [...new Set(topicNamesOf(await store.read('message', keys)))];
  if (id === null || !('place' in id)) return pointedTo;
  // This form of task id says where the task was enqueued, so the search reads that row in each topic.
  const { uid, place } = id;
  const atPlace = async (topic: Topic): Promise<readonly string[]> => {
    if ('dueAt' in place)
      return topic.counts().delayed === 0
        ? []
        : topicNamesOf(await store.read('delayed', [{ topic: topic.name, uid, ...place }]));
    const log = topic.find(place.tier);
    if (log === undefined || place.id < log.trimmed || place.id >= log.nextId) return [];
    return topicNamesOf((await loader.readTasks(log.toRow(), place.id, 1)).rows);
  };
  const placed = await Promise.all(topics.map((topic) => atPlace(topic).catch(ignoreDamage)));
  return [...new Set([...pointedTo, ...placed.flatMap((names) => names ?? [])])];
}

/** A preview of the topic's task with this task id or message id. Empty: the task has gone meanwhile. */
function previewTask(engine: Engine, name: string, text: string): Promise<readonly TaskInfo[]> {
  const { state, env } = engine;
  return engine.execute(() => {
    const [topic, now] = [state.topic(name), env.now()];
    let task: AnyTask | null = null;
    try {
      task = parseTaskId(text) ? find(state, topic, text, now) : resolvePointer(state, topic, messageIdKey(text), null);
    } catch (error) {
      if (!(error instanceof QueueError && error.code === 'task-not-found')) throw error;
    }
    return task === null || isPastRetention(task, now) ? [] : [previewOf(topic, task, now)];
  });
}
