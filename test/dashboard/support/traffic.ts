/** The tasks of a small shop, for pictures: mails, web hooks, thumbnails and a crawl. Time passes through `pass`. */
import type { LeasedTask, Queue } from '../../../src/api/queue.ts';

const TENANTS = ['acme', 'globex', 'initech', 'umbrella', 'hooli'];
const NAMES = ['ada', 'grace', 'linus', 'barbara', 'edsger', 'margaret'];
const WORKERS = { 'mailer-1': 'mail/*', 'hooks-1': 'hooks/*', 'images-1': 'images/*', 'crawler-1': 'crawl/*' };

const any = <T>(all: readonly T[]): T => all[Math.floor(Math.random() * all.length)]!;
const some = <T>(about: number, make: () => T): T[] =>
  Array.from({ length: Math.ceil(about * (0.8 + 0.4 * Math.random())) }, make);

const stackOf = (head: string, ...frames: string[]): string =>
  [head, ...frames.map((frame) => `    at ${frame}`)].join('\n');

/** How an attempt fails. Null: it succeeds. */
function failureOf({ topic, payload, attempt }: LeasedTask) {
  if (Math.random() > (attempt > 1 ? 0.3 : 0.025)) return null;
  if (topic.startsWith('hooks/')) {
    const reason = `POST https://hooks.${topic.slice(6)}.example/in failed: 503`;
    const stack = stackOf(
      `HttpError: ${reason}`,
      'deliver (/app/src/hooks.js:42:11)',
      'async handle (/app/src/worker.js:18:5)',
    );
    return { reason, error: { name: 'HttpError', stack } };
  }
  if (!topic.startsWith('mail/')) return { reason: 'connect ETIMEDOUT 203.0.113.7:443' };
  const reason = `Could not send the mail to ${(payload as { to: string }).to}`;
  const stack = stackOf(
    `MailError: ${reason}`,
    'send (/app/src/mailer.js:87:13)',
    'async handle (/app/src/worker.js:12:5)',
  );
  const causes = [{ name: 'SmtpError', code: '550', message: 'Mailbox is full' }];
  return { reason, error: { name: 'MailError', code: 'EENVELOPE', stack, causes } };
}

let orders = 48_000;

/**
 * Enqueues tasks and works on them for about ten seconds.
 * @param load the number of tasks for each topic
 * @param slowness how much longer than usual the thumbnails take
 */
export async function runTraffic(
  queue: Queue,
  pass: (ms: number) => Promise<unknown>,
  load: number,
  slowness: number,
): Promise<void> {
  const mail = () => ({
    payload: { to: `${any(NAMES)}@example.org`, order: ++orders },
    messageId: `receipt-${orders}`,
    maxAttempts: 2,
  });
  await Promise.all([
    queue.enqueue('mail/receipt', some(load, mail)),
    queue.enqueue(
      `hooks/${any(TENANTS)}`,
      some(load, () => ({
        payload: { event: 'order.paid', order: orders - Math.floor(Math.random() * 20) },
        maxAttempts: 2,
      })),
    ),
    queue.enqueue(
      'images/thumbnails',
      some(load / 2, () => ({ payload: { image: `products/${Math.floor(Math.random() * 9_000)}.jpg` } })),
    ),
  ]);
  const waitMs = 200 + 60 * load + 200 * Math.random();
  await pass(waitMs);
  const leases = Object.entries(WORKERS).map(([worker, topic]) =>
    queue.lease({ topics: [topic], max: Math.ceil(load * 1.3), worker }),
  );
  const [mails, hooks, images, pages] = await Promise.all(leases);
  let passedMs = waitMs;
  for (const [tasks, ms] of [
    [[...mails!, ...hooks!], 150],
    [pages!, 300],
    [images!, 400 * slowness],
  ] as const) {
    const runMs = ms * (0.8 + 0.4 * Math.random());
    passedMs += runMs;
    await pass(runMs);
    const outcomes = tasks.map((task) => ({ leaseId: task.leaseId, failure: failureOf(task) }));
    if (outcomes.length === 0) continue;
    await queue.settle({
      ack: outcomes.flatMap(({ leaseId, failure }) => (failure === null ? [{ leaseId }] : [])),
      nack: outcomes.flatMap(({ leaseId, failure }) => (failure === null ? [] : [{ leaseId, ...failure }])),
    });
  }
  await pass(10_000 - passedMs);
}
