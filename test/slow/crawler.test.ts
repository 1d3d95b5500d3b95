import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { type CrawlOptions, crawl } from '../../crawler-example/crawler.ts';
import { newGet } from '../../crawler-example/fetch.ts';
import { readRedirected } from '../../crawler-example/redirects.ts';
import { Results } from '../../crawler-example/results.ts';
import { openQueue } from '../../src/index.ts';
import { readArchive, readPages, startCrawler } from '../crawler/support/crawling.ts';
import { type Answer, links, send, serve, site, type Web } from '../crawler/support/web.ts';
import { tempDir } from '../support/temp.ts';

const QUICK = { concurrency: 8, delayMs: 0, backoffMs: 10, maxAttempts: 7, leaseMs: 30_000, log: () => {} };
const moved = (location: string): Answer => ({ status: 302, headers: { location } });

async function newCrawl(...args: Parameters<typeof serve>) {
  const web = await serve(...args);
  const dir = tempDir();
  const pages = new Results(dir);
  const queue = await openQueue({ store: 'sqlite::memory:' });
  onTestFinished(() => queue.stop().then(() => pages.close()));
  /** @returns the error or the status of each path */
  const run = async (options: Partial<CrawlOptions> = {}) => {
    await crawl(queue, pages, newGet({ allowPrivate: true }), { ...QUICK, seeds: [`${web.origin}/`], ...options });
    return Object.fromEntries(readPages(dir).map((row) => [row.url.replace(web.origin, ''), row.error ?? row.status]));
  };
  const gaps = () => web.asked.slice(1).map(({ at }, before) => at - web.asked[before]!.at);
  return { ...web, dir, pages, queue, run, gaps };
}

