import { expect, onTestFinished, test } from 'vitest';
import { inCalmCluster } from './world/calm-cluster.ts';
import { setKnobs } from './world/knobs.ts';

test("`order: 'priority'` finds a parked topic behind several pages of stale index entries, on any server", async () => {
  setKnobs({ indexPageTopics: 2, deletionsPerMarker: 1, prioritySteps: 20, searchSteps: 2 });
  onTestFinished(() => setKnobs());
  const tasksIn = (prefix: string, count: number, priority: number) =>
    Array.from({ length: count }, (_, index) => ({ topic: `${prefix}${index}`, payload: 1, priority }));
  const budgets = { cacheBytes: 0, spareTopics: 0 };
  const [task] = await inCalmCluster({ servers: 2, shards: 2, topicBytes: 0, budgets }, async (loop, servers) => {
    await servers.direct((queue) => queue.enqueueMany(tasksIn('a/', 20, 9)));
    await loop.sleep(10_000);
    await servers.direct((queue) => queue.purge('a/*'));
    await loop.sleep(10_000);
    await servers.direct((queue) => queue.enqueueMany([...tasksIn('b/', 1, 9), ...tasksIn('c/', 4, 0)]));
    await loop.sleep(10_000);
    return servers.direct((queue) => queue.lease({ order: 'priority' }));
  });
  expect(task?.topic).toBe('b/0');
});
