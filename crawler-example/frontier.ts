/**
 * The frontier is the queue of pages to fetch. Each host has a topic, so the limits of the queue keep the crawler polite.
 * The URL is the message id, so no page is enqueued twice.
 */
import type { Backend } from '../src/client/index.ts';
import {
  type EnqueueResult,
  type OpenOptions,
  openQueue,
  type SettingsPatch,
  type TaskInput,
  type TopicCounts,
} from '../src/index.ts';

/** The topics of one crawl, in this process (`openFrontier`) or on a server (`HttpFrontier`). */
export interface Frontier extends Pick<Backend, 'lease' | 'settle'> {
  /** Resolves once the tasks are on disk. At most 1,000 at once. */
  enqueue(host: string, tasks: readonly TaskInput[]): Promise<readonly EnqueueResult[]>;
  /** @param host `*` for all hosts, also those that are still unknown */
  configure(host: string, patch: SettingsPatch): Promise<unknown>;
  counts(): Promise<TopicCounts>;
  /** Resolves to true once no crawler has work left, or to false after `timeoutMs`. */
  drained(timeoutMs: number, signal: AbortSignal): Promise<boolean>;
  close(): Promise<void>;
}

/** Opens the queue in this process. On Cassandra, all processes with the same keyspace and prefix share the crawl. */
export async function openFrontier(options: OpenOptions, prefix: string): Promise<Frontier> {
  const queue = await openQueue(options);
  const all = `${prefix}*`;
  return {
    enqueue: (host, tasks) => queue.enqueue(prefix + host, tasks),
    lease: (request) => queue.lease({ ...request, topics: [all] }),
    settle: (request) => queue.settle(request),
    configure: (host, patch) => queue.configure(prefix + host, patch),
    counts: async () => (await queue.topic(all)).counts,
    drained: (timeoutMs, signal) => queue.drained(all, { timeoutMs, signal }),
    close: () => queue.stop(),
  };
}

/** The payload of a task. */
export interface FrontierTask {
  readonly kind: 'page' | 'sitemap';
  readonly url: string;
  /** For a page: the number of links from a start page. For a sitemap: the number of indexes above it. */
  readonly depth: number;
  readonly referrer: string | null;
  /** The number of redirects before this URL. */
  readonly hops: number;
  /** Whether this is a start page, or the target of its redirect. */
  readonly seed: boolean;
  readonly lastModified: number | null;
}

/** The lowest priority. Start pages have 9, and pages that are eight or more links away have 1. */
const LOWEST = 1;

/**
 * Pages with fewer links from a start page come first. The priority in a sitemap (0 to 1) moves a page by up to two levels. Only
 * start pages get 9, and no page gets 0.
 * @param sitemapPriority null: no sitemap has a priority for the page
 */
export function priorityOf(depth: number, sitemapPriority: number | null = null): number {
  if (depth === 0 && sitemapPriority === null) return 9;
  const shift = Math.round(((sitemapPriority ?? 0.5) - 0.5) * 4);
  return Math.min(8, Math.max(LOWEST, 9 - depth + shift));
}

/** Converts a task for the queue. Sitemaps have the highest priority, because they list more pages. */
export const toInput = (task: FrontierTask, sitemapPriority: number | null = null): TaskInput => ({
  payload: { ...task },
  messageId: task.kind === 'page' ? task.url : `sitemap ${task.url}`,
  priority: task.kind === 'page' ? priorityOf(task.depth, sitemapPriority) : 9,
});

/** Reads a task back; null where it isn't one of ours. */
export function readTask(payload: unknown): FrontierTask | null {
  if (payload === null || typeof payload !== 'object') return null;
  const { kind, url, depth, referrer, hops, seed, lastModified } = payload as Readonly<Record<string, unknown>>;
  if ((kind !== 'page' && kind !== 'sitemap') || typeof url !== 'string' || !URL.canParse(url)) return null;
  if (!isCount(depth) || !isCount(hops)) return null;
  return {
    kind,
    url,
    depth,
    hops,
    referrer: typeof referrer === 'string' ? referrer : null,
    seed: seed === true,
    lastModified: typeof lastModified === 'number' ? lastModified : null,
  };
}

const isCount = (value: unknown): value is number => Number.isSafeInteger(value) && (value as number) >= 0;
