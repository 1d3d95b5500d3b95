/** A full prefetch buffer does not starve the tasks that cannot be prefetched (Q8). */
import { expect, onTestFinished, test } from 'vitest';
import { Client } from '../../src/client/index.ts';
import { deferred } from '../../src/engine/util/deferred.ts';
import { started } from '../testing/support/testing.ts';

test.each([{ maxInFlight: 100 }, { maxRunMs: 60_000 }, { maxAttempts: 1 }])('a topic with %j', async (limited) => {
  const queue = await started({ settings: { limited } });
  const client = new Client(queue);
  onTestFinished(() => client.close());
  await queue.enqueue('bulk', Array(200).fill({ payload: 1 }));
  const served = deferred<string>();
  let count = 0;
  void client.subscriber('*', { prefetch: 50 }).run(async ({ topic }) => {
    if (topic === 'limited') served.resolve(topic);
    else await queue.enqueue(++count === 100 ? 'limited' : 'bulk', { payload: 1 });
  });
  expect(await served.promise).toBe('limited');
});
