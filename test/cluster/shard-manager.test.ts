/** One shard manager on a database in memory, with a clock that the test moves. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import { HttpPeerTransport } from '../../src/cluster/http-peer-transport.ts';
import { Peers } from '../../src/cluster/peer-client.ts';
import { ShardManager } from '../../src/cluster/shard-manager.ts';
import { ShardMover } from '../../src/cluster/shard-mover.ts';
import { copyStore, unsealStore } from '../../src/copy/copy.ts';
import { joinKeyspace } from '../../src/storage/cassandra/open-store.ts';
import { SERVER } from '../../src/storage/cassandra/wide-tables.ts';
import { MemoryStore, MemoryTables } from '../../src/storage/memory.ts';
import { memoryKeyspace } from '../cassandra/memory-keyspace.ts';
import { manualEnvironment } from '../support/manual-environment.ts';

const IDLE_ENGINE = { prepare: async () => {}, enter: async () => {}, leave: <T>(release: () => T) => release() };

async function start(enter = async () => {}) {
  const { keyspace, store } = await memoryKeyspace();
  const peer = await joinKeyspace(keyspace);
  await peer.shardTable.announce(null, 'secret');
  const env = manualEnvironment();
  const onOwnersChanged = vi.fn();
  const manager = new ShardManager({
    ...{ store, env, log: silentLogger, peers: new Peers(env, new HttpPeerTransport({}, silentLogger)) },
    ...IDLE_ENGINE,
    enter,
    onOwnersChanged,
    onFenced() {},
    heartbeat: () => store.commit([], []),
  });
  onTestFinished(() => {
    manager.stop();
    return peer.close();
  });
  await manager.start();
  return { database: keyspace.database, env, manager, peer, store, onOwnersChanged };
}

test('a server that has started before a copy takes no shard of the sealed keyspace', async () => {
  const { keyspace, store: source } = await memoryKeyspace();
  const store = await joinKeyspace(keyspace);
  onTestFinished(() => store.close());
  const mover = new ShardMover({ store, env: manualEnvironment(), log: silentLogger, ...IDLE_ENGINE }, () => {});
  await copyStore(source, new MemoryStore(new MemoryTables(), Date.now));
  const plan = { take: [(await store.shardTable.view()).shards], give: new Map() };
  await expect(mover.move(plan)).rejects.toThrow('was moved to');
  expect([store.owns(0), mover.isSealed]).toEqual([false, true]);
  await unsealStore(source);
  await mover.move(plan);
  expect([store.owns(0), mover.isSealed]).toEqual([true, false]);
});

test('all requests during a slow poll share the next poll', async () => {
  const { database, env, manager } = await start();
  const { read } = database;
  const { promise: answers, resolve: answer } = Promise.withResolvers<void>();
  let polls = 0;
  database.read = (query) => {
    polls += Number(query.table === SERVER);
    return answers.then(() => read(query));
  };
  const requests: Promise<void>[] = [];
  while (requests.length < 10) {
    requests.push(manager.refresh());
    await env.advance(60);
  }
  answer();
  await Promise.all(requests);
  expect(polls).toBe(2);
});

test("a lease call that times out hides the peer only from its own key, until the peer's next heartbeat", async () => {
  const { env, manager, peer } = await start();
  const [{ detector }, { name }] = [manager, peer.shardTable];
  const [evil, good] = [
    { id: 'evil', share: 0.5 },
    { id: 'good', share: 0.5 },
  ];
  detector.suspect(name, evil, 2_000);
  expect([evil, good, null].map((key) => detector.isSuspect(name, key))).toEqual([true, false, false]);
  await peer.commit([], []);
  await Promise.all([manager.refresh(), env.advance(60)]);
  expect(detector.isSuspect(name, evil)).toBe(false);
});

test('waiting calls are told if an owner was presumed dead, and turns out to be alive', async () => {
  const { env, manager, peer, store, onOwnersChanged } = await start();
  const poll = () => Promise.all([manager.refresh(), env.advance(1_000)]);
  const released = store.shardTable.release([0]);
  await store.flushShards(released);
  await store.shardTable.give(released, peer.shardTable.name);
  // No failover happens, as if it were the turn of a third server.
  store.assertUnsealed = () => new Promise(() => {});
  do await poll();
  while (manager.ownerOf(0) !== null);
  onOwnersChanged.mockClear();
  await peer.commit([], []);
  await poll();
  expect(manager.ownerOf(0)?.name).toBe(peer.shardTable.name);
  expect(onOwnersChanged).toHaveBeenCalled();
});

test('a server is not ready while the load of a shard takes long', async () => {
  const loaded = Promise.withResolvers<void>();
  const { env, manager, peer, store } = await start(() => loaded.promise);
  const pollFor = async (seconds: number): Promise<void> => {
    for (let second = 0; second < seconds; second++) await Promise.all([manager.refresh(), env.advance(1_000)]);
  };
  await pollFor(1);
  expect(manager.unreadyReason).toBeNull();
  const released = store.shardTable.release([0]);
  await store.flushShards(released);
  await store.shardTable.give(released, peer.shardTable.name);
  await pollFor(25);
  expect([manager.isLoading, manager.unreadyReason]).toEqual([true, 'some topics have no server yet']);
  loaded.resolve();
  await pollFor(2);
  expect(manager.unreadyReason).toBeNull();
});

test('the time-out of lease calls doubles while a peer is slow, up to a limit, and falls after a fast minute', async () => {
  const { env, manager, peer } = await start();
  manager.stop();
  const [{ detector }, { name }] = [manager, peer.shardTable];
  const timeOut = (): number => {
    const ms = detector.leaseTimeoutMs(name);
    detector.suspect(name, null, ms);
    return ms;
  };
  expect([timeOut(), timeOut(), timeOut(), timeOut()]).toEqual([2_000, 4_000, 8_000, 8_000]);
  detector.noteLease(name, 20);
  expect(detector.leaseTimeoutMs(name)).toBe(8_000);
  await env.advance(60_000);
  detector.noteLease(name, 20);
  expect(detector.leaseTimeoutMs(name)).toBe(2_000);
});
