/** All servers follow the settings of prefixes, and release those that are empty. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import { KNOBS } from '../../src/core/knobs.ts';
import { FREE_SLOT, PREFIXES_VERSION } from '../../src/engine/state/prefix-slots.ts';
import type { MemoryStore } from '../../src/storage/memory.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import type { PrefixRow } from '../../src/storage/tables.ts';
import { put } from '../storage/rows.ts';
import { ackAll } from '../support/queue.ts';
import { Server, started } from './support/server.ts';

/** The name of a topic in shard 1 of 2. */
const TOPIC = 'p/a';

async function start() {
  const server = new Server();
  const storeOf = (shard: number) => server.openStore({ shards: 2, owns: (one: number) => one === shard });
  const [store, ownerStore] = [storeOf(1), storeOf(0)];
  // Only the last store on the tables may commit.
  store.commit = (...args) => ownerStore.commit(...args);
  const owner = await server.startOn(ownerStore, { scanner: false });
  const peer = await server.startOn(store, { scanner: false });
  onTestFinished(async () => void (await Promise.all([owner.stop(), peer.stop()])));
  const reads = vi.spyOn(store, 'readPage');
  /** Lets ten seconds pass. Returns the pages that the peer has read, and whether it has paused the topic. */
  const refresh = async () => {
    reads.mockClear();
    await server.pass(10_000);
    const pages = reads.mock.calls.filter(([table]) => table === 'prefix').length;
    return { pages, isPaused: (await peer.configure(TOPIC, {})).settings.paused };
  };
  return { server, owner, peer, ownerStore, refresh };
}

test('a server reads only the prefixes that have changed', async () => {
  const { owner, refresh } = await start();
  expect(await refresh()).toEqual({ pages: 0, isPaused: false });
  for (const round of [1, 2]) {
    for (let job = 1; job < KNOBS.recentPrefixChanges; job++) await owner.configure(`q/${job}/*`, { weight: round });
    await owner.configure('p/*', { paused: round === 1 });
    expect(await refresh()).toEqual({ pages: 0, isPaused: round === 1 });
  }
});

test('a server reads all prefixes once if it has missed more changes than the store lists', async () => {
  const { owner, refresh } = await start();
  await owner.pause('p/*');
  for (let job = 0; job < KNOBS.recentPrefixChanges; job++) await owner.pause(`q/${job}/*`);
  const pages = Math.ceil((KNOBS.recentPrefixChanges + 2) / KNOBS.sharedPageRows);
  expect(await refresh()).toEqual({ pages, isPaused: true });
  expect(await refresh()).toEqual({ pages: 0, isPaused: true });
});

test.each([
  { recent: '1:1', pages: 0 },
  { recent: '', pages: 1 },
])('a server finds a row that reaches the tables after the version, with $recent listed', async ({ recent, pages }) => {
  const { ownerStore, refresh } = await start();
  const insert = (row: Partial<PrefixRow>) =>
    ownerStore.commit([put('prefix', null, { ...FREE_SLOT, slot: 1, version: 1, ...row })], []);
  await insert({ ...PREFIXES_VERSION, recent });
  await refresh();
  await insert({ prefix: 'p/*', settings: '{"paused":true}' });
  expect(await refresh()).toEqual({ pages, isPaused: true });
});

const PAUSED = { ...FREE_SLOT, slot: 1, version: 1, incarnation: 1, prefix: 'p/*', settings: '{"paused":true}' };
const prefixesIn = async (store: MemoryStore) =>
  (await store.readPage('prefix', PREFIXES_VERSION, 100)).rows.map(({ prefix }) => prefix);

test('Q10: a tenant can configure any number of prefixes in turn, also across restarts', async () => {
  const smallHeap = { topicBytes: 256 * 1024 };
  const server = await started(smallHeap);
  for (let job = 0; job < 30; job++) {
    await server.queue.checkPrefixQuota(`a/${job}/*`, ['a/']);
    await server.queue.configure(`a/${job}/*`, { paused: true, ...(job % 2 === 0 && { ordered: true }) });
    await server.queue.configure(`a/${job}/*`, { paused: false, unset: ['ordered'] });
    if (job % 3 === 0) await server.restart(smallHeap);
    await server.pass(KNOBS.emptyPrefixMs);
  }
  expect(await prefixesIn(server.store)).toEqual(['']);
  const walks = await server.store.read(
    'prefixWalk',
    [1, 2].map((slot) => ({ slot, shard: 0 })),
  );
  expect(walks).toMatchObject([{ nextTopic: null }, null]);
});

