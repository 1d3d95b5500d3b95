/** The settings of a prefix hold on each server that owns topics, however recently it has got them (Q6, Q9). */
import { expect, test } from 'vitest';
import { SOON, startServers } from './support/servers.ts';

test('a new owner follows the settings and the purge of a prefix that it has not been told of', async () => {
  const { servers, startOne } = await startServers(1);
  const first = servers[0]!.queue;
  const tasks = Array.from({ length: 20 }, (_, index) => ({ topic: `t/${index}`, payload: 1, messageId: 'm' }));
  await first.enqueueMany(tasks);
  const { queue: second, url } = await startOne();
  await first.pause('t/*');
  await first.purge('t/*', { forget: true });
  await second.reachableAt(url);
  await expect.poll(() => second.status().shards.owned, SOON).toBeGreaterThan(0);
  expect(await second.enqueueMany(tasks)).toMatchObject(tasks.map(() => ({ deduplicated: false })));
  expect(await second.lease({ topics: ['t/*'] })).toEqual([]);
  expect((await second.configure('t/*', { maxAttempts: 3 })).settings.paused).toBe(true);
});
