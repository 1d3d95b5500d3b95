#!/usr/bin/env node
/** The command line of the crawler. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { Command, InvalidArgumentError } from 'commander';
import { openQueue, type Queue, type QueueLogger, serveDashboard } from '../src/index.ts';
import { type CrawlOptions, crawl } from './crawler.ts';
import { credentialsOf } from './credentials.ts';
import { type FetchOptions, newGet } from './fetch.ts';
import { readProgress, showProgress, summarise } from './progress.ts';
import { readRedirected, unlessGone } from './redirects.ts';
import { type PageRow, Results } from './results.ts';
import { topicOf } from './scope.ts';
import { normaliseUrl } from './url.ts';
import type { PageHook } from './visit.ts';

/** The exit code of a crawl that gave up pages. */
const INCOMPLETE = 2;
/** How long a hook's remaining work may go on after the crawl. */
const EXIT_MS = 5_000;

const logProblem = ({ err }: { readonly err?: unknown }, message: string): void =>
  console.error(err instanceof Error ? `${message}: ${err.message}` : message);
/** The client retries while the store fails, so only the queue's log tells of a full disk. */
const QUEUE_LOG: QueueLogger = { info() {}, warn: logProblem, error: logProblem };

const atLeast = (min: number) => (text: string) => {
  if (/^\d{1,9}$/.test(text) && Number(text) >= min) return Number(text);
  throw new InvalidArgumentError(`It must be a whole number, ${min} or more.`);
};

function addSeed(text: string, seeds: readonly string[] = []): readonly string[] {
  const url = normaliseUrl(text);
  if (url === null) throw new InvalidArgumentError('It must be an http or https URL, such as https://example.org/.');
  return [...seeds, url];
}

async function loadHook(path: string): Promise<PageHook> {
  const { default: hook } = await import(pathToFileURL(path).href);
  if (typeof hook === 'function') return hook;
  throw new Error(`${path} must export a function; for example: export default (page) => console.log(page.url)`);
}

interface Flags extends Omit<CrawlOptions, 'seeds' | 'log' | 'onPage'>, FetchOptions {
  readonly data: string;
  readonly store?: string;
  readonly peerAddress: string;
  readonly onPage?: string;
  readonly dashboard?: boolean;
  readonly port: number;
}

async function main(seeds: readonly string[], flags: Flags): Promise<void> {
  if (!flags.contact) console.error('Add --contact me@example.org, so that owners of websites can reach you.');
  const stop = new AbortController();
  const onSignal = (signal: NodeJS.Signals): void => {
    stop.abort();
    // npm passes the terminal's signal on, so it comes twice. A later Ctrl-C finds no listener, and ends the process.
    setTimeout(() => process.off(signal, onSignal), 500).unref();
  };
  process.on('SIGINT', onSignal).on('SIGTERM', onSignal);

  const { data, peerAddress, store = `sqlite:${join(data, 'queue.db')}` } = flags;
  const onPage = flags.onPage === undefined ? undefined : await loadHook(flags.onPage);
  mkdirSync(data, { recursive: true });
  const results = new Results(data);
  const queue = await openQueue({ store, peerAddress, cassandra: credentialsOf(process.env), log: QUEUE_LOG });
  const hideProgress = showProgress(queue, console.error);
  try {
    await checkSameCrawl(queue, results, store, data);
    if (flags.dashboard) {
      console.error(`Dashboard: ${(await serveDashboard(queue, { port: flags.port })).url}`);
    }
    await crawl(queue, results, newGet(flags), { ...flags, seeds, onPage, signal: stop.signal, log: console.log });
    const redirected = await readRedirected(queue);
    const progress = await readProgress(queue);
    const faults = seeds.map((url) => faultOf(results, results.find(url)));
    if (progress.waiting === 0 && faults.every(Boolean)) throw new Error(`${seeds[0]}: ${faults[0]}`);
    const forbidden = results.forbiddenByOrigin().reduce((sum, { pages }) => sum + pages, 0);
    console.log(summarise(progress, redirected, forbidden, flags.retryFailed));
    if (progress.failed > 0) process.exitCode = INCOMPLETE;
  } finally {
    hideProgress();
    await queue.stop();
    results.close();
  }
}

/** Refuses a queue and results of two crawls. Each would make the crawler skip pages that the other has never seen. */
async function checkSameCrawl(queue: Queue, results: Results, store: string, data: string): Promise<void> {
  const url = results.lastUrl();
  if (url === undefined) {
    // On Cassandra, other crawlers have the pages.
    if (!store.startsWith('sqlite:') || (await readProgress(queue)).done === 0) return;
    throw new Error(`${store} has done pages, but ${data} has none; restore them, or start with a new queue`);
  }
  if (await unlessGone(queue.taskByMessageId(topicOf(url), url))) return;
  throw new Error(`${data} has ${url}, which the queue does not know; use its --store, or choose another --data`);
}

/** Why a start page leads nowhere. */
function faultOf(results: Results, row: PageRow | undefined): string | null | undefined {
  if (!row?.status) return row?.error;
  if (row.status < 300) return null;
  if (row.error !== null) return row.error;
  const faults = results.startPages().map((target) => faultOf(results, target));
  return faults.every(Boolean) ? faults[0] : null;
}

await new Command('npm run crawl --')
  .description('Crawl websites politely, with Ebbmark as the queue of pages.')
  .argument('<url...>', 'Pages to start from.', addSeed)
  .option('--contact <address>', 'Your mail or web address. Each website sees it in the user agent.')
  .option('--max-pages <n>', 'Stop this run after so many fetches.', atLeast(1))
  .option('--max-depth <n>', 'Follow at most so many links from a start page.', atLeast(0))
  .option('--max-bytes <n>', 'Keep at most so many bytes of a page.', atLeast(1), 50 * 1024 * 1024)
  .option('--on-page <file>', 'A module whose default export gets each page.')
  .option('--retry-failed', 'Try the pages again that failed, had a temporary redirect, or were forbidden.')
  .option('--any-host', 'Follow links to all hosts, and not only to those of the start pages.')
  .option('--allow-private', 'Also fetch from private and loopback addresses.')
  .option('--concurrency <n>', 'Most hosts to fetch from at the same time.', atLeast(1), 8)
  .option('--delay-ms <ms>', 'Pause between two fetches from a host. robots.txt can extend it.', atLeast(0), 1_000)
  .option('--backoff-ms <ms>', 'Pause before the second attempt. It doubles, up to five minutes.', atLeast(1), 1_000)
  .option('--max-attempts <n>', 'Attempts at a page whose host is down. 15 last 25 minutes.', atLeast(1), 15)
  .option('--lease-ms <ms>', 'Time after which the pages of a crashed crawler come back.', atLeast(500), 30_000)
  .option('--dashboard', 'Serve the dashboard and the API of the queue on 127.0.0.1.')
  .option('--port <n>', 'The port of the dashboard. 0 picks a free one.', atLeast(0), 8080)
  .option('--data <dir>', 'Directory for queue.db, pages.db and pages.warc.gz.', 'crawl-data')
  .option('--store <address>', 'Keep the queue here, such as cassandra://HOST/KEYSPACE.')
  .option('--peer-address <host:port>', 'On Cassandra: where other crawlers reach this one.', '127.0.0.1:0')
  .action(main)
  .parseAsync()
  .catch((error: Error) => {
    console.error(`failed to crawl: ${error.message}`);
    process.exitCode = 1;
  });
// A hook may keep a connection open, which would keep the process alive.
setTimeout(() => process.exit(), EXIT_MS).unref();
