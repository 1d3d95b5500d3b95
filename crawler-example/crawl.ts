#!/usr/bin/env node
/** The command line of the crawler. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { Command, InvalidArgumentError } from 'commander';
import { openQueue } from '../src/index.ts';
import { type CrawlOptions, crawl } from './crawler.ts';
import { credentialsOf } from './credentials.ts';
import { type FetchOptions, newGet } from './fetch.ts';
import { Pages } from './pages.ts';
import { normaliseUrl } from './url.ts';

const atLeast = (min: number) => (text: string) => {
  if (/^\d{1,9}$/.test(text) && Number(text) >= min) return Number(text);
  throw new InvalidArgumentError(`It must be a whole number, ${min} or more.`);
};

function addSeed(text: string, seeds: readonly string[] = []): readonly string[] {
  const url = normaliseUrl(text);
  if (url === null) throw new InvalidArgumentError('It must be an http or https URL, such as https://example.org/.');
  return [...seeds, url];
}

type Flags = Omit<CrawlOptions, 'seeds' | 'log'> & FetchOptions & { data: string; store?: string; peerAddress: string };

async function main(seeds: readonly string[], flags: Flags): Promise<void> {
  if (!flags.contact) console.error('Add --contact me@example.org, so that owners of websites can reach you.');
  const stop = new AbortController();
  // A second Ctrl-C finds no listener, and ends the process at once.
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => stop.abort());

  const { data, peerAddress, store = `sqlite:${join(data, 'queue.db')}` } = flags;
  mkdirSync(data, { recursive: true });
  const pages = new Pages(join(data, 'pages.db'));
  const queue = await openQueue({ store, peerAddress, cassandra: credentialsOf(process.env) });
  try {
    const options = { ...flags, seeds, signal: stop.signal, log: console.log };
    const isComplete = await crawl(queue, pages, newGet(flags), options);
    const errors = seeds.map((url) => pages.find(url)?.error);
    if (errors.every(Boolean)) throw new Error(`${seeds[0]}: ${errors[0]}`);
    console.log(isComplete ? 'The crawl is complete.' : 'To continue, run the same command again.');
  } finally {
    await queue.stop();
    pages.close();
  }
}

await new Command('npm run crawl --')
  .description('Crawl websites politely, with Ebbmark as the queue of pages.')
  .argument('<url...>', 'Pages to start from.', addSeed)
  .option('--contact <address>', 'Your mail or web address. Each website sees it in the user agent.')
  .option('--max-pages <n>', 'Stop this run after so many fetches.', atLeast(1))
  .option('--max-depth <n>', 'Follow at most so many links from a start page.', atLeast(0))
  .option('--any-host', 'Follow links to all hosts, and not only to those of the start pages.')
  .option('--allow-private', 'Also fetch from private and loopback addresses.')
  .option('--concurrency <n>', 'Most hosts to fetch from at the same time.', atLeast(1), 8)
  .option('--delay-ms <ms>', 'Pause between two fetches from a host. robots.txt can extend it.', atLeast(0), 1_000)
  .option('--backoff-ms <ms>', 'Pause before the second attempt. It doubles each time.', atLeast(1), 1_000)
  .option('--lease-ms <ms>', 'Time after which the pages of a crashed crawler come back.', atLeast(500), 30_000)
  .option('--data <dir>', 'Directory for queue.db and pages.db.', 'crawl-data')
  .option('--store <address>', 'Keep the queue here, such as cassandra://HOST/KEYSPACE.')
  .option('--peer-address <host:port>', 'On Cassandra: where other crawlers reach this one.', '127.0.0.1:0')
  .action(main)
  .parseAsync()
  .catch((error: Error) => {
    console.error(`failed to crawl: ${error.message}`);
    process.exitCode = 1;
  });
