/** A worker whose calls the queue refuses for a while, as during a change of its API key. */
import { expect, it } from 'vitest';
import { QueueError } from '../../src/client/index.ts';
import { deferred } from '../../src/engine/util/deferred.ts';
import { tasksOf } from '../support/queue.ts';
import { startTapped } from './support/queue.ts';

const quiet = { onError: () => {} };
const refuse = () => Promise.reject(new QueueError('unauthenticated'));

it('the busy slots of a run that has failed take no task from a later run', async () => {
  let leases = 0;
  const { client, queue } = await startTapped(
    (queue) => ({ lease: (request) => (++leases === 2 ? refuse() : queue.lease(request)) }),
    quiet,
  );
  await queue.enqueue('t', tasksOf(1));
  const subscriber = client.subscriber('t');
  const result = deferred<string>();
  await expect(subscriber.run(() => result.promise, { concurrency: 2 })).rejects.toThrow('unauthenticated');
  result.resolve('old');
  await queue.drained('t');
  void subscriber.run(() => 'new');
  expect(await (await client.publisher().publish('t', 1)).result()).toBe('new');
});

it('a refused ack makes no dead letter if the result is not the cause', async () => {
  let settles = 0;
  const { client, queue } = await startTapped(
    (queue) => ({ settle: (request) => (++settles === 1 ? refuse() : queue.settle(request)) }),
    quiet,
  );
  await queue.configure('t', { backoffMs: 0 });
  void client.subscriber('t').run(({ attempt }) => attempt);
  expect(await (await client.publisher().publish('t', 1)).result()).toBe(2);
});
