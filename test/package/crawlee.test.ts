/** The request manager for Crawlee, with the release that npm has, on a real server. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cp, readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';
import { site as pagesOf, serve } from '../crawler/support/web.ts';
import { blocksOf, readPage } from '../docs/support/markdown.ts';
import { serverForTest } from '../http/support/server.ts';
import { install, type Project, root, run, TSC } from './project.ts';

const EXAMPLE = blocksOf(readPage('docs/crawlee.md')).find(({ file }) => file === 'books.mjs')!.text;
const CRAWLEE = ['crawlee@3.18.4', '@crawlee/core@3.18.4', '@types/node@26'];

let project: Project;

beforeAll(async () => {
  project = await install(null, CRAWLEE, ['clients/crawlee']);
});
afterAll(() => project?.remove());

/** A site whose first page links to the others. It can keep answers back. */
async function startSite(pages: number) {
  const fetched: { readonly path: string; readonly from: number; readonly to: number }[] = [];
  const held: (() => void)[] = [];
  const site = { url: '', fetched, held, holds: false, redirects: new Map<string, string>() };
  const http = createServer((request, response) => {
    const from = performance.now();
    const answer = (): void => {
      fetched.push({ path: request.url!, from, to: performance.now() });
      const links = Array.from({ length: pages }, (_, page) => `<a href="/${page}">${page}</a>`);
      response.setHeader('content-type', 'text/html').end(`<title>a page</title>${links.join('')}`);
    };
    const location = site.redirects.get(request.url!);
    if (location) response.writeHead(302, { location }).end();
    else if (site.holds && request.url !== '/') held.push(answer);
    else answer();
  }).listen(0, '127.0.0.1');
  await once(http, 'listening');
  onTestFinished(() => void http.close().closeAllConnections());
  site.url = `http://127.0.0.1:${(http.address() as AddressInfo).port}/`;
  return site;
}

async function crawl(name: string, site: string, options: string): Promise<() => ChildProcess> {
  const server = await serverForTest();
  const program = EXAMPLE.replace('https://books.toscrape.com/', site).replace('delayMs: 500', options);
  await project.write(
    `${name}.mjs`,
    program
      .replace('async requestHandler', 'minConcurrency: 10, async requestHandler')
      .replace('books.jsonl', `${name}.jsonl`),
  );
  return () => {
    const env = { ...process.env, EBBMARK_URL: server.url, CRAWLEE_PERSIST_STORAGE: 'false' };
    const child = spawn(process.execPath, [`${name}.mjs`], { cwd: project.path, env });
    child.stderr.resume();
    child.stdout.resume();
    onTestFinished(() => void child.kill('SIGKILL'));
    return child;
  };
}

test('two crawlers share a crawl and its pace', async () => {
  const site = await startSite(8);
  const start = await crawl('pace', site.url, 'delayMs: 200');
  const ends = await Promise.all([start(), start()].map((child) => once(child, 'exit')));
  expect(ends).toEqual([
    [0, null],
    [0, null],
  ]);
  expect(site.fetched.map(({ path }) => path).sort()).toEqual(['/', '/0', '/1', '/2', '/3', '/4', '/5', '/6', '/7']);
  const pauses = site.fetched.slice(1).map(({ from }, at) => from - site.fetched[at]!.to);
  expect(Math.min(...pauses)).toBeGreaterThanOrEqual(200);
});

test('a crawler warns of a page that redirects out of its crawl', async () => {
  const site = await startSite(2);
  const target = `${site.url.replace('127.0.0.1', 'localhost')}maintenance`;
  site.redirects.set('/0', target).set('/1', '/moved');
  const child = (await crawl('redirects', site.url, 'delayMs: 1'))();
  let log = '';
  child.stderr!.on('data', (text) => (log += text));
  await once(child, 'close');
  expect(log.match(/.*counts as handled.*/g)).toEqual([
    `${site.url}0 counts as handled, but Crawlee skipped its redirect to ${target}`,
  ]);
});

test('a waiting page that robots.txt forbids becomes a dead letter', async () => {
  const server = await serverForTest();
  const { origin } = await serve(pagesOf({ '/robots.txt': { body: 'User-agent: *\nDisallow: /' } }));
  const program = await project.write(
    'forbidden.mjs',
    `import { CheerioCrawler } from 'crawlee';
     import { EbbmarkRequestManager } from 'ebbmark-crawlee';
     const requestQueue = new EbbmarkRequestManager({ name: 'forbidden', url: '${server.url}' });
     await requestQueue.addRequest({ url: '${origin}/' });
     await requestQueue.addRequest({ url: '${origin}/retried', loadedUrl: '${origin}/retried' });
     await new CheerioCrawler({ requestQueue, respectRobotsTxtFile: true, requestHandler() {} }).run();`,
  );
  await project.node(program);
  const { tasks } = await server.queue.tasks('forbidden/127.0.0.1', { state: 'dead' });
  expect(tasks).toMatchObject(Array(2).fill({ reason: 'forbidden by robots.txt' }));
});

