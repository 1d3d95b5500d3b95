/** The example crawler with its queue embedded on Cassandra: two processes, and no server. */
import type { RequestListener } from 'node:http';
import { expect, it, vi } from 'vitest';
import { migrateStore } from '../../../src/index.ts';
import { readPages, startCrawler } from '../../crawler/support/crawling.ts';
import { links, send, serve } from '../../crawler/support/web.ts';
import { tempDir } from '../../support/temp.ts';
import { database, newKeyspace } from './support/keyspace.ts';

const DELAY_MS = 100;
const HOSTS = 6;
const PATHS = ['/', '/1', '/2', '/3', '/4', '/5', '/6', '/7'];

/** Starts two crawlers. Resolves when both have asked for a page. */
async function startCrawl() {
  const store = newKeyspace();
  await migrateStore({ store });

  // Pages are held back until both crawlers have asked for one, so that neither does the whole crawl alone.
  const crawlers = new Set<string | undefined>();
  const held: (() => void)[] = [];
  const listener: RequestListener = (request, response) => {
    if (request.url === '/robots.txt') return send(response, { status: 404 });
    held.push(() => send(response, links(...urls)));
    if (crawlers.add(request.headers['user-agent']).size === 2) for (const answer of held.splice(0)) answer();
  };
  const hosts = await Promise.all(Array.from({ length: HOSTS }, () => serve(listener)));
  const seeds = hosts.map(({ origin }) => origin).sort();
  const urls: readonly string[] = seeds.flatMap((seed) => PATHS.map((path) => seed + path));

  const crawl = (name: string) => {
    const dir = tempDir();
    const running = startCrawler([
      ...[...seeds, '--store', store, '--data', dir, '--contact', name, '--allow-private'],
      ...['--delay-ms', `${DELAY_MS}`, '--concurrency', '2', '--lease-ms', '10000'],
    ]);
    const ended = running.then(({ stdout }) => stdout, String);
    return { child: running.child, ended, found: () => readPages(dir).map(({ url }) => url) };
  };
  const [one, other] = [crawl('one'), crawl('other')];
  await vi.waitFor(() => expect(crawlers.size).toBe(2), { timeout: 120_000 });
  return { hosts, urls, one, other };
}

it.skipIf(database === null)('two crawlers share a crawl and the pace of each host', async () => {
  const { hosts, urls, one, other } = await startCrawl();
  for (const { ended } of [one, other]) expect(await ended).toContain('The crawl is complete.');
  const found = [one.found(), other.found()];
  expect(found.flat().sort()).toEqual(urls);
  for (const pages of found) expect(pages).not.toEqual([]);
  for (const { asked, count } of hosts) {
    for (const path of PATHS) expect(count(path)).toBe(1);
    const times = asked.map(({ at }) => at);
    expect(Math.min(...times.slice(1).map((at, before) => at - times[before]!))).toBeGreaterThanOrEqual(DELAY_MS);
  }
});

it.skipIf(database === null)('a crawler finishes the crawl after the other is killed', async () => {
  const { urls, one, other } = await startCrawl();
  one.child.kill('SIGKILL');
  expect(await other.ended).toContain('The crawl is complete.');
  expect(new Set([...one.found(), ...other.found()])).toEqual(new Set(urls));
});
