/** A server that does not own shard 0 finds changed settings of prefixes in the store. */
import { expect, onTestFinished, test } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import { EngineQueue } from '../../src/engine/queue.ts';
import { PREFIXES_VERSION } from '../../src/engine/state/prefixes.ts';
import { MemoryStore } from '../../src/storage/memory.ts';
import type { PrefixRow } from '../../src/storage/tables.ts';
import { put } from '../storage/rows.ts';
import { Server } from './support/server.ts';

/** The name of a topic in shard 1 of 2. */
const TOPIC = 'p/a';

async function start() {
  const server = new Server();
  const { environment } = server.clock;
  const options = { ...environment, soon: queueMicrotask, scanner: false as const };
  const storeOf = (shard: number) =>
    Object.assign(new MemoryStore(server.tables, environment.now), { shards: 2, owns: (one: number) => one === shard });
  const [store, ownerStore] = [storeOf(1), storeOf(0)];
  // Only the last store on the tables may commit.
  store.commit = (...args) => ownerStore.commit(...args);
  const owner = await EngineQueue.start(ownerStore, options, silentLogger);
  const peer = await EngineQueue.start(store, options, silentLogger);
  onTestFinished(async () => void (await Promise.all([owner.stop(), peer.stop()])));
  const readPage = store.readPage.bind(store);
  let pages = 0;
  store.readPage = (table, ...rest) => {
    pages += Number(table === 'prefix');
    return readPage(table, ...rest);
  };
  /** Lets ten seconds pass. Returns the pages that the peer has read, and whether it has paused the topic. */
  const refresh = async () => {
    pages = 0;
    await server.pass(10_000);
    return { pages, isPaused: (await peer.configure(TOPIC, {})).settings.paused };
  };
  return { owner, ownerStore, refresh };
}

test('a server reads the settings of all prefixes only after a change', async () => {
  const { owner, refresh } = await start();
  expect(await refresh()).toEqual({ pages: 0, isPaused: false });
  await owner.pause('p/*');
  expect(await refresh()).toEqual({ pages: 1, isPaused: true });
  expect(await refresh()).toEqual({ pages: 0, isPaused: true });
});

test('a server finds a row that reaches the tables after the version', async () => {
  const { ownerStore, refresh } = await start();
  const insert = (row: Pick<PrefixRow, 'prefix' | 'settings'>) =>
    ownerStore.commit([put('prefix', null, { ...row, version: 1, generation: 0, revision: 0 })], []);
  await insert({ ...PREFIXES_VERSION, settings: '{}' });
  await refresh();
  await insert({ prefix: 'p/*', settings: '{"paused":true}' });
  expect(await refresh()).toEqual({ pages: 1, isPaused: true });
});
