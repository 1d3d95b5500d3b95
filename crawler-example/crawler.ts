/**
 * A crawler with an Ebbmark queue as its scheduler. Each host has a topic, and the topic's limits keep all crawlers
 * polite together. The URL is the message id, so the queue takes no page twice. Pages that the crawler gives up are
 * dead letters.
 */
import { Client, QueueError, type Task, UnrecoverableError } from '../src/client/index.ts';
import type { Queue } from '../src/index.ts';
import { type Get, isTemporaryRedirect, PageError } from './fetch.ts';
import { loopError, Redirects, unlessGone } from './redirects.ts';
import { FORBIDDEN, REOPENED, type Results } from './results.ts';
import { fetchRobots, parseRobots, type RobotsRules, robotsUrlOf } from './robots.ts';
import { type Link, leadsFurther, Scope, type ScopeOptions, topicOf } from './scope.ts';
import { type PageHook, visit } from './visit.ts';
import { warcRecord } from './warc.ts';

export interface CrawlOptions extends ScopeOptions {
  readonly maxPages?: number;
  readonly concurrency: number;
  readonly delayMs: number;
  readonly backoffMs: number;
  /** The attempts at a page whose host is down. */
  readonly maxAttempts: number;
  readonly leaseMs: number;
  /** Whether the pages that earlier runs gave up get new attempts. */
  readonly retryFailed?: boolean;
  readonly onPage?: PageHook | undefined;
  /** Stops the crawl after the pages in progress. */
  readonly signal?: AbortSignal;
  readonly log: (line: string) => void;
}

export const ALL_HOSTS = 'crawl/*';
const MAX_HOPS = 10;
/** The attempts at a page that fails while its host is up. */
const PAGE_ATTEMPTS = 5;
const MAX_BACKOFF_MS = 300_000;
const YEAR_MS = 365 * 86_400_000;
const SETTINGS = {
  maxInFlight: 1,
  maxBackoffMs: MAX_BACKOFF_MS,
  dedupWindowMs: null,
  retentionMs: YEAR_MS,
  deadRetentionMs: YEAR_MS,
};

const isRobotsRecheck = ({ url, isRecheck = false }: Link): boolean =>
  isRecheck && url === robotsUrlOf(new URL(url).origin);

