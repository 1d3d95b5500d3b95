/** The standby thread's program, and its failure. `blocking.test.ts` shows the thread at work. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { Worker } from 'node:worker_threads';
import { expect, test } from 'vitest';
import { generate, TARGET } from '../../scripts/standby-program.ts';
import { serverForTest } from '../http/support/server.ts';
import { clientFor } from './support/queue.ts';

test('the program is up to date; if not, run `npm run generate:standby`', () => {
  expect(readFileSync(TARGET, 'utf8')).toBe(generate());
});

test('if the thread fails, each client reports it once and works on, and a later client starts a new one', async () => {
  const { url } = await serverForTest();
  const reports: unknown[] = [];
  const startWorker = (topic: string) => {
    const client = clientFor(url, { onError: (error, { during }) => reports.push([topic, during, error]) });
    void client.subscriber(topic).run(() => 'done');
    return async () => (await client.publisher().publish(topic, 1)).result();
  };
  const nextThread = () => {
    const { promise, resolve } = Promise.withResolvers<Worker>();
    process.once('worker', resolve);
    return promise;
  };
  const first = nextThread();
  const workers = ['a', 'b'].map(startWorker);
  for (const runTask of workers) await runTask();

  const thread = await first;
  // The program throws, because this message has no port.
  thread.postMessage(null);
  const [cause] = await once(thread, 'error');
  for (const runTask of workers) expect(await runTask()).toBe('done');

  const second = nextThread();
  expect(await startWorker('c')()).toBe('done');
  expect(await second).not.toBe(thread);
  const error = expect.objectContaining({ message: expect.stringMatching(/^failed to run the standby thread/), cause });
  expect(reports).toEqual(['a', 'b'].map((topic) => [topic, 'extend', error]));
});
