/** A remote store refuses a commit that is too large, with the calls of all tenants in it. So no caller may make one (Q10). */
import { expect, test, vi } from 'vitest';
import { Server } from './support/server.ts';

/** Starts a queue on a store that counts as remote. `largestCommit` counts changes. */
async function start() {
  const server = new Server();
  const store = server.openStore({ shards: 2 });
  const commit = vi.spyOn(store, 'commit');
  const largestCommit = (): number => Math.max(...commit.mock.calls.map(([changes]) => changes.length));
  return { server, largestCommit, queue: await server.startOn(store, { soon: setImmediate, scanner: false }) };
}

test('the names of topics and of their prefixes count towards the size of a commit', async () => {
  const { queue, largestCommit } = await start();
  const topicOf = (call: number, at: number) => `${`${call}-${at}`.padEnd(230, '"')}/a/b/c/d/e/f/g`;
  const tasksOf = (call: number) => Array.from({ length: 200 }, (_, at) => ({ topic: topicOf(call, at), payload: 1 }));
  await Promise.all([0, 1, 2].map((call) => queue.enqueueMany(tasksOf(call))));
  // Each task writes ten rows with a name of 500 bytes. So each call fills a commit.
  expect(largestCommit()).toBeLessThan(2 * 200 * 10);
  await queue.stop();
});

test('an enqueue into topics with very many prefixes goes in steps, and its retry stores nothing', async () => {
  const { queue, largestCommit } = await start();
  const tasks = Array.from({ length: 1_000 }, (_, at) => ({ topic: `${at}/a/b/c/d/e/f/g/t`, payload: 1 }));
  const options = { producer: { id: 'p', sequence: 0 } };
  const results = await queue.enqueueMany(tasks, options);
  expect(largestCommit()).toBeLessThan(3_000);
  expect(await queue.enqueueMany(tasks, options)).toEqual(results);
  await queue.stop();
});

test('long polls that wake together are spread over several commits', async () => {
  const { server, queue, largestCommit } = await start();
  await queue.pause('t');
  for (let call = 0; call < 4; call++) await queue.enqueue('t', Array(1_000).fill({ payload: 1 }));
  const request = { max: 1_000, waitMs: 5_000, worker: '"'.repeat(128) };
  const polls = Promise.all([0, 1, 2, 3].map(() => queue.lease(request)));
  await server.settle();
  await queue.resume('t');
  expect((await polls).flat()).toHaveLength(4_000);
  expect(largestCommit()).toBeLessThan(3_000);
  await queue.stop();
});
