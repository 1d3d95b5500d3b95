/**
 * A server with a living workload, to explore the dashboard: `npm run demo`.
 *
 * Two hundred tenants send web hooks. One floods its topic, and the others do not wait for it. Another one's endpoint is down.
 * A crawler visits twelve made-up hosts politely. The demo keeps its tasks in memory, and calls no other machine.
 */
import { randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { openQueue, serveDashboard } from 'ebbmark';
import { Client } from 'ebbmark/client';

interface Topics {
  'hooks/*': { payload: { event: string; order: number } };
  'crawl/*': { payload: { url: string } };
  'reports/sales': { payload: null };
}

const NOISY = 'hooks/megacorp';
const BROKEN = 'hooks/initech';
const TENANTS = Array.from({ length: 198 }, (_, index) => `hooks/shop-${index + 1}` as const);
const HOSTS = Array.from({ length: 12 }, (_, index) => `site-${index + 1}.example`);
const PAGES_PER_HOST = 5_000;

const queue = await openQueue({ store: 'sqlite::memory:' });
// The handlers fail on purpose. The dashboard shows their errors, so the terminal need not.
const client = new Client<Topics>(queue, { onError: () => {} });
const publisher = client.publisher();
const pick = <T>(all: readonly T[]): T => all[randomInt(all.length)]!;

// Quotas and short retentions bound the memory, however long the demo runs.
await client.configure('*', { retentionMs: '5m', deadRetentionMs: '1h', dedupWindowMs: '1h', maxWaiting: 20_000 });
await client.configure('hooks/*', { maxInFlight: 4, maxAttempts: 3 });
await client.configure('crawl/*', { maxInFlight: 1, cooldownMs: '1s' });
await client.setSchedule('sales-report', { topic: 'reports/sales', pattern: '* * * * *', payload: null });

function sendHook(topic: `hooks/${string}`): void {
  // A full topic refuses the task, which the demo ignores.
  void publisher.publish(topic, { event: pick(['order.paid', 'order.shipped']), order: randomInt(10_000, 99_999) });
}

/** The URL is the message id, so the crawler fetches no page twice. */
function discover(host: string, path: string): void {
  const url = `https://${host}${path}`;
  void publisher.publish(`crawl/${host}`, { url }, { messageId: url });
}

void client.subscriber('hooks/*', { worker: 'hook-sender' }).run(
  async function deliver({ topic, signal }) {
    await sleep(randomInt(50, 250), null, { signal });
    if (topic === BROKEN) throw new Error('POST https://hooks.initech.example/in failed: 503');
    if (randomInt(50) === 0) throw new Error('connect ETIMEDOUT 203.0.113.7:443');
  },
  { concurrency: 16 },
);

void client.subscriber('crawl/*', { worker: 'crawler' }).run(
  async function fetchPage({ payload, signal }) {
    await sleep(randomInt(100, 600), null, { signal });
    discover(new URL(payload.url).host, `/page/${randomInt(PAGES_PER_HOST)}`);
    discover(pick(HOSTS), `/page/${randomInt(PAGES_PER_HOST)}`);
  },
  { concurrency: HOSTS.length },
);

void client.subscriber('reports/sales', { worker: 'reporter' }).run(({ signal }) => sleep(2_000, null, { signal }));

for (const host of HOSTS) discover(host, '/');
for (let count = 0; count < 5_000; count++) sendHook(NOISY);
const traffic = setInterval(() => {
  // The load swells and ebbs about every two minutes.
  const load = 2 + Math.round(Math.sin(Date.now() / 20_000));
  for (let count = 0; count < load; count++) sendHook(pick(TENANTS));
  for (let count = 0; count < 3; count++) sendHook(NOISY);
  if (randomInt(20) === 0) sendHook(BROKEN);
}, 100);

const { url } = await serveDashboard(queue, { port: Number(process.argv[2] ?? 8080) }).catch((error) => {
  if (error.code !== 'EADDRINUSE') throw error;
  return serveDashboard(queue, { port: 0 });
});
console.log(`Open the dashboard: ${url}

  ${NOISY}   has thousands of tasks, but the other tenants do not wait for them
  ${BROKEN}    fails each time: see Dead letters
  crawl/*          one page at a time from each host, then a pause

Ctrl-C stops the demo.`);

for (const signal of ['SIGINT', 'SIGTERM']) {
  process.on(signal, async () => {
    clearInterval(traffic);
    await client.drain();
    await queue.stop();
  });
}