test('a killed crawler loses no request and no result', async () => {
  const site = await startSite(10);
  const start = await crawl('kill', site.url, 'leaseMs: 2000');
  site.holds = true;
  const first = start();
  await vi.waitFor(() => expect(site.held).toHaveLength(10), { timeout: 120_000 });
  const second = start();
  await new Promise<void>((resolve) => {
    second.stdout!.on('data', (text) => String(text).includes('Starting the crawler') && resolve());
  });
  first.kill('SIGKILL');
  const killedAt = performance.now();
  await vi.waitFor(() => expect(site.held).toHaveLength(20), { timeout: 120_000 });
  const againMs = Math.round(performance.now() - killedAt);
  console.log(`10 requests in flight: all again after ${againMs} ms, with a lease of 2 s`);
  site.holds = false;
  for (const answer of site.held) answer();
  expect(await once(second, 'exit')).toEqual([0, null]);
  const twice = Array.from({ length: 20 }, (_, at) => `/${Math.floor(at / 2)}`);
  expect(site.fetched.map(({ path }) => path).sort()).toEqual(['/', ...twice]);
  const lines = (await readFile(join(project.path, 'kill.jsonl'), 'utf8')).trim().split('\n');
  expect(new Set(lines.map((line) => new URL(JSON.parse(line).url).pathname))).toEqual(new Set(['/', ...twice]));
});

test('a crawler that has stopped gives back the requests that it leased ahead', async () => {
  const server = await serverForTest();
  const program = await project.write(
    'stopped.mjs',
    `import { EbbmarkRequestManager } from 'ebbmark-crawlee';
     const queue = new EbbmarkRequestManager({ name: 'stopped', url: '${server.url}', leaseMs: 3000 });
     await queue.addRequest({ url: 'http://a.example/' });
     console.log(await queue.isEmpty());
     process.stdin.resume();`,
  );
  const child = spawn(process.execPath, [program]);
  onTestFinished(() => void child.kill('SIGKILL'));
  await once(child.stdout, 'data');
  expect(await server.queue.lease({ topics: ['stopped/*'], waitMs: 10_000 })).toMatchObject([{ attempt: 1 }]);
});

test('a crawler drops a request that is cancelled after it was leased ahead', async () => {
  const server = await serverForTest();
  const program = await project.write(
    'cancelled.mjs',
    `import { setTimeout } from 'node:timers/promises';
     import { EbbmarkRequestManager } from 'ebbmark-crawlee';
     const queue = new EbbmarkRequestManager({ name: 'cancelled', url: '${server.url}', leaseMs: 3000 });
     await queue.addRequest({ url: 'http://a.example/' });
     console.log(await queue.isEmpty());
     while (!(await queue.isEmpty())) await setTimeout(20);`,
  );
  const child = spawn(process.execPath, [program]);
  onTestFinished(() => void child.kill('SIGKILL'));
  const exited = once(child, 'exit');
  await once(child.stdout, 'data');
  const { tasks } = await server.queue.tasks('cancelled/a.example');
  await server.queue.cancel('cancelled/a.example', tasks[0]!.id);
  expect(await exited).toEqual([0, null]);
});

test('a call is repeated if its answer breaks off', async () => {
  let calls = 0;
  const http = createServer((_, response) => {
    if (++calls === 1) response.write('{', () => response.socket!.end());
    else response.end(JSON.stringify({ counts: {}, done: 7 }));
  }).listen(0, '127.0.0.1');
  await once(http, 'listening');
  onTestFinished(() => void http.close().closeAllConnections());
  const program = await project.write(
    'broken.mjs',
    `import { EbbmarkRequestManager } from 'ebbmark-crawlee';
     const url = 'http://127.0.0.1:${(http.address() as AddressInfo).port}';
     console.log(String(await new EbbmarkRequestManager({ name: 'broken', url }).handledCount()));`,
  );
  expect(await project.node(program)).toBe('7\n');
});

