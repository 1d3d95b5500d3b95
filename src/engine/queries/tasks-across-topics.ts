/**
 * Lists tasks across topics. `findTasks` reads only the recently changed and the largest topics. `scanTasks` reads
 * every task, page by page. A call of either reads a bounded number of rows and bytes (Q10). See
 * docs/adr/0018-history-and-search.md.
 */

import { listTopicsBelow } from '../../api/list-topics.ts';
import type { FindTasksRequest, FoundTasks, ScannedTasks, ScanTasksRequest, TaskInfo } from '../../api/queue.ts';
import { invalidCursor } from '../../api/validate.ts';
import { mayUse } from '../../core/api-key.ts';
import { DEFAULT_LIMITS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import { optionalInteger } from '../../core/numbers.ts';
import type { Engine } from '../engine.ts';
import { rangesOf } from '../parking/active-names.ts';
import { ignoreDamage } from '../parking/with-topics.ts';
import { forAll } from '../state/cache-miss.ts';
import type { Topic } from '../state/topic.ts';
import { checkState, mayHave, readCursor, readPage } from './list-tasks.ts';
import { changedAt, mergeFoundTasks, splitScanCursor } from './merge-answers.ts';
import { type KeyPrefixes, largestTopics, withSearchBudget } from './search-box.ts';
import { topics as listTopics } from './topic-info.ts';

/**
 * How many topics one call reads.
 * - `recent`: recently changed topics, in each `findTasks`
 * - `filtered`: the largest topics, in a `findTasks` with a filter
 * - `unfiltered`: the largest topics, in a `findTasks` without a filter
 * - `scan`: topics in one page of `scanTasks`
 */
const MAX_TOPICS = { recent: 50, filtered: 200, unfiltered: 50, scan: 500 };

/** Reads pages of many topics within one budget, and collects their tasks. */
class Collector {
  readonly tasks = new Map<string, TaskInfo>();
  readonly limit: number;
  readRows = 0;
  #readBytes = 0;
  readonly #engine: Engine;
  readonly #filters: Pick<FindTasksRequest, 'state' | 'contains' | 'reason'>;

  constructor(engine: Engine, { state, contains = '', reason, limit }: FindTasksRequest) {
    checkState(state);
    this.limit = optionalInteger(limit, '/limit', 1, 100) ?? DEFAULT_LIMITS.search;
    this.#engine = engine;
    this.#filters = { contains, ...(state !== undefined && { state }), ...(reason !== undefined && { reason }) };
  }

  get isOverBudget(): boolean {
    return this.readRows >= KNOBS.searchRows || this.#readBytes >= KNOBS.queryBytes;
  }

  async read(topic: Topic, part: { limit: number; tier?: number }, maxRows: number, after: string | undefined) {
    const request = { ...this.#filters, ...part, order: 'newest', preview: true } as const;
    const page = await readPage(this.#engine, topic, request, maxRows, readCursor(after));
    for (const task of page.tasks) this.tasks.set(task.id, task);
    this.readRows += page.readRows;
    this.#readBytes += page.readBytes;
    return page;
  }

  /**
   * Keeps the newest `limit + 1` tasks. The extra task shows that there are more.
   * @returns the cutoff: the `changedAt` of the oldest task that fits into the answer. Null: the answer is not full yet
   */
  trim(): number | null {
    const sorted = [...this.tasks.values()].sort((a, b) => changedAt(b) - changedAt(a));
    for (const { id } of sorted.slice(this.limit + 1)) this.tasks.delete(id);
    return sorted.length < this.limit ? null : changedAt(sorted[this.limit - 1]!);
  }
}

export const findTasks = withSearchBudget(find);
export const scanTasks = withSearchBudget(scan);

const isInScope = (name: string, prefix: string, only: KeyPrefixes): boolean =>
  name.startsWith(prefix) && (only === null || mayUse(only, name));

interface LogCursor {
  readonly topic: Topic;
  readonly tier: number;
  readonly after?: string;
  /** The `changedAt` of the oldest task on the page that was last read from this log. Absent: that page was empty. */
  readonly reachedAt?: number;
}

async function find(engine: Engine, request: FindTasksRequest, only: KeyPrefixes): Promise<FoundTasks> {
  const { prefix = '', state, contains = '', reason } = request;
  const collector = new Collector(engine, request);
  const isFiltered = contains !== '' || reason !== undefined;
  const largest = await largestTopics(engine, prefix, only, state);
  const recent = engine.activity
    .recentTopics()
    .filter((name) => isInScope(name, prefix, only))
    .flatMap((name) => engine.state.topics.get(name) ?? [])
    .filter(({ logs }) => logs.some((log) => mayHave(log, state)))
    .slice(0, MAX_TOPICS.recent);
  const topics = [
    ...new Set([...recent, ...largest.topics.slice(0, isFiltered ? MAX_TOPICS.filtered : MAX_TOPICS.unfiltered)]),
  ];
  // Waits until all earlier changes are in the store, because the reads below bypass the cache.
  await engine.execute(() => null);
  let logsToRead: readonly LogCursor[] = topics.flatMap((topic) =>
    topic.logs.filter((log) => mayHave(log, state)).map(({ tier }) => ({ topic, tier })),
  );
  const unreadTopics = new Set(logsToRead.map(({ topic }) => topic));
  let isComplete = true;
  // Each round gives each log a share of the remaining budget, so that a long log cannot hide the others.
  while (logsToRead.length > 0) {
    const maxRows = Math.max(KNOBS.stepRows, Math.floor((KNOBS.searchRows - collector.readRows) / logsToRead.length));
    const limit = Math.min(
      collector.limit,
      Math.ceil(((isFiltered ? logsToRead.length : 4) * collector.limit) / logsToRead.length),
    );
    const logsWithMore: LogCursor[] = [];
    let cutoff: number | null = null;
    for (const { topic, tier, after } of logsToRead) {
      const mayRead = !collector.isOverBudget && !topic.isHandedOver;
      const page = mayRead && (await collector.read(topic, { tier, limit }, maxRows, after).catch(ignoreDamage));
      if (!page) {
        isComplete = false;
        continue;
      }
      cutoff = collector.trim();
      unreadTopics.delete(topic);
      const last = page.tasks.at(-1);
      if (page.after !== undefined)
        logsWithMore.push({ topic, tier, after: page.after, ...(last && { reachedAt: changedAt(last) }) });
    }
    logsToRead = logsWithMore.filter(({ reachedAt = 0 }) => cutoff === null || reachedAt > cutoff);
    isComplete &&= logsToRead.length === logsWithMore.length;
  }
  const searchedTopics = topics.length - unreadTopics.size;
  isComplete &&=
    !largest.isSampled &&
    largest.count === largest.topics.length &&
    largest.topics.every((topic) => topics.includes(topic));
  const matchingTopics = Math.max(largest.count, searchedTopics);
  const tasks = [...collector.tasks.values()];
  const coverage = { matchingTopics, searchedTopics, searchedTasks: collector.readRows, isSampled: largest.isSampled };
  return mergeFoundTasks([{ tasks, ...coverage, isComplete }], collector);
}

async function scan(engine: Engine, request: ScanTasksRequest, only: KeyPrefixes): Promise<ScannedTasks> {
  const { prefix = '', state, after = '~' } = request;
  const collector = new Collector(engine, request);
  if (typeof after !== 'string' || !after.includes('~')) throw invalidCursor(after);
  const start = splitScanCursor(after);
  const topicPage = await listTopicsBelow(rangesOf(prefix, only), (request) => listTopics(engine, request), {
    limit: MAX_TOPICS.scan,
    after: start.topic,
  });
  const isResumed =
    start.position !== undefined && isInScope(start.topic, prefix, only) && engine.owns('task', { topic: start.topic });
  const names = [
    ...(isResumed ? [start.topic] : []),
    ...topicPage.topics
      .filter(({ counts }) => state === undefined || (counts as Counts)[state] !== 0)
      .map(({ topic }) => topic),
  ];
  const answer = (after?: string): ScannedTasks => ({
    tasks: [...collector.tasks.values()],
    searchedTasks: collector.readRows,
    ...(after !== undefined && { after }),
  });
  for (const topic of await engine.execute(() => forAll(names, (name) => engine.state.topic(name)))) {
    const from = topic.name === start.topic ? start.position : undefined;
    const page = await collector
      .read(topic, { limit: collector.limit - collector.tasks.size }, KNOBS.searchRows - collector.readRows, from)
      .catch(ignoreDamage);
    if (page === undefined) return { ...answer(`~${topic.name}`), damagedTopic: topic.name };
    if (page.after !== undefined || collector.isOverBudget || collector.tasks.size === collector.limit)
      return answer(`${page.after ?? ''}~${topic.name}`);
  }
  return answer(topicPage.after && `~${topicPage.after}`);
}

/** A topic's task counts by state. Settled states such as `done` have no count. */
type Counts = Partial<Record<TaskInfo['state'], number>>;