test('a prefix keeps its slot if it has new settings, or has freed message ids', async () => {
  const server = await started();
  for (const prefix of ['a/*', 'b/*', 'c/*']) await server.queue.resume(prefix);
  await server.queue.pause('a/*');
  await server.queue.purge('b/*', { forget: true });
  await server.pass(KNOBS.emptyPrefixMs);
  expect(await prefixesIn(server.store)).toEqual(['a/*', 'b/*', '']);
});

test('a prefix keeps its slot until all shards have finished its walk', async () => {
  const { server, owner, peer, ownerStore } = await start();
  await peer.stop();
  await owner.configure('p/*', { ordered: true });
  await owner.configure('p/*', { unset: ['ordered'] });
  await server.pass(3 * KNOBS.emptyPrefixMs);
  expect(await prefixesIn(ownerStore)).toEqual(['p/*']);
});

test('a server that has missed a resume ends the pause when the slot is reused', async () => {
  const { peer } = await start();
  await peer.applyPrefix(PAUSED);
  await peer.enqueue(TOPIC, { payload: 1 });
  await peer.applyPrefix({ ...PAUSED, version: 4, incarnation: 4, prefix: 'q/*' });
  expect(await peer.lease()).toHaveLength(1);
});

test("late rows of a prefix's former slot do not change its settings", async () => {
  const { peer, refresh } = await start();
  await peer.applyPrefix({ ...PAUSED, slot: 2, incarnation: 4 });
  await peer.applyPrefix({ ...PAUSED, version: 2, settings: '{}' });
  await peer.applyPrefix({ ...FREE_SLOT, slot: 1, version: 3 });
  expect(await refresh()).toMatchObject({ isPaused: true });
});

test('a new owner builds on the last change of its predecessor, which it has not read yet', async () => {
  const { owner, ownerStore } = await start();
  const count = { ...FREE_SLOT, ...PREFIXES_VERSION, version: 1 };
  await ownerStore.commit([put('prefix', null, PAUSED), put('prefix', null, count)], []);
  await owner.pause('q/*');
  expect((await owner.configure('p/*', { weight: 2 })).settings).toMatchObject({ paused: true, weight: 2 });
  expect(await prefixesIn(ownerStore)).toEqual(['p/*', 'q/*']);
});

test('a refresh finds a change that has the same version as one that was rolled back', async () => {
  const { server, queue, store } = await started();
  const refusal = Promise.withResolvers<void>();
  const commit = vi.spyOn(store, 'commit').mockReturnValueOnce(refusal.promise);
  const configuring = queue.configure('p/*', { weight: 3 });
  await server.settle();
  const [changes] = commit.mock.calls[0]!;
  // Reads see the commit in flight.
  vi.spyOn(store, 'read').mockResolvedValueOnce([{ ...FREE_SLOT, ...PREFIXES_VERSION, version: 1 }]);
  vi.spyOn(store, 'readPage').mockResolvedValueOnce({
    rows: changes.map(({ after }) => after as PrefixRow),
    last: null,
  });
  await queue.prepareForShards(silentLogger);
  refusal.reject(new StoreUnavailableError('no quorum'));
  await expect(configuring).rejects.toMatchObject({ code: 'store-unavailable' });

  // Another server makes the change.
  server.tables.apply(changes);
  await queue.prepareForShards(silentLogger);
  await queue.enqueue(TOPIC, { payload: 1 });
  expect((await queue.topic(TOPIC)).settings.weight).toBe(3);
});

test('Q6: a task that survives the purge of its prefix keeps its message id, also after it has ended', async () => {
  const { queue } = await started();
  const task = { payload: 1, messageId: 'm' };
  const { id } = await queue.enqueue('p/t', task);
  // The last step of a purge, which has passed this topic before the enqueue.
  await queue.freeMessageIds('p/*', null);
  expect(await queue.taskByMessageId('p/t', 'm')).toMatchObject({ id });
  await ackAll(queue, await queue.lease());
  expect(await queue.enqueue('p/t', task)).toMatchObject({ deduplicated: true, settled: true });
});
