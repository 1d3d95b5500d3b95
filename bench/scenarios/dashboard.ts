/**
 * Measures the dashboard with many topics: the size of the first load, the time until the overview and a search result
 * appear, and how much ten open dashboards slow down leases.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium, type Page } from 'playwright-core';
import { Client } from 'undici';
import type { BenchOptions } from '../options.ts';
import { Child } from '../processes/child.ts';
import type { ServerReport, ServerRequest } from '../processes/server.ts';
import { type Row, ratioRow, valueRow } from '../support/report.ts';
import { inRounds, percentile, Times } from '../support/rounds.ts';
import type { Stores } from '../support/stores.ts';

const DASHBOARDS = 10;
const POLL_MS = 5_000;
/** The calls that one open overview page repeats. */
const CALLS = ['/v1/admin/topics/*/history?span=1h', '/v1/admin/servers', '/v1/admin/overview?limit=5'];

/** Runs in the page. Records the time of the last input, and the time when a link to the `sought` topic is painted. */
const WATCH = `
  Object.assign(globalThis, { typedAt: 0, shownAt: null, sought: 'crawl/' });
  addEventListener('input', () => { typedAt = performance.now(); shownAt = null; }, true);
  new MutationObserver(() => {
    const isThere = [...document.querySelectorAll('main a')].some((link) => link.textContent.startsWith(sought));
    if (isThere && shownAt === null) requestAnimationFrame(() => (shownAt = performance.now()));
  }).observe(document, { childList: true, subtree: true, characterData: true });`;

/** Runs in the page. Resolves to the time from the last input, or from the navigation, until the link is painted. */
const SHOWN = `new Promise((resolve) => {
  const look = () => (shownAt === null ? requestAnimationFrame(look) : resolve(shownAt - typedAt));
  look();
})`;

/** Runs `open` in fresh browser contexts, and returns the p95 of the time until the expected link appears. */
async function timePage(
  origin: string,
  { quick, slower }: BenchOptions,
  open: (page: Page, fraction: number) => Promise<unknown>,
): Promise<number> {
  const executablePath = process.env.CHROMIUM ?? '/usr/bin/chromium';
  const browser = await chromium.launch({ executablePath, args: ['--no-sandbox'] });
  const samples = quick ? 2 : 20;
  const times: number[] = [];
  try {
    for (let index = 0; index < samples; index++) {
      const context = await browser.newContext();
      await context.addInitScript(WATCH);
      const page = await context.newPage();
      const session = await context.newCDPSession(page);
      await session.send('Emulation.setCPUThrottlingRate', { rate: slower });
      await page.goto(`${origin}/healthz`);
      await open(page, (index + 0.5) / samples);
      times.push(await page.evaluate(SHOWN));
      await context.close();
    }
  } finally {
    await browser.close();
  }
  return percentile(times, 0.95);
}

async function search(origin: string, page: Page, topic: string): Promise<void> {
  await page.goto(`${origin}/ui/#/schedules`);
  const box = page.getByRole('combobox', { name: 'Search by' });
  await box.waitFor();
  await page.evaluate(`sought = ${JSON.stringify(topic)}`);
  await box.fill(topic.slice(0, -3));
}

/** Leases and acks tasks one by one, and returns the p99 of the lease calls. */
async function lease(origin: string, leases: number): Promise<number> {
  const client = new Client(origin);
  const times = new Times();
  const post = async (path: string, body: object): Promise<{ tasks: { leaseId: string }[] }> => {
    const headers = { 'content-type': 'application/json' };
    const answer = await client.request({ method: 'POST', path, headers, body: JSON.stringify(body) });
    return (await answer.body.json()) as never;
  };
  for (let index = 0; index < leases; index++) {
    const start = performance.now();
    const { tasks } = await post('/v1/leases', { topics: ['work'], max: 1 });
    times.add(performance.now() - start);
    await post('/v1/leases/settle', { ack: [{ leaseId: tasks[0]!.leaseId }] });
  }
  await client.close();
  return times.percentiles().p99;
}

/** Sends the requests of open dashboards. Returns a function that stops them. */
function watch(origin: string, dashboards: number): () => void {
  let isOver = false;
  const poll = async (): Promise<void> => {
    while (!isOver) {
      await Promise.all(CALLS.map(async (path) => (await fetch(origin + path)).arrayBuffer()));
      await sleep(POLL_MS * (0.8 + 0.4 * Math.random()));
    }
  };
  for (let index = 0; index < dashboards; index++) setTimeout(poll, (index / dashboards) * POLL_MS);
  return () => {
    isOver = true;
  };
}

async function firstLoad(origin: string): Promise<number> {
  const sizes = ['', 'main.js', 'style.css'].map(async (file) => {
    const answer = await fetch(`${origin}/ui/${file}`);
    return Number(answer.headers.get('content-length'));
  });
  return (await Promise.all(sizes)).reduce((sum, size) => sum + size, 0);
}

export async function dashboard(_: Stores, options: BenchOptions): Promise<readonly Row[]> {
  const topics = options.topics ?? 1_000_000;
  const leases = options.quick ? 200 : 4_000;
  const server = new Child<ServerRequest, ServerReport>('./server.ts');
  try {
    const { origin } = await server.ask({ kind: 'open', store: 'sqlite::memory:' });
    options.progress(`dashboard: filling ${topics} topics`);
    const { residentMb } = await server.ask({ kind: 'fill-topics', topics });
    await server.ask({ kind: 'fill', topic: 'work', tasks: 2 * (options.rounds + 1) * leases });
    const overviewMs = await timePage(origin, options, (page) => page.goto(`${origin}/ui/`));
    const searchMs = await timePage(origin, options, (page, fraction) =>
      search(origin, page, `crawl/host-${Math.floor(fraction * topics)}.example`),
    );
    const watched = (): Promise<number> => {
      const stop = watch(origin, DASHBOARDS);
      return lease(origin, leases).finally(stop);
    };
    const p99 = await inRounds({ alone: () => lease(origin, leases), watched }, options.rounds, options.progress);
    return [
      valueRow('dashboard', 'first load, compressed', (await firstLoad(origin)) / 1024, 'KB'),
      valueRow('dashboard', `memory of the server, ${topics} topics`, residentMb, 'MB'),
      valueRow('dashboard', 'the overview appears, p95', overviewMs, 'ms'),
      valueRow('dashboard', 'a search result appears, p95', searchMs, 'ms'),
      ratioRow(
        'dashboard',
        'lease beside ten dashboards, p99',
        { unit: 'ms', values: p99.get('watched')! },
        { name: 'alone', values: p99.get('alone')! },
      ),
    ];
  } finally {
    await server.stop();
  }
}
