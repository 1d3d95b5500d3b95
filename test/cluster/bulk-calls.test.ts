/** Calls that change tasks on all servers, and count them. */
import { expect, onTestFinished, test, vi } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { Router } from '../../src/cluster/router.ts';
import { startServers } from './support/servers.ts';

test.each<[string, (queue: Queue) => Promise<number>]>([
  ['discard', async (queue) => (await queue.discardDeadLetters({ prefix: 't/', reason: 'broken' })).discarded],
  ['redrive', async (queue) => (await queue.redrive('t/*')).redriven],
])('a %s counts all dead letters, also if shards move during the call', async (_, change) => {
  const { servers, topicAt } = await startServers(2);
  for (const server of servers) {
    const topic = await topicAt(server, 't/');
    await server.queue.enqueue(topic, { payload: 1, maxAttempts: 1 });
    const [task] = await server.queue.lease({ topics: [topic] });
    await server.queue.settle({ nack: [{ leaseId: task!.leaseId, reason: 'broken' }] });
  }
  // The first server does its part, and then reports that its shards have changed.
  const { share } = Router.prototype;
  const moved = vi.spyOn(Router.prototype, 'share').mockImplementationOnce(async function (this: Router, ...args) {
    return { ...(await share.apply(this, args)), shards: [] };
  });
  onTestFinished(() => moved.mockRestore());
  expect(await change(servers[0]!.queue)).toBe(2);
});
