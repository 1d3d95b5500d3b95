/** The example crawler with its queue embedded on Cassandra: two processes, and no server. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, it, onTestFinished, vi } from 'vitest';
import { migrateStore } from '../../../src/index.ts';
import { readFound, tempDir } from '../../crawler/support/crawling.ts';
import { links, send, serve } from '../../crawler/support/web.ts';
import { testDatabase } from '../../support/cassandra/database.ts';

const DELAY_MS = 100;
const HOSTS = ['a', 'b', 'c', 'd', 'e', 'f'].map((name) => `${name}.docs.test`);
const PATHS = ['/', '/1', '/2', '/3', '/4', '/5', '/6', '/7'];

const database = await testDatabase();

/** Starts two crawlers. Resolves when both have asked for a page. */
async function startCrawl() {
  const store = database!.newAddress();
  onTestFinished(() => database!.drop(store));
  await migrateStore({ store });

  // Pages are held back until both crawlers have asked for one, so that neither does the whole crawl alone.
  const crawlers = new Set<string | undefined>();
  const held: (() => void)[] = [];
  const web = await serve((request, response) => {
    if (request.url === '/robots.txt') return send(response, { status: 404 });
    held.push(() => send(response, links(...urls)));
    if (crawlers.add(request.headers['user-agent']).size === 2) for (const answer of held.splice(0)) answer();
  });
  onTestFinished(() => web.close());
  const seeds = HOSTS.map((host) => `http://${host}:${web.port}`);
  const urls: readonly string[] = seeds.flatMap((seed) => PATHS.map((path) => seed + path));

  const crawl = (name: string) => {
    const { dir, close } = tempDir();
    onTestFinished(close);
    const running = promisify(execFile)(process.execPath, [
      ...['--import', 'tsx', 'crawler-example/crawl.ts', ...seeds, '--store', store, '--data', dir],
      ...['--contact', name, '--allow-private', '--resolve', '*.docs.test:127.0.0.1', '--no-sitemaps', '--json'],
      ...['--delay-ms', `${DELAY_MS}`, '--concurrency', '2', '--headers-timeout-ms', '60000', '--lease-ms', '10000'],
    ]);
    onTestFinished(() => void running.child.kill('SIGKILL'));
    const ended = running.then(
      ({ stdout }) => JSON.parse(stdout),
      (error: Error) => ({ reason: error.message }),
    );
    return { child: running.child, ended, found: () => readFound(dir).pages.map(({ url }) => url) };
  };
  const [one, other] = [crawl('one'), crawl('other')];
  await vi.waitFor(() => expect(crawlers.size).toBe(2), { timeout: 120_000 });
  return { web, urls, one, other };
}

it.skipIf(database === null)('two crawlers share a crawl and the pace of each host', async () => {
  const { web, urls, one, other } = await startCrawl();
  for (const { ended } of [one, other]) expect(await ended).toMatchObject({ reason: 'empty' });
  const found = [one.found(), other.found()];
  expect(found.flat().sort()).toEqual(urls);
  for (const pages of found) expect(pages).not.toEqual([]);
  for (const path of PATHS) expect(web.count(path)).toBe(HOSTS.length);
  for (const name of HOSTS) {
    const times = web.asked.filter(({ host }) => host.startsWith(name)).map(({ at }) => at);
    expect(Math.min(...times.slice(1).map((at, before) => at - times[before]!))).toBeGreaterThanOrEqual(DELAY_MS);
  }
});

it.skipIf(database === null)('a crawler finishes the crawl after the other is killed', async () => {
  const { urls, one, other } = await startCrawl();
  one.child.kill('SIGKILL');
  expect(await other.ended).toMatchObject({ reason: 'empty' });
  expect(new Set([...one.found(), ...other.found()])).toEqual(new Set(urls));
});
