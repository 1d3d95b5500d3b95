/** The lease grace protects the workers that could not extend their leases. It must not protect a dead worker for ever. */
import { expect, test } from 'vitest';
import { shardOf } from '../../src/core/message-keys.ts';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { inCluster, type Story } from './story.ts';
import { tokenOfRow } from './wide-column/memory-database.ts';
import { ABANDONED_MS, LEASE_GRACE_MS } from './world/deployment.ts';

const SHARDS = 4;
const TOPICS = Array.from({ length: 20 }, (_, index) => `t${index}`);
/** A topic in shard 0, which is the last shard that a server gives away. */
const TOPIC = TOPICS.find((name) => shardOf(name, SHARDS) === 0)!;

/** Leases a task for 5 s on a single server, and runs `story`. Then checks that the lease has lasted or has run out. */
const expectLeaseTo = (fate: 'last' | 'run out', story: Story) =>
  inCluster({ servers: 1, shards: SHARDS, timeScale: 1_000, topicBytes: 2 ** 30 }, async (cluster) => {
    const { loop, queue } = cluster;
    await loop.sleep(LEASE_GRACE_MS);
    await queue.enqueueMany(TOPICS.map((topic) => ({ topic, payload: 1 })));
    expect(await queue.lease({ topics: [TOPIC], leaseMs: 5_000 })).toHaveLength(1);
    await story(cluster);
    expect((await queue.topic(TOPIC)).counts.leased).toBe(fate === 'last' ? 1 : 0);
  });

test('a lease outlasts a long outage of the store', () =>
  expectLeaseTo('last', async ({ loop, cassandra }) => {
    cassandra.outages.set(null, 'refused');
    await loop.sleep(120_000);
    cassandra.outages.clear();
    await loop.sleep(3_000);
  }));

test("a lease runs out on a server whose machine's clock is an hour ahead", () =>
  inCluster({ servers: 3, shards: SHARDS, timeScale: 1_000, aheadMs: -3_600_000 }, async ({ loop, servers }) => {
    expect(servers.running.some(({ process }) => process.environment.now() > servers.clock + 60_000)).toBe(true);
    const { queue } = servers.running[0]!;
    await queue.enqueueMany(TOPICS.map((topic) => ({ topic, payload: 1 })));
    await queue.lease({ max: TOPICS.length, leaseMs: 5_000 });
    await loop.sleep(2 * LEASE_GRACE_MS);
    expect((await queue.topic('*')).counts.leased).toBe(0);
  }));

test('a lease runs out while other shards keep moving', () =>
  expectLeaseTo('run out', async ({ loop, servers }) => {
    for (let round = 0; round < 3; round++) {
      servers.add();
      await loop.sleep(3_000);
      await servers.stop(servers.running[1]!, { isReplaced: false });
    }
  }));

test.each([
  ['lasts if it is overdue by less than an hour', ABANDONED_MS - 60_000, 1],
  ['runs out if it is overdue by more', ABANDONED_MS + 60_000, 0],
])('on servers that live only for seconds, a lease %s', (_, pauseMs, leased) =>
  inCluster({ servers: 1, shards: SHARDS, timeScale: 1_000 }, async ({ queue, loop, servers }) => {
    await queue.enqueue(TOPIC, { payload: 1 });
    await queue.lease({ leaseMs: 1_000 });
    for (let life = 0; life < 3; life++) {
      await servers.stopAll();
      await loop.sleep(pauseMs / 3);
      await servers.start(1);
      await loop.sleep(2_000);
    }
    expect((await servers.direct((queue) => queue.topic(TOPIC))).counts.leased).toBe(leased);
  }),
);

test('a lease runs out on a store whose commits are always late', () =>
  expectLeaseTo('run out', async ({ loop, running, cassandra }) => {
    cassandra.faults.delay = () => 1_100;
    for (const end = loop.now + 150_000; loop.now < end;) await running[0]!.queue.enqueue(TOPIC, { payload: 1 });
  }));

test('a lease runs out while large payloads go to silent partitions', () =>
  expectLeaseTo('run out', async ({ loop, running, cassandra }) => {
    const topics = TOPICS.filter((name) => name !== TOPIC).slice(0, 5);
    await loop.sleep(2_000);
    const silent = topics.map((topic) => tokenOfRow(wideTableOf('task'), { topic, segment: 0 }));
    cassandra.noQuorum = 'silent';
    cassandra.data.hasQuorum = (token) => !silent.includes(token);
    for (const topic of topics)
      await Promise.all([running[0]!.queue.enqueue(topic, { payload: 'x'.repeat(20_000) }), loop.sleep(2_000)]);
  }));

test.each([
  ['no forged lease ids', 0],
  ['forged lease ids', 30],
])('a worker keeps its lease while the new owner cannot read the topic, with %s', (_, calls) =>
  inCluster({ servers: 1, shards: SHARDS, timeScale: 1_000 }, async ({ loop, servers, cassandra }) => {
    await servers.direct((queue) => queue.enqueue(TOPIC, { payload: 1 }));
    const [task] = await servers.direct((queue) => queue.lease({ topics: [TOPIC], leaseMs: 5_000 }));
    await servers.stopAll();
    cassandra.data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('task'), { topic: TOPIC, segment: 0 });
    await servers.start(1);
    const { queue } = servers.running[0]!;
    const ack = () => queue.settle({ ack: [{ leaseId: task!.leaseId }] });
    await loop.sleep(2 * LEASE_GRACE_MS);
    await expect(ack()).rejects.toMatchObject({ code: 'store-unavailable' });
    for (let call = 0; call < calls; call++) {
      const ids = Array.from({ length: 1_000 }, (_, index) => `${call}-${index}`.padEnd(22, 'x'));
      await expect(
        queue.settle({ ack: ids.map((id) => ({ leaseId: id + task!.leaseId.slice(22) })) }),
      ).rejects.toThrow();
    }
    cassandra.data.hasQuorum = () => true;
    await queue.topic(TOPIC);
    await loop.sleep(3_000);
    expect(await ack()).toMatchObject({ ack: [{ ok: true }] });
  }),
);

test.each([1, 4, 7])('the scanner leaves a lease of %d s to the reaper when its grace ends', (seconds) =>
  inCluster(
    { servers: 1, shards: 2, timeScale: 0.05, topicBytes: 2 ** 30 },
    async ({ queue, loop, cassandra: { faults } }) => {
      await queue.enqueue(TOPIC, { payload: 1 });
      await queue.lease({ leaseMs: 1_000 * seconds });
      for (let call = 0; call < 70; call++, await loop.sleep(1_000)) {
        if (call % 5 === 0) faults.delay = () => 1_100;
        loop.after(10, () => (faults.delay = () => 1));
        await queue.enqueue('other', { payload: 1 });
      }
      expect(queue.status()).toMatchObject({ leased: 0, repairs: 0 });
    },
  ),
);