test('a queue from first to last, with the names of Crawlee 3 and 4', async () => {
  const server = await serverForTest();
  const program = await project.write(
    'queue.mjs',
    `import { EbbmarkRequestManager } from 'ebbmark-crawlee';
     const queue = new EbbmarkRequestManager({ name: 'queue', url: '${server.url}' });
     const url = (name) => 'http://a.example/' + name;
     const rest = async () => {
       const names = [];
       for await (const request of queue) {
         names.push(request.url.at(-1));
         await queue.markRequestAsHandled(request);
       }
       return names.join('');
     };
     const said = [await queue.isFinished()];
     await queue.addRequests(['a', 'b', 'c'].map(url));
     await queue.addRequest({ url: url('d'), label: 'DETAIL' }, { forefront: true });
     await queue.addRequest({ url: url('d') }, { forefront: true });
     const request = await queue.fetchNextRequest();
     request.retryCount = 2;
     request.userData.seen = true;
     await queue.reclaimRequest(request, { forefront: true });
     const again = await queue.fetchNextRequest();
     said.push(again.label, again.retryCount, again.userData.seen, await queue.isFinished());
     await queue.markRequestHandled(again);
     said.push(await rest(), await queue.isFinished(), await queue.getHandledCount(), (await queue.getInfo()).totalRequestCount);
     said.push(await queue.addRequest({ url: url('b'), method: 'POST', payload: Buffer.from('b') }).catch(({ name }) => name));
     const { addedRequests, requestsOverLimit } = await queue.addRequestsBatched(['a', 'e', 'f'].map(url), { maxNewRequests: 1 });
     said.push(addedRequests.map(({ wasAlreadyPresent }) => wasAlreadyPresent), requestsOverLimit);
     await queue.purge();
     await queue.addRequests([{ url: url('h'), handledAt: new Date().toISOString() }, url('a')]);
     said.push(await rest());
     await queue.setCrawlDelay(url('a'), 0.1);
     await queue.recordDomainDelay(url('a'), 60_000);
     await queue.addRequest({ url: url('z') });
     said.push(await queue.isEmpty(), await queue.isFinished());
     console.log(JSON.stringify(said));`,
  );
  expect(JSON.parse(await project.node(program))).toEqual([
    ...[true, 'DETAIL', 2, true, false, 'abc', true, 4, 4, 'TypeError'],
    ...[[true, false], [{ url: 'http://a.example/f' }], 'a', true, false],
  ]);
});

test('each request is settled by its own lease, keeps its data, and a foreign task becomes a dead letter', async () => {
  const server = await serverForTest();
  await server.queue.enqueue('same/0.example', { payload: { hello: 1 } });
  const program = await project.write(
    'same.mjs',
    `import assert from 'node:assert';
     import { EbbmarkRequestManager } from 'ebbmark-crawlee';
     const queue = new EbbmarkRequestManager({ name: 'same', url: '${server.url}' });
     const userData = { id: 2 ** 60, large: 1e21, half: '\\ud83d', nul: '\\0', constructor: { prototype: 1 } };
     for (const host of 'ab') await queue.addRequest({ url: 'http://' + host + '.example/', uniqueKey: 'key', userData });
     const requests = [await queue.fetchNextRequest(), await queue.fetchNextRequest()];
     const [a, b] = requests.sort((one, other) => one.url.localeCompare(other.url));
     assert.deepEqual({ ...a.userData }, userData);
     a.url = 'http://mirror.example/';
     await queue.markRequestHandled(a);
     await queue.reclaimRequest(b);
     await queue.addRequest({ url: 'http://*.example/' });`,
  );
  await project.node(program);
  const states = ['0', 'a', 'b'].map(
    async (host) => (await server.queue.tasks(`same/${host}.example`)).tasks[0]?.state,
  );
  expect(await Promise.all(states)).toEqual(['dead', 'done', 'ready']);
});

test('a page that Crawlee gives up becomes a dead letter with its last error, and one that succeeds at a retry is done', async () => {
  const server = await serverForTest();
  const program = await project.write(
    'given-up.mjs',
    `import { BasicCrawler } from 'crawlee';
     import { EbbmarkRequestManager } from 'ebbmark-crawlee';
     await new BasicCrawler({
       requestQueue: new EbbmarkRequestManager({ name: 'given-up', url: '${server.url}' }),
       maxRequestRetries: 1,
       requestHandler({ request }) {
         if (request.retryCount === 0) throw new Error('busy');
         if (request.url.includes('bad')) throw new RangeError('no room', { cause: new Error('disk') });
       },
     }).run(['http://bad/', 'http://good/']);`,
  );
  await project.node(program);
  const states = ['bad', 'good'].map(async (host) => (await server.queue.tasks(`given-up/${host}`)).tasks[0]?.state);
  expect(await Promise.all(states)).toEqual(['dead', 'done']);
  const error = { name: 'RangeError', stack: expect.stringContaining('given-up.mjs'), causes: [{ message: 'disk' }] };
  expect((await server.queue.tasks('given-up/bad')).tasks).toMatchObject([
    { reason: 'no room', attempts: [{ outcome: 'released' }, { error }] },
  ]);
});