/** Starts or continues a crawl. Ends when no page waits, at `maxPages`, or at the signal. */
export async function crawl(queue: Queue, results: Results, get: Get, options: CrawlOptions): Promise<void> {
  const { concurrency, delayMs, backoffMs, maxAttempts, leaseMs, log, maxPages = Infinity } = options;
  await queue.configure(ALL_HOSTS, { ...SETTINGS, cooldownMs: delayMs || null, backoffMs, maxAttempts });
  const client = new Client(queue, { onError: (error) => log(String(error)) });
  const publisher = client.publisher();
  const subscriber = client.subscriber(ALL_HOSTS, { leaseMs, prefetch: 0 });
  const scope = new Scope(options, results);
  const redirects = new Redirects(queue, publisher);
  let fetches = 0;
  let fatal: unknown;

  async function add(link: Link): Promise<void> {
    const topic = topicOf(link.url);
    // The target of a redirect comes first, so that the crawler notices a maintenance page while it fails.
    const common = { messageId: link.url, priority: link.via.length > 0 ? 9 : Math.max(0, 9 - link.depth) };
    const { deduplicated } = await publisher.publish(topic, link, common);
    if (!deduplicated || (options.maxDepth === undefined && !link.namedBy && link.depth > 0)) return;
    // A retry or a slow host can reveal the shortest path last, or that a linked feed is a sitemap.
    const known = await unlessGone(queue.taskByMessageId(topic, link.url));
    if (!known || !leadsFurther(link, known.payload as Link)) return;
    // This replaces a waiting task, and otherwise adds a new one.
    await publisher.publish(topic, link, { ...common, onDuplicate: 'debounce' });
  }

  /** Applies the Crawl-delay of a host. The topic's own setting overrides that of the prefix. */
  async function slowDown(topic: string, { crawlDelayMs }: RobotsRules): Promise<void> {
    if (crawlDelayMs === null) return;
    const cooldownMs = Math.max(delayMs, crawlDelayMs);
    const { settings } = await queue.topic(topic);
    if (cooldownMs > (settings.cooldownMs ?? 0)) await queue.configure(topic, { cooldownMs });
  }

  async function readRobots(task: Task, link: Link, origin: string): Promise<void> {
    const { text, detour } = await fetchRobots(get, origin, task.signal);
    const robots = parseRobots(origin, text);
    await slowDown(task.topic, robots);
    // The sitemaps of a start page wait for its redirects, which decide the host of the crawl.
    if (link.depth > 0 || !robots.allows(link.url)) await Promise.all(scope.sitemapsOf(link, robots.sitemaps).map(add));
    const url = robotsUrlOf(origin);
    const isRecheck = isRobotsRecheck(link);
    if (detour !== null) await redirects.note({ ...link, url, depth: 1, isRecheck }, detour);
    else {
      if (results.hasProvisionalRobots(origin)) await redirects.forget(url);
      // An earlier file may have forbidden too much.
      await redirects.reopen(results.forbiddenAt(origin).filter(robots.allows));
    }
    results.saveRobots(origin, text, detour !== null);
    // The host needs its pause after robots.txt, too. A release counts no attempt.
    if (!isRecheck) await task.release();
  }

  async function crawlPage(task: Task, link: Link): Promise<void> {
    const { url, depth } = link;
    const { origin } = new URL(url);
    if (isRobotsRecheck(link)) return readRobots(task, link, origin);
    const row = results.find(url);
    // A crash came between the row and the acknowledgement. A sitemap's row may stem from a plain link to it.
    if (row?.error === null && row.depth <= depth && !link.namedBy && !(link.isRecheck && row.location)) return;
    if (link.hops > MAX_HOPS) throw new PageError(`more than ${MAX_HOPS} redirects in a row`, 'none');
    const text = results.useRobots(origin);
    if (text === undefined) return readRobots(task, link, origin);
    const robots = parseRobots(origin, text);
    await slowDown(task.topic, robots);
    if (!robots.allows(url)) {
      if (depth === 0) throw new PageError(FORBIDDEN, 'none');
      if (results.hasProvisionalRobots(origin)) await redirects.note(link, robotsUrlOf(origin));
      return results.save({ url, depth, error: FORBIDDEN });
    }
    if (subscriber.draining) return task.release();

    if (row?.error && row.error !== REOPENED) await redirects.reopen(results.markSourcesOf(url));
    if (++fetches >= maxPages) subscriber.startDraining();
    const page = await visit(link, get, options.onPage, task.signal);
    // First the links, then the page, then the acknowledgement. A crash in between repeats the task and loses nothing.
    const sitemaps = depth === 0 && page.location === null ? scope.sitemapsOf(link, robots.sitemaps) : [];
    await Promise.all([...sitemaps, ...scope.linksOf(link, page)].map(add));
    const error = loopError(results, link, page.location) ?? page.error;
    if (error === null && isTemporaryRedirect(page)) await redirects.note(link, page.location);
    else if (row?.location || row?.error === FORBIDDEN) await redirects.forget(url);
    results.save({ ...page, depth, bytes: page.body.length, error }, warcRecord(url, page));
    log(`${page.status} ${url}${error === null ? '' : ` is incomplete: ${error}`}`);
    if (error !== null) await task.fail(new UnrecoverableError(error));
  }

  /** The queue tries the page again after a backoff, or makes it a dead letter. */
  async function fail(task: Task, { url, depth }: Link, error: unknown): Promise<void> {
    if (!(error instanceof PageError)) throw error;
    const { message, remedy, retryAfterMs } = error;
    const row = results.find(url);
    // A stored page keeps its row if a second fetch fails.
    if (row?.error !== null || row.location) results.save({ url, depth, error: message });
    const isLast =
      remedy === 'none' || task.attempt >= Math.min(maxAttempts, remedy === 'retry' ? PAGE_ATTEMPTS : Infinity);
    log(`failed to crawl ${url}: ${message}; ${isLast ? 'giving up' : 'will retry'}`);
    if (isLast) await redirects.forget(url);
    if (remedy === 'pause-host') {
      const pauseMs = retryAfterMs ?? Math.min(backoffMs * 2 ** task.attempt, MAX_BACKOFF_MS);
      await queue.configure(task.topic, { blockedUntil: Date.now() + pauseMs });
    }
    await task.fail(isLast ? new UnrecoverableError(message) : error);
  }

  async function work(task: Task): Promise<void> {
    const link = task.payload as Link;
    if (!URL.canParse(link?.url) || !Array.isArray(link.via)) throw new UnrecoverableError('the payload is no link');
    try {
      await crawlPage(task, link).catch((error) => fail(task, link, error));
    } catch (error) {
      if (error instanceof QueueError || task.signal.aborted) throw error;
      // A full disk must stop the crawler before all pages become dead letters.
      fatal ??= error;
      subscriber.startDraining();
      await task.release();
    }
  }

  try {
    if (options.retryFailed || options.seeds.every((url) => results.find(url)?.error)) {
      // A host that has banned the crawler has also refused robots.txt.
      results.forgetRobots();
      await queue.redrive(ALL_HOSTS);
    }
    if (options.retryFailed) {
      await redirects.retry();
      // One page is enough to make the crawler read its robots.txt again.
      await redirects.reopen(results.forbiddenByOrigin().map(({ url }) => url));
    }
    await Promise.all(scope.seeds.map(add));
    subscriber.run(work, { concurrency }).catch((error) => (fatal ??= error));
    options.signal?.addEventListener('abort', () => subscriber.startDraining());
    while (!fatal && !subscriber.draining && !options.signal?.aborted) {
      const isDrained = await queue.drained(ALL_HOSTS, { timeoutMs: 1_000 });
      if (isDrained && !(await scope.addDeferred(add)) && !(await redirects.recheck())) break;
    }
    await subscriber.drain();
    if (fatal) throw fatal;
    await scope.addDeferred(add);
  } finally {
    client.close();
  }
}
