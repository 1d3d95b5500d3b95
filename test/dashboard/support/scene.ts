/** A server in the middle of its work: a crawl of many hosts, mails, a topic that is stuck, dead letters, schedules. */

import { type Environment, systemEnvironment } from '../../../src/api/environment.ts';
import type { Queue } from '../../../src/api/queue.ts';
import type { HttpQueue } from '../../../src/client/http-queue.ts';
import { createServer } from '../../../src/http/server.ts';
import { openLocalQueue } from '../../../src/open.ts';

type Skip = (ms: number) => Promise<void>;

/** An environment whose clock is `agoMs` behind. `skip` moves it on, and fires the timers that are due then. */
function lateEnvironment(agoMs: number): { readonly environment: Environment; readonly skip: Skip } {
  const system = systemEnvironment();
  let skippedMs = 0;
  const monotonic = (): number => system.monotonic() + skippedMs;
  const pending = new Set<() => void>();
  const timer: Environment['timer'] = (ms, call) => {
    const dueAt = monotonic() + ms;
    let clear = (): void => {};
    const cancel = (): void => {
      clear();
      pending.delete(arm);
    };
    const arm = (): void => {
      cancel();
      pending.add(arm);
      clear = system.timer(dueAt - monotonic(), () => {
        cancel();
        call();
      });
    };
    arm();
    return cancel;
  };
  const skip: Skip = async (ms) => {
    skippedMs += Math.round(ms);
    for (const arm of [...pending]) arm();
    // Timers of the same delay fire in the order in which they were set.
    await new Promise<void>((resolve) => system.timer(0, resolve));
  };
  return { environment: { ...system, now: () => system.now() - agoMs + skippedMs, monotonic, timer }, skip };
}

/** Starts a server. The queue's clock starts `agoMs` behind, and is right after `fill`, so its tasks have an age. */
export async function startFilled(
  fill: (queue: Queue, skip: Skip) => Promise<unknown>,
  { agoMs = 0, needsKeys = false } = {},
) {
  const { environment, skip } = lateEnvironment(agoMs);
  const queue = await openLocalQueue({ store: 'sqlite::memory:', environment });
  await fill(queue, skip);
  await skip(Math.max(0, Date.now() - environment.now()));
  const server = await createServer(queue, {
    leasedCount: (mostPerKey) => queue.leasedCount(mostPerKey),
    ...(needsKeys && { keys: queue.keys }),
  });
  return {
    url: await server.listen('127.0.0.1', 0),
    queue,
    async close() {
      await server.stop(0);
      await queue.stop();
    },
  };
}

export const startScene = (hosts: number, agoMs = 0) =>
  startFilled(
    async (queue) => {
      await addCrawl(queue, hosts);
      await addShop(queue);
    },
    { agoMs },
  );

export async function addCrawl(queue: Queue | HttpQueue, hosts: number): Promise<void> {
  const pages = (host: number): { payload: { url: string } }[] =>
    Array.from({ length: 1 + (host % 7) }, (_, index) => ({
      payload: { url: `https://host-${host}.example/${index}` },
    }));
  for (let host = 0; host < hosts; host += 500) {
    const some = Array.from({ length: Math.min(500, hosts - host) }, (_, index) => host + index);
    await Promise.all(some.map((one) => queue.enqueue(`crawl/host-${one}.example`, pages(one))));
  }
}

export async function addShop(queue: Queue): Promise<void> {
  const mails = (count: number, priority: number) =>
    Array.from({ length: count }, (_, index) => ({ payload: { to: `user-${index}@example.org` }, priority }));
  await queue.enqueue('mail/welcome', mails(240, 5));
  await queue.enqueue('mail/welcome', mails(60, 9));
  await queue.enqueue('mail/newsletter', mails(800, 2));
  await queue.pause('mail/newsletter');
  await queue.enqueue('reports/weekly', [{ payload: { week: 51 }, delayMs: 3_600_000 }]);
  const invoices = (first: number, count: number, priority: number) =>
    Array.from({ length: count }, (_, index) => ({
      payload: { invoice: first + index, customer: `customer-${(first + index) % 17}` },
      messageId: `invoice-${first + index}`,
      priority,
    }));
  await queue.enqueue('billing/invoices', [
    ...invoices(1_000, 60, 5),
    ...invoices(2_000, 20, 9),
    ...invoices(3_000, 9, 2),
  ]);
  await queue.setSchedule('reports/weekly', {
    topic: 'reports/weekly',
    pattern: '30 8 * * MON',
    timeZone: 'Europe/Berlin',
    payload: { kind: 'weekly' },
  });

  // One worker hangs with an invoice, the only one that may be worked on. Others send mails, and some mails fail.
  const [, ...paid] = await queue.lease({
    topics: ['billing/invoices'],
    max: 46,
    leaseMs: 3_600_000,
    worker: 'billing-2',
  });
  await queue.settle({ ack: paid.map(({ leaseId }) => ({ leaseId })) });
  await queue.configure('billing/invoices', { maxInFlight: 1 });
  const sent = await queue.lease({ topics: ['mail/welcome'], max: 100, leaseMs: 3_600_000, worker: 'mailer-1' });
  await queue.settle({
    ack: sent.slice(0, 70).map(({ leaseId }) => ({ leaseId, result: { sent: true } })),
    nack: sent.slice(70, 92).map(({ leaseId }, index) => ({
      leaseId,
      dead: true,
      reason: index % 3 === 0 ? `550 mailbox ${index} is full` : 'connect ETIMEDOUT smtp.example.org:25',
    })),
  });
}
