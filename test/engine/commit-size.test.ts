/** A remote store refuses a commit that is too large, with the calls of all tenants in it. So no caller may make one (Q10). */
import { expect, test } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import { EngineQueue } from '../../src/engine/queue.ts';
import { MemoryStore } from '../../src/storage/memory.ts';
import type { Change } from '../../src/storage/store.ts';
import { Server } from './support/server.ts';

/** Starts a queue on a store that counts as remote. `commits` gets the changes of each commit. */
async function start() {
  const server = new Server();
  const store = new MemoryStore(server.tables, server.clock.environment.now);
  const [commit, commits] = [store.commit.bind(store), [] as (readonly Change[])[]];
  const remote = Object.assign(store, { shards: 2 });
  remote.commit = (changes, trimmed) => {
    commits.push(changes);
    return commit(changes, trimmed);
  };
  const options = { ...server.clock.environment, soon: setImmediate, scanner: false as const };
  return { server, commits, queue: await EngineQueue.start(remote, options, silentLogger) };
}

const largest = (commits: readonly (readonly Change[])[]): number => Math.max(...commits.map(({ length }) => length));

test('the names of topics and of their prefixes count towards the size of a commit', async () => {
  const { queue, commits } = await start();
  const topicOf = (call: number, at: number) => `${`${call}-${at}`.padEnd(230, '"')}/a/b/c/d/e/f/g`;
  const tasksOf = (call: number) => Array.from({ length: 200 }, (_, at) => ({ topic: topicOf(call, at), payload: 1 }));
  await Promise.all([0, 1, 2].map((call) => queue.enqueueMany(tasksOf(call))));
  // Each task writes ten rows with a name of 500 bytes. So each call fills a commit.
  expect(largest(commits)).toBeLessThan(2 * 200 * 10);
  await queue.stop();
});

test('long polls that wake together are spread over several commits', async () => {
  const { server, queue, commits } = await start();
  await queue.pause('t');
  for (let call = 0; call < 4; call++) await queue.enqueue('t', Array(1_000).fill({ payload: 1 }));
  const request = { max: 1_000, waitMs: 5_000, worker: '"'.repeat(128) };
  const polls = Promise.all([0, 1, 2, 3].map(() => queue.lease(request)));
  await server.settle();
  await queue.resume('t');
  expect((await polls).flat()).toHaveLength(4_000);
  expect(largest(commits)).toBeLessThan(3_000);
  await queue.stop();
});
