/**
 * A crawl on an Ebbmark queue. Each host has a topic, and the topic's limits keep all crawlers polite together.
 * The URL is the message id, so the queue takes no page twice.
 */
import { Client, QueueError, type Task, UnrecoverableError } from '../src/client/index.ts';
import type { Queue } from '../src/index.ts';
import type { FetchError, Get } from './fetch.ts';
import { readPage } from './page.ts';
import type { Pages } from './pages.ts';
import { fetchRobots, parseRobots } from './robots.ts';
import { isTrap } from './url.ts';

export interface CrawlOptions {
  /** Normalised URLs of the start pages. */
  readonly seeds: readonly string[];
  readonly anyHost?: boolean;
  readonly maxPages?: number;
  readonly maxDepth?: number;
  readonly concurrency: number;
  readonly delayMs: number;
  readonly backoffMs: number;
  readonly leaseMs: number;
  /** Stops the crawl after the pages in progress. */
  readonly signal?: AbortSignal;
  readonly log: (line: string) => void;
}

/** The payload of a task. `depth` counts links from a start page, and `hops` counts redirects in a row. */
type Link = { readonly url: string; readonly depth: number; readonly hops: number };

const ALL_HOSTS = 'crawl/*';
const MAX_HOPS = 10;

/** Starts or continues a crawl. @returns whether the crawl is complete */
export async function crawl(queue: Queue, pages: Pages, get: Get, options: CrawlOptions): Promise<boolean> {
  const { seeds, concurrency, delayMs, backoffMs, leaseMs, log, maxPages = Infinity, maxDepth = Infinity } = options;
  await queue.configure(ALL_HOSTS, {
    maxInFlight: 1,
    cooldownMs: delayMs || null,
    backoffMs,
    maxAttempts: 5,
    dedupWindowMs: null,
  });
  const client = new Client(queue, { onError: (error) => log(String(error)) });
  const publisher = client.publisher();
  const subscriber = client.subscriber(ALL_HOSTS, { leaseMs, prefetch: 0 });
  const seedHosts = new Set(seeds.map((url) => new URL(url).host));
  let fetches = 0;
  let fatal: unknown;

  function add(link: Link, onDuplicate: 'keep' | 'again' = 'keep'): Promise<unknown> {
    const priority = Math.max(0, 9 - link.depth);
    return publisher.publish(`crawl/${new URL(link.url).host}`, link, { messageId: link.url, priority, onDuplicate });
  }

  function follows({ url, depth, hops }: Link, from: string): boolean {
    if (depth > maxDepth || hops > MAX_HOPS || isTrap(url)) return false;
    const { host } = new URL(url);
    // A start page may redirect to another host, such as www.example.org.
    return options.anyHost || depth === 0 || seedHosts.has(host) || host === new URL(from).host;
  }

  async function slowDown(topic: string, cooldownMs: number): Promise<void> {
    const { settings } = await queue.topic(topic);
    if (cooldownMs > (settings.cooldownMs ?? 0)) await queue.configure(topic, { cooldownMs });
  }

  async function visit(task: Task, { url, depth, hops }: Link): Promise<void> {
    if (pages.find(url)?.error === null) return; // A crash came between the row and the acknowledgement.
    const { origin } = new URL(url);
    const known = pages.robots(origin);
    const text = known ?? (await fetchRobots(get, origin, task.signal));
    if (known === undefined) pages.saveRobots(origin, text);
    const robots = parseRobots(origin, text);
    if (robots.crawlDelayMs !== null) await slowDown(task.topic, Math.max(delayMs, robots.crawlDelayMs));
    if (!robots.allows(url)) return pages.save({ url, depth, error: 'forbidden by robots.txt' });
    // The host needs its pause after robots.txt, too. A release counts no attempt.
    if (known === undefined || subscriber.draining) return task.release();

    if (++fetches >= maxPages) subscriber.startDraining();
    const answer = await get(url, { signal: task.signal });
    const { status, location, body } = answer;
    const { links, title } = readPage(url, answer);
    const next = links.map((link) => ({ url: link, depth: depth + 1, hops: 0 }));
    // A redirect becomes a task, so that robots.txt and the pause of its host apply.
    if (location !== null) next.push({ url: location, depth, hops: hops + 1 });
    // First the links, then the row, then the acknowledgement. A crash in between repeats the task and loses nothing.
    await Promise.all(next.filter((link) => follows(link, url)).map((link) => add(link)));
    pages.save({ url, depth, status, title, bytes: body.length, error: status >= 400 ? `status ${status}` : null });
    log(`${status} ${url}`);
  }

  /** The queue tries the page again after a backoff. After five attempts, the page becomes a dead letter. */
  async function fail(task: Task, { url, depth }: Link, error: Error & Partial<FetchError>): Promise<void> {
    if (error instanceof QueueError || task.signal.aborted) throw error;
    pages.save({ url, depth, error: error.message });
    log(`failed to fetch ${url}: ${error.message}`);
    if (error.remedy === 'pause-host') {
      const pauseMs = error.retryAfterMs ?? backoffMs * 2 ** task.attempt;
      await queue.configure(task.topic, { blockedUntil: Date.now() + pauseMs });
    }
    await task.fail(error.remedy === 'none' ? new UnrecoverableError(error.message) : error);
  }

  async function work(task: Task): Promise<void> {
    const link = task.payload as Link;
    try {
      await visit(task, link).catch((error) => fail(task, link, error));
    } catch (error) {
      if (error instanceof QueueError || task.signal.aborted) throw error;
      // A full disk must stop the crawler before all pages become dead letters.
      fatal ??= error;
      subscriber.startDraining();
      throw error;
    }
  }

  try {
    await Promise.all(seeds.map((url) => add({ url, depth: 0, hops: 0 }, pages.find(url)?.error ? 'again' : 'keep')));
    subscriber.run(work, { concurrency }).catch((error) => (fatal ??= error));
    options.signal?.addEventListener('abort', () => subscriber.startDraining());
    let isComplete = false;
    while (!isComplete && !fatal && !subscriber.draining && !options.signal?.aborted) {
      isComplete = await queue.drained(ALL_HOSTS, { timeoutMs: 1_000 });
    }
    await subscriber.drain();
    if (fatal) throw fatal;
    return isComplete;
  } finally {
    client.close();
  }
}