test.each([
  ['a critical error', "requestHandler: () => Promise.reject(new CriticalError('stop'))", ''],
  [
    'an error before its handler',
    'requestHandler() {}, sessionPoolOptions: { createSessionFunction: () => Promise.reject(new Error()) }',
    'Object.assign(requestQueue, { requestLockSecs: 1, internalTimeoutMillis: 0 });',
  ],
])('a request that Crawlee abandons after %s comes back while its process lives', async (_, options, timeOuts) => {
  const server = await serverForTest();
  const program = await project.write(
    'abandoned.mjs',
    `import { BasicCrawler, CriticalError } from 'crawlee';
     import { EbbmarkRequestManager } from 'ebbmark-crawlee';
     const requestQueue = new EbbmarkRequestManager({ name: 'abandoned', url: '${server.url}', leaseMs: 1500 });
     const crawler = new BasicCrawler({ requestQueue, ${options} });
     ${timeOuts}
     await crawler.run(['http://a/']).catch(() => {});
     process.stdin.resume();`,
  );
  const child = spawn(process.execPath, [program], { cwd: project.path, stdio: ['pipe', 'ignore', 'ignore'] });
  onTestFinished(() => void child.kill('SIGKILL'));
  const failed = { attempts: [{ reason: 'the crawler abandoned the request' }] };
  await vi.waitFor(async () => expect((await server.queue.tasks('abandoned/a')).tasks).toMatchObject([failed]), {
    timeout: 60_000,
  });
});

test('requests are added even if they exceed the largest body together', async () => {
  // The default limit of nginx. It is below the size of the adapter's batches.
  const server = await serverForTest({ maxBodyBytes: 1024 * 1024 });
  const program = await project.write(
    'large.mjs',
    `import { EbbmarkRequestManager } from 'ebbmark-crawlee';
     const queue = new EbbmarkRequestManager({ name: 'large', url: '${server.url}' });
     const userData = { text: 'x'.repeat(500_000) };
     await queue.addRequestsBatched(Array.from({ length: 20 }, (_, page) => ({ url: 'http://a/' + page, userData })));`,
  );
  await project.node(program);
  expect((await server.queue.topic('large/a')).counts.ready).toBe(20);
});

test('requests that a full topic refuses are added when it has room', async () => {
  const server = await serverForTest();
  await server.queue.configure('full/*', { maxWaiting: 1 });
  const program = await project.write(
    'full.mjs',
    `import { EbbmarkRequestManager } from 'ebbmark-crawlee';
     const queue = new EbbmarkRequestManager({ name: 'full', url: '${server.url}' });
     const { addedRequests } = await queue.addRequestsBatched(['http://a.example/1', 'http://a.example/2']);
     console.log(addedRequests.map(({ wasAlreadyPresent }) => wasAlreadyPresent).join());`,
  );
  const output = project.node(program);
  await vi.waitFor(() => expect(server.queue.status().refused).toBeGreaterThan(0), { timeout: 30_000 });
  await server.queue.lease();
  expect(await output).toBe('false,false\n');
});

test("the source and the packed types compile against Crawlee's real types", async () => {
  const filter = (path: string): boolean => !path.endsWith('.d.ts');
  await cp(join(root, 'clients/crawlee/src'), join(project.path, 'source'), { recursive: true, filter });
  await project.write('source/package.json', '{ "type": "module" }');
  await project.write(
    'use.mts',
    `import type { IRequestManager } from '@crawlee/core';
     import { EbbmarkRequestManager } from 'ebbmark-crawlee';
     export const manager: IRequestManager = new EbbmarkRequestManager({ name: 'books' });`,
  );
  const options = ['--strict', '--allowImportingTsExtensions', '--noEmit', '--skipLibCheck', '--target', 'es2022'];
  await run(
    process.execPath,
    [TSC, ...options, '--module', 'nodenext', '--types', 'node', 'use.mts', 'source/index.ts'],
    {
      cwd: project.path,
    },
  ).catch((error: { readonly stdout: string }) => expect.fail(error.stdout));
});