describe('a crawl', () => {
  it('fetches each page once, also over two runs', async () => {
    const { run, asked, pages, origin, dir } = await newCrawl(
      site({
        '/': links('/a', '/a#again', 'b?utm_source=x', '/missing', 'http://elsewhere.invalid/', '/x/x/x/x/x'),
        '/a': links('/', '/b'),
        '/b': links('/a'),
      }),
    );
    expect(await run()).toEqual({ '/': 200, '/a': 200, '/b': 200, '/missing': 404 });
    expect(pages.find(`${origin}/b`)).toMatchObject({ title: 't', depth: 1 });
    await run();
    expect(asked.map(({ path }) => path)).toEqual(['/robots.txt', '/', '/a', '/b', '/missing']);
    expect((await readArchive(dir)).map(({ url }) => url)).toEqual(asked.slice(1).map(({ path }) => origin + path));
  });

  it.each([
    ['0.3', 0],
    ['0.01', 300],
    ['', 300],
  ])('obeys robots.txt, and the longer of Crawl-delay "%s" and %d ms', async (seconds, delayMs) => {
    const body = `User-agent: *\nDisallow: /no\nCrawl-delay: ${seconds}`;
    const { run, count, gaps } = await newCrawl(site({ '/robots.txt': { body }, '/': links('/1', '/2', '/no') }));
    expect(await run({ delayMs })).toMatchObject({ '/': 200, '/no': 'forbidden by robots.txt' });
    expect(count('/no')).toBe(0);
    expect(Math.min(...gaps())).toBeGreaterThan(295);
  });

  it('reads a feed that an index names, even if a page has linked to it before', async () => {
    const { run } = await newCrawl(
      site({
        '/robots.txt': { body: 'Sitemap: /outer.xml' },
        '/outer.xml': { body: '<sitemapindex><loc>/inner.xml</loc></sitemapindex>' },
        '/inner.xml': { body: '<sitemapindex><loc>/feed.xml</loc></sitemapindex>' },
        '/feed.xml': { body: '<rss><item><link>/post</link></item></rss>' },
        '/': links('/feed.xml'),
        '/post': links(),
      }),
    );
    expect(await run()).toMatchObject({ '/post': 200 });
  });

  it('keeps to one fetch at a time from a host', async () => {
    const { run, gaps } = await newCrawl((_, r) => setTimeout(() => send(r, links('/1', '/2', '/3')), 50));
    await run();
    expect(Math.min(...gaps())).toBeGreaterThan(40);
  });

  it('fetches nothing while robots.txt is unreachable, and tries the start page again in the next run', async () => {
    let tries = 0;
    const { run, count } = await newCrawl(
      site({ '/robots.txt': () => ({ status: ++tries < 10 ? 503 : 404 }), '/': links() }),
    );
    expect(await run()).toEqual({ '/': 'robots.txt: status 503' });
    expect(count('/')).toBe(0);
    expect(await run()).toEqual({ '/': 200 });
  });

  it('follows redirects within the crawl and its rules, and ends loops', async () => {
    const { run } = await newCrawl(
      site({
        '/robots.txt': { body: 'User-agent: *\nDisallow: /no' },
        '/': links('/old', '/ping', '/out', '/twice', '/choices', '/broken', '/mail', '/long'),
        '/long': moved(`/${'x'.repeat(3_000)}`),
        '/twice': { status: 302, headers: { location: ['/old', '/old'] } },
        '/choices': { status: 300 },
        '/broken': moved('http://['),
        '/mail': moved('mailto:ada@example.org'),
        '/old': moved('/no'),
        '/ping': moved('/pong'),
        '/pong': moved('/ping'),
        '/out': moved('http://elsewhere.invalid/'),
      }),
    );
    expect(await run()).toEqual({
      '/': 200,
      '/old': 302,
      '/no': 'forbidden by robots.txt',
      '/ping': 302,
      '/pong': 'redirects in a loop; the site may want cookies',
      '/out': 302,
      '/twice': 302,
      '/choices': 'status 300 without a valid Location',
      '/broken': 'status 302 without a valid Location',
      '/mail': 302,
      '/long': 'status 302 without a valid Location',
    });
  });

  it('follows a redirect to another spelling of the same address', async () => {
    const { run } = await newCrawl(
      site({ '/': links('/%d0%bf'), '/%D0%BF': moved('/%d0%bf'), '/%d0%bf': links('/a') }),
    );
    expect(await run()).toEqual({ '/': 200, '/%D0%BF': 302, '/%d0%bf': 200, '/a': 404 });
  });

  it.each([moved('/'), { status: 503 }])(
    'fetches pages again that an outage has redirected: %#',
    async (afterwards) => {
      const isDown = (): boolean => web.count('/maintenance') < 2;
      const page = () => (isDown() ? moved('/hop') : links());
      const web: Awaited<ReturnType<typeof newCrawl>> = await newCrawl(
        site({
          '/': links('/1', '/2'),
          '/1': page,
          '/2': page,
          '/hop': moved('/maintenance'),
          '/maintenance': () => (isDown() ? { status: 503 } : afterwards),
        }),
      );
      expect(await web.run()).toMatchObject({ '/1': 200, '/2': 200, '/hop': 302 });
    },
  );

  it.each(['', 'Disallow: /maintenance'])('fetches a temporary redirect again before it ends: %#', async (rule) => {
    const web: Awaited<ReturnType<typeof newCrawl>> = await newCrawl(
      site({
        '/robots.txt': { body: `User-agent: *\n${rule}` },
        '/': links('/maintenance', '/1', '/moved'),
        '/1': () => (web.count('/1') > 1 ? links('/2') : moved('/maintenance')),
        '/moved': moved('/'),
      }),
    );
    expect(await web.run()).toMatchObject({ '/1': 200, '/2': 404, '/moved': 302 });
    expect(web.count('/moved')).toBe(2);
  });

  it('ends although a site has more temporary redirects than one run may fetch', async () => {
    const paths = ['/1', '/2', '/3', '/4', '/5'];
    const { run, count, queue } = await newCrawl(
      site({ '/': links(...paths), ...Object.fromEntries(paths.map((path) => [path, moved('/')])) }),
    );
    for (let round = 0; round < 6; round++) await run({ maxPages: 3 });
    expect(paths.map(count)).toEqual([2, 2, 2, 2, 2]);
    expect(await readRedirected(queue)).toMatchObject({ pages: 5 });
  });

  it('lets another crawler fetch the pages that an outage has redirected', async () => {
    let isDown = true;
    const { run, queue, origin } = await newCrawl(
      site({
        '/': links('/1'),
        '/1': () => (isDown ? moved('/maintenance') : links()),
        '/maintenance': () => ({ status: isDown ? 503 : 404 }),
      }),
    );
    await run({ maxAttempts: 2 });
    isDown = false;
    const other = new Results(tempDir());
    onTestFinished(() => other.close());
    await crawl(queue, other, newGet({ allowPrivate: true }), { ...QUICK, seeds: [`${origin}/`], retryFailed: true });
    expect(other.find(`${origin}/1`)).toMatchObject({ status: 200 });
    expect(await readRedirected(queue)).toBeNull();
  });

  it.each([
    ['only robots.txt', 2, links('/private')],
    ['only robots.txt, on a site without links', 2, links()],
    ['the first run', Infinity, links('/private')],
  ])('takes no maintenance page for robots.txt, in an outage of %s', async (_, requests, home) => {
    let downFor = requests;
    const unlessDown = (answer: Answer) => () => (web.asked.length <= downFor ? moved('/maintenance') : answer);
    const web: Awaited<ReturnType<typeof newCrawl>> = await newCrawl(
      site({
        '/robots.txt': unlessDown({ body: 'User-agent: *\nDisallow: /private\nSitemap: /map.xml' }),
        '/': unlessDown(home),
        '/maintenance': links(),
        '/map.xml': { body: '<urlset><loc>/listed</loc></urlset>' },
        '/listed': links(),
      }),
    );
    await web.run();
    downFor = 0;
    expect(await web.run({ retryFailed: requests === Infinity })).toMatchObject({ '/': 200, '/listed': 200 });
    expect(web.count('/private')).toBe(0);
    expect(await readRedirected(web.queue)).toBeNull();
  });

  it.each(['<p>Back soon', 'User-agent: *\nDisallow: /'])(
    'distrusts the robots.txt of a status host: %j',
    async (body) => {
      const status = await serve(site({ '/robots.txt': { body } }));
      const own = { body: 'User-agent: *\nDisallow: /private' };
      let downFor = 0;
      const { run, dir, queue } = await newCrawl(
        site({
          '/robots.txt': () => (downFor-- > 0 ? moved(`${status.origin}/robots.txt`) : own),
          '/': links('/1', '/private', '/2'),
          '/1': links(),
          '/2': links(),
        }),
      );
      await run({ maxPages: 1 });
      new Database(join(dir, 'pages.db')).exec('UPDATE robots SET expiresAt = 0').close();
      downFor = 1;
      expect(await run()).toEqual({ '/': 200, '/1': 200, '/2': 200, '/private': 'forbidden by robots.txt' });
      expect(await readRedirected(queue)).toBeNull();
    },
  );

  it('keeps the entries of a sitemap that it reads while an outage redirects the start page', async () => {
    let isDown = true;
    const status = await serve(site({ '/': links() }));
    const www: Awaited<ReturnType<typeof serve>> = await serve(
      site({
        '/robots.txt': () => ({ body: `Sitemap: ${www.origin}/map.xml` }),
        '/map.xml': { body: '<urlset><loc>/listed</loc></urlset>' },
        '/': () => (isDown ? moved(status.origin) : links()),
      }),
    );
    const { run } = await newCrawl(({ url }, response) => send(response, moved(www.origin + url)));
    await run();
    isDown = false;
    await run({ retryFailed: true });
    expect(www.count('/listed')).toBe(1);
  });

  it('counts the challenge of a firewall as failed', async () => {
    const { run } = await newCrawl(site({ '/': links('/1'), '/1': { status: 202 } }));
    expect(await run()).toMatchObject({ '/1': 'status 202, not the page itself' });
  });

  it('asks ever more rarely for a robots.txt that always leads to another page', async () => {
    const paths = Array.from({ length: 40 }, (_, i) => `/${i}`);
    const { run, count } = await newCrawl(
      site({ '/robots.txt': moved('/login'), '/login': links(), '/': links(...paths) }),
    );
    expect(Object.keys(await run())).toHaveLength(41);
    // At the start, after 1, 2, 4, 8, 16 and 32 pages, and at the end.
    expect(count('/robots.txt')).toBe(8);
  });

  it('tries a start page again that robots.txt has forbidden', async () => {
    let body = 'User-agent: *\nDisallow: /';
    const { run } = await newCrawl(site({ '/robots.txt': () => ({ body }), '/': links() }));
    expect(await run()).toEqual({ '/': 'forbidden by robots.txt' });
    body = '';
    expect(await run()).toEqual({ '/': 200 });
  });

  it('counts a loop as failed if both of its pages are linked, or if its path grows', async () => {
    const { run } = await newCrawl(
      site({
        '/': links('/docs', '/docs/', '/en/en/en/'),
        '/docs': moved('/docs/'),
        '/docs/': moved('/docs'),
        '/en/en/en/': moved('en/'),
      }),
    );
    expect(await run()).toEqual({
      '/': 200,
      '/docs': 302,
      '/docs/': 'redirects in a loop; the site may want cookies',
      '/en/en/en/': 'redirects to a path that repeats itself',
    });
  });

  it('fetches all pages of a loop again on request', async () => {
    let page = moved('/login');
    const { run, queue } = await newCrawl(
      site({ '/': links('/a'), '/a': () => page, '/login': moved('/check'), '/check': moved('/a') }),
    );
    for (const retryFailed of [false, true]) {
      expect(Object.values(await run({ retryFailed }))).toContain('redirects in a loop; the site may want cookies');
      expect((await queue.topic('crawl/*')).counts.dead).toBe(1);
    }
    page = links('/b');
    expect(await run({ retryFailed: true })).toEqual({ '/': 200, '/a': 200, '/b': 404, '/login': 302, '/check': 302 });
    expect((await queue.topic('crawl/*')).counts.dead).toBe(0);
  });

  it('follows a link to a host that has moved, also from the site of another start page', async () => {
    const www = await serve(site({ '/': links() }));
    const other: Web = await serve(site({ '/': () => links(`${origin}/x`) }));
    const { run, origin }: Awaited<ReturnType<typeof newCrawl>> = await newCrawl(({ url }, r) =>
      send(r, url === '/robots.txt' ? {} : moved(www.origin + url)),
    );
    await run({ seeds: [`${origin}/`, `${other.origin}/`] });
    expect(www.count('/x')).toBe(1);
  });

  it('follows links that it has found before a start page redirects to their host', async () => {
    const www = await serve(site({ '/': links(), '/linked': links() }));
    const bare = await serve(site({ '/': moved(`${www.origin}/`) }));
    const { run, origin } = await newCrawl(site({ '/': links(`${www.origin}/linked`, 'http://elsewhere.invalid/') }));
    const seeds = [`${origin}/`, `${bare.origin}/`];
    // The first run reads robots.txt of both hosts, and only the first start page.
    expect(await run({ seeds, maxPages: 1, concurrency: 1 })).toEqual({ '/': 200 });
    expect(await run({ seeds })).toEqual({
      '/': 200,
      [seeds[1]!]: 302,
      [`${www.origin}/`]: 200,
      [`${www.origin}/linked`]: 200,
    });
  });

  it('reads the sitemaps of an index on another host, and the links of an SVG', async () => {
    const cdn = await serve(site({ '/map.txt': () => ({ body: `${web.origin}/plan.svg\n` }) }));
    const web: Awaited<ReturnType<typeof newCrawl>> = await newCrawl(
      site({
        '/robots.txt': { body: 'Sitemap: /index.xml' },
        '/': links(),
        '/index.xml': { body: `<sitemapindex><loc>${cdn.origin}/map.txt</loc></sitemapindex>` },
        '/plan.svg': { headers: { 'content-type': 'image/svg+xml' }, body: '<svg><a href="/room"/></svg>' },
      }),
    );
    expect(await web.run()).toMatchObject({ '/plan.svg': 200, '/room': 404 });
  });

  it('reads a sitemap of lines that robots.txt names, also behind a redirect to another host', async () => {
    const other = await serve(site({ '/map.txt': () => ({ body: `${web.origin}/listed\n` }) }));
    const web: Awaited<ReturnType<typeof newCrawl>> = await newCrawl(
      site({ '/robots.txt': { body: 'Sitemap: /map' }, '/': links(), '/map': moved(`${other.origin}/map.txt`) }),
    );
    expect(await web.run()).toEqual({ '/': 200, '/map': 302, [`${other.origin}/map.txt`]: 200, '/listed': 404 });
  });

  it('ends an endless chain of redirects', async () => {
    const { run } = await newCrawl(({ url }, r) => send(r, moved(`${url}x`)));
    expect(Object.values(await run())).toEqual([...Array(11).fill(302), 'more than 10 redirects in a row']);
  });

  it.each([
    ['a link', links, false, 0],
    ['a link with --any-host', links, true, 1],
    ['a redirect of a start page', moved, false, 1],
  ])('leaves its host or not: %s', async (_, answer, anyHost, fetches) => {
    const other = await serve(site({ '/': links('/x') }));
    const { run } = await newCrawl(site({ '/': answer(`${other.origin}/`) }));
    await run({ anyHost });
    expect(other.count('/x')).toBe(fetches);
  });

  it('leaves a host alone for as long as Retry-After says', async () => {
    const answers: Answer[] = [{ status: 429, headers: { 'retry-after': '1' } }, links()];
    const { run, gaps } = await newCrawl(site({ '/': links('/busy', '/other'), '/busy': () => answers.shift()! }));
    expect(await run()).toMatchObject({ '/busy': 200 });
    expect(gaps()[2]).toBeGreaterThan(950);
  });

  it('tries a broken page five times, a page of a host that is down more often, and both again on request', async () => {
    let status: number | null = null;
    const { run, count, queue } = await newCrawl(
      site({
        '/': links('/broken', '/down'),
        '/broken': () => ({ status: status ?? 500 }),
        '/down': () => ({ status: status ?? 502 }),
      }),
    );
    const failed = { '/': 200, '/broken': 'status 500', '/down': 'status 502' };
    expect(await run()).toEqual(failed);
    expect([count('/broken'), count('/down'), (await queue.topic('crawl/*')).counts.dead]).toEqual([5, 7, 2]);
    status = 200;
    expect(await run()).toEqual(failed);
    expect(await run({ retryFailed: true })).toEqual({ '/': 200, '/broken': 200, '/down': 200 });
    expect((await queue.topic('crawl/*')).counts.dead).toBe(0);
  });

  it('reads the sitemaps of robots.txt, also from another host, but stays on its own host', async () => {
    const sitemap = (root: string, ...urls: string[]): Answer => ({
      body: `<${root}>${urls.map((url) => `<loc>${url}</loc>`).join('')}</${root}>`,
    });
    const cdn: Web = await serve(
      site({
        '/robots.txt': { body: 'Sitemap: /foreign.xml' },
        '/index.xml': () => sitemap('sitemapindex', `${web.origin}/pages.xml`, '/more.txt', '/nested.xml'),
        '/more.txt': () => ({ body: `${web.origin}/listed\n${cdn.origin}/no` }),
        '/nested.xml': sitemap('sitemapindex', '/no', 'http://elsewhere.invalid/'),
      }),
    );
    const web: Awaited<ReturnType<typeof newCrawl>> = await newCrawl(
      site({
        '/robots.txt': { body: `Sitemap: ${cdn.origin}/index.xml` },
        '/': links(),
        '/pages.xml': sitemap('urlset', '/unlinked'),
        '/unlinked': links('/too-deep'),
      }),
    );
    const foreign = Object.fromEntries(
      ['index.xml', 'more.txt', 'nested.xml'].map((name) => [`${cdn.origin}/${name}`, 200]),
    );
    const expected = { '/': 200, ...foreign, '/pages.xml': 200, '/unlinked': 200, '/listed': 404 };
    expect(await web.run({ maxDepth: 1 })).toEqual(expected);
  });

  it('reads the sitemap of a site whose start page redirects to another host, as example.org does to www', async () => {
    const www: Web = await serve(
      site({
        '/robots.txt': () => ({ body: `Sitemap: ${www.origin}/map.xml` }),
        '/map.xml': () => ({ body: `<urlset><loc>${www.origin}/unlinked</loc></urlset>` }),
        '/': links(),
      }),
    );
    const { run } = await newCrawl(({ url }, r) => send(r, moved(www.origin + url)));
    expect(await run()).toHaveProperty([`${www.origin}/unlinked`], 404);
  });

  it('stores a page only after its hook has succeeded', async () => {
    const { run, count } = await newCrawl(site({ '/': links('/shaky', '/bad'), '/shaky': links(), '/bad': links() }));
    const onPage = async ({ url }: { url: string }): Promise<void> => {
      if (url.endsWith('/bad') || (url.endsWith('/shaky') && count('/shaky') < 2)) throw new Error('no room');
    };
    expect(await run({ onPage })).toEqual({ '/': 200, '/shaky': 200, '/bad': 'Error: no room' });
  });

  it('stops at the most pages, and at the greatest depth', async () => {
    const { run } = await newCrawl(({ url }, r) => send(r, links(`${url}0`, `${url}1`)));
    expect(Object.keys(await run({ maxPages: 5 }))).toHaveLength(5);
    expect(Object.keys(await run({ maxDepth: 3 }))).toHaveLength(15);
  });

  it.each([
    ['a retry', 1],
    ['a later run', 5],
  ])('counts the shortest path to a page, also if only %s finds it', async (_, failures) => {
    const { run, count }: Awaited<ReturnType<typeof newCrawl>> = await newCrawl(
      site({
        '/': links('/short', '/long'),
        '/short': () => (count('/short') > failures && count('/end') > 0 ? links('/join') : { status: 500 }),
        '/long': links('/longer'),
        '/longer': links('/join', '/end'),
        '/join': links('/3'),
        '/3': links('/4'),
      }),
    );
    await run({ maxDepth: 3, backoffMs: 50 });
    const pages = await run({ maxDepth: 3, retryFailed: true });
    expect(Object.keys(pages)).toEqual(['/', '/3', '/end', '/join', '/long', '/longer', '/short']);
    expect([count('/join'), count('/3')]).toEqual([2, 1]);
  });

  it('counts a refused page as failed, and fetches it after the ban', async () => {
    let page: Answer = { status: 403 };
    const { run, queue } = await newCrawl(
      site({ '/': links('/a', '/gone'), '/a': () => page, '/gone': { status: 410 } }),
    );
    expect(await run()).toEqual({ '/': 200, '/a': 'status 403', '/gone': 410 });
    expect((await queue.topic('crawl/*')).counts.dead).toBe(1);
    page = links();
    expect(await run({ retryFailed: true })).toEqual({ '/': 200, '/a': 200, '/gone': 410 });
  });

  it('reads robots.txt again after a ban', async () => {
    let ban: Answer | null = { status: 403 };
    const { run } = await newCrawl(
      site({ '/robots.txt': () => ban ?? { body: 'User-agent: *\nDisallow: /no' }, '/': () => ban ?? links('/no') }),
    );
    await run();
    ban = null;
    expect(await run({ retryFailed: true })).toEqual({ '/': 200, '/no': 'forbidden by robots.txt' });
  });

  it('fetches the forbidden pages that a later robots.txt allows', async () => {
    let rules = 'Disallow: /a\nDisallow: /no';
    const robots = () => ({ body: `User-agent: *\n${rules}` });
    const { run, pages } = await newCrawl(
      site({ '/robots.txt': robots, '/': links('/a', '/a2', '/no'), '/a': links(), '/a2': links('/b'), '/b': links() }),
    );
    await run();
    expect(pages.forbiddenByOrigin()).toMatchObject([{ pages: 3 }]);
    rules = 'Disallow: /no';
    const allowed = { '/': 200, '/a': 200, '/a2': 200, '/b': 200 };
    expect(await run({ retryFailed: true })).toEqual({ ...allowed, '/no': 'forbidden by robots.txt' });
  });

  it('records the error of a page that fails after a temporary redirect', async () => {
    const web: Awaited<ReturnType<typeof newCrawl>> = await newCrawl(
      site({ '/': links('/a'), '/a': () => (web.count('/a') > 1 ? { status: 403 } : moved('/')) }),
    );
    expect(await web.run()).toEqual({ '/': 200, '/a': 'status 403' });
  });

  it('reads the sitemap of a start page whose target another site has linked to first', async () => {
    const other = await serve(site({ '/': () => links(`${web.origin}/en/`) }));
    const web: Awaited<ReturnType<typeof newCrawl>> = await newCrawl(
      site({
        '/robots.txt': { body: 'Sitemap: /map' },
        '/': () => (web.count('/en/') > 0 ? moved('/en/') : { status: 502 }),
        '/en/': links(),
        '/map': { body: '<urlset><loc>/listed</loc></urlset>' },
      }),
    );
    const seeds = [`${other.origin}/`, `${web.origin}/`];
    await web.run({ seeds, maxAttempts: 15 });
    expect(web.count('/listed')).toBe(1);
  });

  it('extends the lease of a slow fetch', async () => {
    const { run, count } = await newCrawl(({ url }, r) => setTimeout(() => send(r, links()), url === '/' ? 3_500 : 0));
    expect(await run({ leaseMs: 1_000 })).toEqual({ '/': 200 });
    expect(count('/')).toBe(1);
  });

  it('stops if it cannot store a page, and makes no dead letter', async () => {
    const { run, pages, queue } = await newCrawl(({ url }, r) => {
      if (url === '/') pages.close();
      send(r, links('/a'));
    });
    await expect(run()).rejects.toThrow('not open');
    expect((await queue.topic('crawl/*')).counts.dead).toBe(0);
  });
});

