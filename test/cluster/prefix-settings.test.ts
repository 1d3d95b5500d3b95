/** The settings of a prefix hold on each server that owns topics, however recently it has got them (Q6, Q9). */
import { expect, test, vi } from 'vitest';
import { Greeter } from '../../src/cluster/greeter.ts';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { inCluster } from '../simulation/story.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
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

test('a server that joins after a pause follows it, although the row of the prefix reaches the tables late', () =>
  inCluster({ servers: 1, shards: 2, timeScale: 1_000 }, async ({ queue, loop, servers, data }) => {
    await fill(queue, namesOf('t/', 20));
    const [write, failsUntil] = [data.write.bind(data), loop.now + 10_000];
    vi.spyOn(data, 'write').mockImplementation((mutations, isReached) => {
      const fails = loop.now < failsUntil && mutations.some(({ table }) => table === wideTableOf('prefix'));
      return !fails && write(mutations, isReached);
    });
    await queue.pause('t/*');
    await servers.start(1);
    expect(await queue.lease({ topics: ['t/*'], waitMs: 1_000 })).toEqual([]);
  }));

test('a server follows a pause that comes between its join and its first shard', () => {
  // Only owners get the broadcast of a pause. The long period keeps the periodic refresh from hiding a missing read.
  setKnobs({ prefixRefreshMs: 600_000 });
  return inCluster({ servers: 1, shards: 2, timeScale: 1_000 }, async ({ queue, servers }) => {
    await fill(queue, namesOf('t/', 20));
    const { greet } = Greeter.prototype;
    // A joining server greets its peers after it has read the settings of prefixes.
    vi.spyOn(Greeter.prototype, 'greet').mockImplementationOnce(async function (this: Greeter, ...args) {
      await queue.pause('t/*');
      return greet.apply(this, args);
    });
    await servers.start(1);
    expect(await queue.lease({ topics: ['t/*'], waitMs: 1_000 })).toEqual([]);
  });
});
