/** A server that hands over a shard stops serving its topics at once, and evicts them in steps (Q10). */
import { expect, test, vi } from 'vitest';
import { shardOf } from '../../src/core/message-keys.ts';
import { nackAll } from '../support/queue.ts';
import { Server } from './support/server.ts';

const TOPICS = 2_500;

test('a handover hides all topics at once, evicts them in steps, and can be reversed in between', async () => {
  const server = new Server();
  let isOwner = true;
  const store = server.openStore({ owns: () => isOwner });
  let heldTurns: (() => void)[] | null = null;
  const soon = (call: () => void): void => void (heldTurns?.push(call) ?? queueMicrotask(call));
  const queue = await server.startOn(store, { soon });
  await Promise.all(Array.from({ length: TOPICS }, (_, index) => queue.enqueue(`p/${index}`, { payload: index })));

  const evictionSteps: (() => void)[] = [];
  heldTurns = evictionSteps;
  queue.releaseShards(() => (isOwner = false));
  heldTurns = null;
  expect(queue.status()).toMatchObject({ ready: 0, residentTopics: TOPICS - 1_000 });
  expect(await queue.lease({ max: 10 })).toEqual([]);
  await expect(queue.enqueue(`p/${TOPICS - 1}`, { payload: 0 })).rejects.toMatchObject({ code: 'not-owner' });

  isOwner = true;
  await queue.loadShards([0]);
  for (const step of evictionSteps) step();
  await server.settle();
  expect(queue.status()).toMatchObject({ ready: TOPICS, activeTopics: TOPICS });
  expect(await queue.lease({ max: 1_000 })).toHaveLength(1_000);
});

test("a call on several shards caches no row of another server's shard", async () => {
  const server = new Server();
  const topicIn = (shard: number): string => [...'abcdef'].find((topic) => shardOf(topic, 2) === shard)!;
  const task = (shard: number) => ({ topic: topicIn(shard), payload: 1, messageId: 'm' });
  const start = async (owns: (shard: number) => boolean) => {
    const store = server.openStore({ shards: 2, owns });
    return { store, queue: await server.startOn(store) };
  };
  const owned = new Set([0]);
  const first = await start((shard) => owned.has(shard));
  await expect(first.queue.enqueueMany([task(0), task(1)])).rejects.toMatchObject({ code: 'not-owner' });
  const second = await start((shard) => shard === 1);
  await second.queue.enqueueMany([task(1)]);

  server.tables.owner = first.store;
  owned.add(1);
  await first.queue.loadShards([1]);
  expect(await first.queue.enqueueMany([task(1)])).toMatchObject([{ deduplicated: true }]);
});

test('a fenced engine refuses a long poll, so that its caller does not spin', async () => {
  const server = new Server();
  const fenced = await server.start();
  const { store } = server;
  await server.start();
  await expect(fenced.enqueue('a', { payload: 1 })).rejects.toThrow();
  // On Cassandra, an empty lease makes no commit that could fail.
  vi.spyOn(store, 'commit').mockResolvedValue();
  await expect(fenced.leaseUntil({ waitMs: 1_000 }, undefined)).rejects.toMatchObject({ code: 'shutting-down' });
});

test('cached query results end when the shards of a server change', async () => {
  const server = new Server();
  let [isOwner, ticks] = [true, 0];
  const store = server.openStore({ owns: () => isOwner });
  // A scan is cached for a multiple of its duration, so time has to pass in it.
  const queue = await server.startOn(store, { monotonic: () => ticks++ });
  await queue.enqueue('mail', { payload: 1 });
  await nackAll(queue, await queue.lease({}), { dead: true });
  const read = store.readRange.bind(store);
  store.readRange = (...range) => read(...range).finally(() => (ticks += 1_000));
  const counts = [(await queue.deadLetterSummary({})).dead];
  queue.releaseShards(() => (isOwner = false));
  counts.push((await queue.deadLetterSummary({})).dead);
  isOwner = true;
  await queue.loadShards([0]);
  counts.push((await queue.deadLetterSummary({})).dead);
  expect(counts).toEqual([1, 0, 1]);
});
