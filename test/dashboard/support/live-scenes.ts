/** Servers with running workers, for pictures of the dashboard. */
import { setTimeout as wait } from 'node:timers/promises';
import type { Queue } from '../../../src/api/queue.ts';
import type { HttpQueue } from '../../../src/client/http-queue.ts';
import { testDatabase } from '../../support/cassandra/database.ts';
import { kill, startServer, untilEven, untilReady } from '../../support/server-process.ts';
import { addCrawl, addShop, startFilled } from './scene.ts';
import { runTraffic } from './traffic.ts';

const HOUR = 3_600_000;

export interface LiveScene {
  readonly url: string;
  readonly key?: string;
  /** The topic that is worth a picture. */
  readonly topic?: string;
  /** Causes the fault, if the scene starts without it. */
  fail?(): Promise<void>;
  close(): Promise<void>;
}

/** Runs three workers that enqueue a new task for each finished one. One task in fifty fails. @returns their stop */
export function startWorkers(queue: Queue | HttpQueue, topics: readonly string[]): () => Promise<void> {
  let [isRunning, finished] = [true, 0];
  const work = async (worker: string): Promise<void> => {
    const tasks = await queue.lease({ topics, max: 5, worker });
    await wait(200 + 600 * Math.random());
    for (const { leaseId, topic, payload } of tasks) {
      const nack = [{ leaseId, dead: finished % 200 < 50, reason: 'HTTP 503 Service Unavailable' }];
      await queue.settle(++finished % 50 === 0 ? { nack } : { ack: [{ leaseId }] });
      await queue.enqueue(topic, [{ payload }]);
    }
  };
  const loops = [1, 2, 3].map(async (index) => {
    // Calls fail while a server dies.
    while (isRunning) await work(`worker-${index}`).catch(() => wait(500));
  });
  return async () => {
    isRunning = false;
    await Promise.all(loops);
  };
}

export const SCENES = {
  async idle() {
    const { url, queue, close } = await startFilled(async () => {}, { needsKeys: true });
    const { key } = await queue.keys.createKey({ name: 'operator', roles: ['admin'] });
    return { url, key, close };
  },

  async crawl() {
    const { url, queue, close } = await startFilled((queue) => addCrawl(queue, 10_000), { agoMs: 600_000 });
    await queue.configure('crawl/*', { maxInFlight: 1, cooldownMs: 2_000 });
    const stop = startWorkers(queue, ['crawl/*']);
    return { url, topic: 'crawl/host-6.example', close: () => stop().then(close) };
  },

  /** Two days of a shop. Its thumbnails have become slow, and a worker hangs with an invoice. */
  async shop() {
    const fill: Parameters<typeof startFilled>[0] = async (queue, skip) => {
      for (let hour = 0; hour < 47; hour++) {
        for (const _ of [1, 2]) await runTraffic(queue, skip, 12 + 8 * Math.sin(hour / 3.8), 1);
        await skip(HOUR - 20_000);
      }
      for (let step = 0; step < 360; step++) {
        if (step === 90) await addCrawl(queue, 600);
        if (step === 240) await addShop(queue);
        if (step === 300)
          await queue.setSchedule('mail-digest', {
            topic: 'mail/digest',
            pattern: '*/2 * * * *',
            payload: { to: 'team@example.org' },
          });
        await runTraffic(queue, skip, 7 + 3 * Math.sin(step / 25) + step / 90, step > 170 ? 6 : 1);
      }
    };
    const { url, queue, close } = await startFilled(fill, { agoMs: 48 * HOUR });
    const stop = new AbortController();
    const pass = (ms: number) => wait(ms, null, { signal: stop.signal });
    const traffic = (async () => {
      while (!stop.signal.aborted)
        await runTraffic(queue, pass, 13, 6).catch((error: unknown) => stop.signal.aborted || Promise.reject(error));
    })();
    return {
      url,
      topic: 'billing/invoices',
      async close() {
        stop.abort();
        await traffic.then(close);
      },
    };
  },

  async died() {
    const database = await testDatabase();
    if (database === null) throw new Error('failed to start the scene: it needs Cassandra');
    const address = database.newAddress('replication=1');
    const survivor = await startServer(address);
    await untilReady(survivor);
    const victim = await startServer(address);
    await untilEven([survivor, victim]);
    await addCrawl(survivor.queue, 100);
    const stop = startWorkers(survivor.queue, ['*']);
    return {
      url: survivor.url,
      topic: 'crawl/host-6.example',
      fail: () => kill(victim),
      async close() {
        await stop();
        await Promise.all([survivor, victim].map(kill));
        await database.drop(address);
      },
    };
  },
} satisfies Readonly<Record<string, () => Promise<LiveScene>>>;