describe('the command', () => {
  it('refuses a private address, and names the flag that allows it', async () => {
    const { origin, asked } = await serve(site({ '/': links() }));
    const args = [origin, '--data', tempDir(), '--delay-ms', '0'];
    await expect(startCrawler(args)).rejects.toThrow('is loopback; to crawl it anyway, add --allow-private');
    expect(asked).toEqual([]);
    expect((await startCrawler([...args, '--allow-private'])).stdout).toBe(
      `200 ${origin}/\n1 done, 0 waiting, 0 failed. The crawl is complete.\n`,
    );
  });

  it('never calls a crawl complete that ends during an outage', async () => {
    let isDown = true;
    const page = () => (isDown ? moved('/maintenance') : links());
    const { origin } = await serve(
      site({ '/': links('/1', '/2', '/3'), '/1': page, '/2': page, '/3': () => (isDown ? moved('/') : links()) }),
    );
    const args = [origin, '--data', tempDir(), '--delay-ms', '0', '--allow-private'];
    const { stdout } = await startCrawler(args);
    expect(stdout).toContain(`Pages with only a temporary redirect: 3, such as ${origin}/1 to ${origin}/maintenance.`);
    expect(stdout).not.toContain('complete');
    isDown = false;
    expect((await startCrawler([...args, '--retry-failed'])).stdout).toContain('The crawl is complete.');
  });

  it('never calls a crawl complete that lacks a part of a page', async () => {
    const { origin } = await serve(site({ '/': links('/large'), '/large': { body: 'x'.repeat(1_001) } }));
    const args = [origin, '--data', tempDir(), '--delay-ms', '0', '--allow-private'];
    const incomplete = { code: 2, stdout: expect.stringMatching(/1 failed. To try the failed .*errors.\n$/) };
    await expect(startCrawler([...args, '--max-bytes', '1000'])).rejects.toMatchObject(incomplete);
    expect((await startCrawler([...args, '--retry-failed'])).stdout).toContain(
      '2 done, 0 waiting, 0 failed. The crawl',
    );
  });

  it('refuses a queue and pages that belong to two crawls', async () => {
    const { origin } = await serve(site({ '/': links('/1'), '/1': links() }));
    const [data, store] = [tempDir(), `sqlite:${join(tempDir(), 'queue.db')}`];
    const args = [origin, '--delay-ms', '0', '--allow-private', '--max-pages', '1'];
    await startCrawler([...args, '--data', data, '--store', store]);
    await expect(startCrawler([...args, '--data', data])).rejects.toThrow('which the queue does not know');
    await expect(startCrawler([...args, '--data', tempDir(), '--store', store])).rejects.toThrow('has done pages');
    expect((await startCrawler([...args, '--data', data, '--store', store])).stdout).toContain('complete');
  });

  it('fails if its start page redirects to an error', async () => {
    const { origin } = await serve(site({ '/': moved('/en/'), '/en/': { status: 403 } }));
    const args = [origin, '--data', tempDir(), '--delay-ms', '0', '--allow-private'];
    await expect(startCrawler(args)).rejects.toThrow(`failed to crawl: ${origin}/: status 403`);
  });

  it('calls a hook, and shows its progress, its dashboard and its cursors', async () => {
    const { origin, port } = await serve(site({ '/': links() }));
    const dir = tempDir();
    // The hook holds the page until the test closes the crawler's input. Its timer must not keep the process alive.
    const hook = `setInterval(() => {}, 1000); export default ({ title }) => new Promise((end) => process.stdin.on('end', end).resume()).then(() => console.log(title))`;
    writeFileSync(join(dir, 'hook.mjs'), hook);
    const crawler = startCrawler([
      origin,
      '--data',
      dir,
      '--allow-private',
      '--dashboard',
      '--port',
      '0',
      '--on-page',
      join(dir, 'hook.mjs'),
    ]);
    let log = '';
    crawler.child.stderr!.on('data', (text) => (log += text));
    await vi.waitFor(() => expect(log).toContain('0 done, 1 waiting, 0 failed'), { timeout: 120_000 });
    const url = /Dashboard: (\S+)/.exec(log)![1]!;
    const paths = [url, `/v1/admin/topics/${encodeURIComponent(`crawl/127.0.0.1:${port}`)}/cursors`];
    for (const path of paths) expect((await fetch(new URL(path, url))).status).toBe(200);
    crawler.child.stdin!.end();
    expect((await crawler).stdout).toMatch(/^t\n200 .*The crawl is complete/s);
  });

  it('stores the page in hand when npm repeats a Ctrl-C', async () => {
    const { origin } = await serve(site({ '/': links('/next') }));
    const dir = tempDir();
    const hook = join(dir, 'hook.mjs');
    writeFileSync(
      hook,
      `const interrupt = () => process.kill(process.pid, 'SIGINT');
       export default () => new Promise((received) => process.once('SIGINT', received) && interrupt()).then(interrupt);`,
    );
    const { stdout } = await startCrawler([origin, '--data', dir, '--allow-private', '--on-page', hook]);
    expect(stdout).toContain('1 done, 1 waiting, 0 failed');
  });

  it('names an invalid argument', async () => {
    await expect(startCrawler(['ftp://a.test/'])).rejects.toThrow('must be an http or https URL');
    await expect(startCrawler(['http://a.test/', '--max-pages', '0'])).rejects.toThrow('1 or more');
  });

  it('reads the credentials for Cassandra from the environment', async () => {
    const args = ['http://a.test/', '--data', tempDir(), '--store', 'cassandra://127.0.0.1:1/crawls'];
    const env = { EBBMARK_CASSANDRA_USER: 'ada', EBBMARK_CASSANDRA_PASSWORD_FILE: 'no-such-file' };
    await expect(startCrawler(args, env)).rejects.toThrow('no-such-file');
  });
});
