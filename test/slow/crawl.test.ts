/**
 * Crawls a real site, Debian's postgresql-doc-15 with 1,169 pages on twenty hosts, with and without kill -9. An
 * independent walk over the files gives the expected pages.
 */
import { afterAll, expect, it } from 'vitest';
import { readPages, startCrawler } from '../crawler/support/crawling.ts';
import { tempDir } from '../support/temp.ts';
import { docsTree, reachable, serveDocs } from './support/docs-site.ts';

const CONCURRENCY = 8;
const KILLS = 3;

const tree = docsTree();
const site = await serveDocs(tree.dir);
afterAll(() => site.close());
const expected = [...reachable(tree.dir)].map(site.urlOf).sort();
console.log(`${tree.real ? 'postgresql-doc-15' : 'a made-up tree'}: ${expected.length} pages reachable by the walk`);

function newCrawl() {
  const dir = tempDir();
  const before = site.served();
  const flags = ['--allow-private', '--delay-ms', '0', '--lease-ms', '3000', '--concurrency', `${CONCURRENCY}`];
  const start = () => startCrawler([...site.seeds, '--data', dir, ...flags]);
  /** @returns how many pages the site has served twice */
  const finish = async (): Promise<number> => {
    expect((await start()).stdout).toContain('The crawl is complete.');
    const pages = readPages(dir).filter(({ url, status }) => status !== 301 && url.endsWith('.html'));
    expect(pages.map(({ url, status }) => [url, status])).toEqual(expected.map((url) => [url, 200]));
    return site.served() - before - expected.length;
  };
  return { start, finish };
}

it('stores the pages that a walk of the files finds, and fetches each once', async () => {
  const { finish } = newCrawl();
  expect(await finish()).toBe(0);
  expect(await finish()).toBe(0);
});

it(`does the same after ${KILLS} kill -9 at random moments`, async () => {
  const { start, finish } = newCrawl();
  for (let kill = 0; kill < KILLS; kill++) {
    const crawler = start();
    // Kill within the next quarter of the pages, so that each kill interrupts work.
    const moment = site.served() + 1 + Math.floor((Math.random() * expected.length) / (KILLS + 1));
    site.onServed(moment, () => crawler.child.kill('SIGKILL'));
    await expect(crawler).rejects.toMatchObject({ signal: 'SIGKILL' });
  }
  expect(await finish()).toBeLessThanOrEqual(KILLS * CONCURRENCY);
});

it('stops at SIGINT and SIGTERM, and continues without a second fetch', async () => {
  const { start, finish } = newCrawl();
  for (const signal of ['SIGINT', 'SIGTERM'] as const) {
    const crawler = start();
    site.onServed(site.served() + 100, () => crawler.child.kill(signal));
    expect((await crawler).stdout).toContain('To continue, run the same command again.');
  }
  expect(await finish()).toBe(0);
});
