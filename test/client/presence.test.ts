/** Workers whose tasks return soon after they are gone, though their leases are long. */
import { expect, it, onTestFinished } from 'vitest';
import { createServer } from '../../src/http/server.ts';
import type { Queue } from '../../src/index.ts';
import { eventually, serverForTest } from '../http/support/server.ts';
import { startProxy } from './support/proxy.ts';
import { clientFor, heldHandler, untilState } from './support/queue.ts';

const HOUR_MS = 3_600_000;

/** Puts a task into a topic, and has a worker work on it for ever. */
async function busyWorker(queue: Queue, url: string, topic: string, key?: string) {
  const { id } = await queue.enqueue(topic, { payload: topic });
  const client = clientFor(url, { onError: () => {}, ...(key !== undefined && { key }) });
  const { handler, begun } = heldHandler();
  void client.subscriber(topic, { leaseMs: HOUR_MS, returnAfterMs: 500 }).run(handler);
  await begun;
  return { id: id!, client };
}

it('a worker that connects again keeps its tasks; one that does not loses them, and the attempt counts', async () => {
  const { queue, server, url } = await serverForTest();
  const proxy = await startProxy(url);
  const back = await busyWorker(queue, proxy.url, 'back');
  const gone = await busyWorker(queue, url, 'gone');
  await eventually(() => server.budgets.usage().connections.now >= 2);
  const before = proxy.connections;
  proxy.cut();
  await eventually(() => proxy.connections > before);
  gone.client.close();
  // The server stops to wait for the first worker before it stops to wait for this one.
  const lost = await untilState(queue, 'gone', gone.id, 'ready');
  expect(lost).toMatchObject({ attempt: 1, attempts: [{ outcome: 'lapsed', reason: 'lease ran out' }] });
  expect(await queue.task('back', back.id)).toMatchObject({ state: 'leased', attempt: 1 });
});

it('the longest valid name of a worker also works with returnAfterMs', async () => {
  const { queue, url } = await serverForTest();
  await queue.enqueue('t', { payload: 1 });
  const { handler, begun } = heldHandler();
  const options = { worker: `a${'€'.repeat(42)}z`, returnAfterMs: 500 };
  await Promise.race([clientFor(url).subscriber('t', options).run(handler), begun]);
  expect((await queue.tasks('t')).tasks).toMatchObject([{ state: 'leased' }]);
});

it('a server that stops takes back nothing', async () => {
  const { queue, url } = await serverForTest();
  const stopping = await createServer(queue);
  const stays = await busyWorker(queue, await stopping.listen('127.0.0.1', 0), 'stays');
  const gone = await busyWorker(queue, url, 'gone');
  await stopping.stop();
  gone.client.close();
  await untilState(queue, 'gone', gone.id, 'ready');
  expect(await queue.task('stays', stays.id)).toMatchObject({ state: 'leased' });
});

it('a key for some topics ends no leases of others', async () => {
  const { queue } = await serverForTest();
  const server = await createServer(queue, { keys: queue.keys });
  onTestFinished(() => server.stop(0));
  const { key } = await queue.keys.createKey({ name: 'mail', roles: ['consume'], prefixes: ['mail/'] });
  const { id } = await queue.enqueue('other', { payload: 1 });
  const mine = await busyWorker(queue, await server.listen('127.0.0.1', 0), 'mail/a', key);
  const { attempts } = await queue.task('mail/a', mine.id);
  await queue.lease({ topics: ['other'], worker: attempts[0]!.worker! });
  mine.client.close();
  await untilState(queue, 'mail/a', mine.id, 'ready');
  expect(await queue.task('other', id!)).toMatchObject({ state: 'leased' });
});
