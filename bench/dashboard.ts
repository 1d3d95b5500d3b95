/**
 * Measures the dashboard with very many topics: what the browser loads, how long until the overview and a search can be
 * read, and what ten open dashboards cost those who lease.
 *
 *   npx tsx bench/dashboard.ts --topics 1000000
 */
import { parseArgs } from 'node:util';
import { type Browser, chromium, type Page } from 'playwright-core';
import { Client } from 'undici';
import { Child } from './child.ts';
import { inRounds, median, ratioOf, Times } from './rounds.ts';
import type { ServerOrder, ServerReport } from './server.ts';

const { values } = parseArgs({
  options: {
    topics: { type: 'string', default: '1000000' },
    samples: { type: 'string', default: '20' },
    rounds: { type: 'string', default: '5' },
    /** How often a lease is timed in a round. */
    leases: { type: 'string', default: '4000' },
    /** The browser has this part of the machine's speed. */
    slower: { type: 'string', default: '4' },
  },
});
const [topics, samples] = [Number(values.topics), Number(values.samples)];
const DASHBOARDS = 10;
const POLL_MS = 5_000;
/** What the overview asks for. */
const CALLS = [
  '/v1/admin/history?span=hour',
  '/v1/admin/servers',
  ...['stuck', 'ready', 'oldest', 'dead', 'paused'].map((sort) => `/v1/admin/topics?sort=${sort}&limit=5`),
];

const say = (text: string): boolean => process.stderr.write(`${text}\n`);

/** Runs in the page: notes when a link to the topic that is sought is painted, and when something was typed last. */
const WATCH = `
  Object.assign(globalThis, { typedAt: 0, shownAt: null, sought: 'crawl/' });
  addEventListener('input', () => { typedAt = performance.now(); shownAt = null; }, true);
  new MutationObserver(() => {
    const isThere = [...document.querySelectorAll('main a')].some((link) => link.textContent.startsWith(sought));
    if (isThere && shownAt === null) requestAnimationFrame(() => (shownAt = performance.now()));
  }).observe(document, { childList: true, subtree: true, characterData: true });`;

/** Resolves to the time from the last input, or else from the request of the page, until then. */
const SHOWN = `new Promise((resolve) => {
  const look = () => (shownAt === null ? requestAnimationFrame(look) : resolve(shownAt - typedAt));
  look();
})`;

/** @param show opens what is to be seen */
async function timed(
  browser: Browser,
  origin: string,
  slower: number,
  show: (page: Page, index: number) => Promise<void>,
) {
  const times: number[] = [];
  for (let index = 0; index < samples; index++) {
    const context = await browser.newContext();
    await context.addInitScript(WATCH);
    const page = await context.newPage();
    const session = await context.newCDPSession(page);
    await session.send('Emulation.setCPUThrottlingRate', { rate: slower });
    await page.goto(`${origin}/healthz`);
    await show(page, index);
    times.push(await page.evaluate(SHOWN));
    await context.close();
  }
  times.sort((a, b) => a - b);
  const at = (part: number): number => Math.round(times[Math.ceil(part * times.length) - 1]!);
  return `p50 ${at(0.5)} ms, p95 ${at(0.95)} ms`;
}

async function overview(origin: string, page: Page): Promise<void> {
  await page.goto(`${origin}/ui/`);
}

async function search(origin: string, page: Page, index: number): Promise<void> {
  await page.goto(`${origin}/ui/#/schedules`);
  const name = `crawl/host-${Math.floor(((index + 0.5) / samples) * topics)}.example`;
  const box = page.getByRole('searchbox');
  await box.waitFor();
  await page.evaluate(`sought = ${JSON.stringify(name)}`);
  await box.fill(name.slice(0, -3));
}

/** Leases one task and completes it, again and again. */
async function lease(origin: string): Promise<number> {
  const client = new Client(origin);
  const times = new Times();
  const post = async (path: string, body: object): Promise<{ tasks: { leaseId: string }[] }> => {
    const headers = { 'content-type': 'application/json' };
    const answer = await client.request({ method: 'POST', path, headers, body: JSON.stringify(body) });
    return (await answer.body.json()) as never;
  };
  for (let index = 0; index < Number(values.leases); index++) {
    const start = performance.now();
    const { tasks } = await post('/v1/leases', { topics: ['work'], max: 1 });
    times.add(performance.now() - start);
    await post('/v1/leases/settle', { ack: [{ leaseId: tasks[0]!.leaseId }] });
  }
  await client.close();
  return times.percentiles().p99;
}

/** Asks for what so many dashboards ask for, until the returned function is called. */
function watch(origin: string, dashboards: number): () => void {
  let isOver = false;
  const poll = async (): Promise<void> => {
    while (!isOver) {
      await Promise.all(CALLS.map(async (path) => (await fetch(origin + path)).arrayBuffer()));
      await new Promise((resolve) => setTimeout(resolve, POLL_MS * (0.8 + 0.4 * Math.random())));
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

const server = new Child<ServerOrder, ServerReport>('server.ts');
try {
  const { origin } = await server.ask({ kind: 'open', store: 'sqlite::memory:' });
  say(`enqueueing a task into each of ${topics} topics`);
  const { residentMb } = await server.ask({ kind: 'fill-topics', topics });
  await server.ask({ kind: 'fill', topic: 'work', tasks: 2 * (Number(values.rounds) + 1) * Number(values.leases) });
  console.log(`first load, compressed        ${((await firstLoad(origin)) / 1024).toFixed(1)} KB (at most 45)`);
  console.log(`memory of the server          ${residentMb} MB with ${topics} topics`);

  const browser = await chromium.launch({
    executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
    args: ['--no-sandbox'],
  });
  const slower = Number(values.slower);
  const first = await timed(browser, origin, slower, (page) => overview(origin, page));
  console.log(`overview can be read          ${first} (at most 1000)`);
  const found = await timed(browser, origin, slower, (page, index) => search(origin, page, index));
  console.log(`a topic is found by prefix    ${found} (at most 300)`);
  await browser.close();

  const rounds = await inRounds(
    {
      alone: () => lease(origin),
      watched: async () => {
        const stop = watch(origin, DASHBOARDS);
        return lease(origin).finally(stop);
      },
    },
    Number(values.rounds),
    say,
  );
  const [alone, watched] = [rounds.get('alone')!, rounds.get('watched')!];
  const ratio = ratioOf(watched, alone).toFixed(2);
  console.log(
    `lease p99, ten dashboards     ${median(watched).toFixed(2)} ms, alone ${median(alone).toFixed(2)} ms: ${ratio} times (at most 1.2)`,
  );
} finally {
  await server.stop();
}
