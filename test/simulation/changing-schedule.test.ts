/** A schedule or its owner changes at the moment of a firing, on a simulated Cassandra. */
import { expect, test, vi } from 'vitest';
import { Peers } from '../../src/cluster/peer-client.ts';
import { QueueError } from '../../src/core/errors.ts';
import { shardOf } from '../../src/core/message-keys.ts';
import { EngineQueue } from '../../src/engine/engine-queue.ts';
import { CassandraStore } from '../../src/storage/cassandra/store.ts';
import { JOURNAL, wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { PartitionTimeoutError, StoreUnavailableError } from '../../src/storage/store.ts';
import { ackAll } from '../support/queue.ts';
import { inCluster } from './story.ts';
import { MemoryDatabase, tokenOfRow } from './wide-column/memory-database.ts';
import { DAY_MS } from './world/deployment.ts';
import { setKnobs } from './world/knobs.ts';

test('overlapping changes of the topic fire no time twice', () =>
  inCluster({ servers: 2, shards: 4 }, async ({ queue, loop, cassandra }) => {
    cassandra.faults.delay = () => 5;
    for (let earlyMs = 0; earlyMs < 90; earlyMs += 4) {
      const name = `s${earlyMs}`;
      const set = (topic: string) =>
        queue.setSchedule(name, { topic: `${name}/${topic}`, pattern: '* * * * * *', payload: 1 });
      await set('old');
      await loop.sleep(2_000 - (cassandra.now() % 1_000) - earlyMs);
      await Promise.all([set('new'), loop.sleep(5).then(() => set('new'))]);
      await loop.sleep(400);
      await queue.deleteSchedule(name);
      const leases = ['old', 'new'].map((topic) => queue.lease({ topics: [`${name}/${topic}`], max: 10 }));
      const times = (await Promise.all(leases)).flat().map(({ metadata }) => metadata['ebbmark-fired-for']);
      expect(times.length).toBeGreaterThan(0);
      expect(times).toEqual([...new Set(times)]);
    }
  }));

test('a schedule can be paused although its firings take longer than its period', () =>
  inCluster({ servers: 1, shards: 4 }, async ({ queue, loop, cassandra }) => {
    const input = { topic: 't', pattern: '* * * * * *', payload: 1 };
    await queue.setSchedule('s', input);
    cassandra.faults.delay = () => 200;
    await loop.sleep(5_000);
    const pausing = queue.setSchedule('s', { ...input, paused: true });
    expect(await Promise.race([pausing, loop.sleep(60_000)])).toMatchObject({ paused: true });
  }));

test.each(['a', 'b'])('an owner that freezes for two days while it fires into %s does not repeat the firing', (topic) =>
  inCluster({ servers: 2, shards: 2, timeScale: 1_000 }, async ({ loop, servers, cassandra }) => {
    const { status } = (await servers.running[0]!.queue.servers()).find(({ shards }) => shards.includes(0))!;
    const owner = servers.running.find(({ queue }) => queue.status().startedAt === status!.startedAt)!;
    const { queue } = servers.running.find((server) => server !== owner)!;
    const at = new Date(cassandra.now() + 5_000);
    const pattern = `${at.getUTCSeconds()} ${at.getUTCMinutes()} ${at.getUTCHours()} ${at.getUTCDate()} * *`;
    const { nextAt } = await queue.setSchedule('s', { topic, pattern, payload: 1 });
    await loop.sleep(nextAt! - cassandra.now());
    cassandra.beforeRequest.add((sender, proposal) => {
      if (sender !== owner.process || proposal === undefined) return;
      cassandra.beforeRequest.clear();
      loop.after(0, () => sender.pause());
    });
    const [task] = await loop.sleep(20_000).then(() => queue.lease({}));
    await queue.settle({ ack: [{ leaseId: task!.leaseId }] });
    await servers.freezeAll(2 * DAY_MS);
    await loop.sleep(5_000);
    // Lets the owner read the answer to its last commit, instead of a time-out.
    cassandra.faults.random.chance = () => false;
    owner.process.resume();
    expect(await queue.lease({ waitMs: 10_000 })).toEqual([]);
  }),
);

test('a purge with `forget` does not let the retry of an unanswered firing run its task again', () =>
  inCluster({ servers: 2, shards: 2, timeScale: 1_000 }, async ({ loop, servers, cassandra, network }) => {
    const { status } = (await servers.running[0]!.queue.servers()).find(({ shards }) => shards.includes(0))!;
    const owner = servers.running.find(({ queue }) => queue.status().startedAt === status!.startedAt)!;
    const { queue } = servers.running.find((server) => server !== owner)!;
    const topic = ['a', 'b'].find((name) => shardOf(name, 2) === 1)!;
    const { nextAt } = await queue.setSchedule('s', { topic, pattern: '* * * * *', payload: 1 });
    await loop.sleep(nextAt! - cassandra.now() - 100);
    network.lostAnswers = 1;
    while (queue.status().ready === 0) await loop.sleep(0.1);
    owner.process.pause();
    const tasks = await queue.lease({ topics: [topic] });
    expect(tasks).toHaveLength(1);
    await ackAll(queue, tasks);
    await queue.purge(topic, { forget: true });
    network.lostAnswers = 0;
    owner.process.resume();
    expect(await queue.lease({ topics: [topic], waitMs: 10_000 })).toEqual([]);
    expect(await queue.schedule('s')).toMatchObject({ fired: 1, missed: 0 });
  }));

test("a new owner fires into the topics of a peer whose time is still ahead after a jump of the database's clock", () =>
  inCluster({ servers: 2, shards: 2, timeScale: 1_000 }, async ({ loop, servers, cassandra }) => {
    cassandra.clockErrors.fill(-3_600_000);
    await loop.sleep(15_000);
    const { status } = (await servers.running[0]!.queue.servers()).find(({ shards }) => shards.includes(0))!;
    const owner = servers.running.find(({ queue }) => queue.status().startedAt === status!.startedAt)!;
    await servers.start(1);
    await servers.stop(owner, { isReplaced: false });
    await servers.untilHealthy();
    const { queue } = servers.running[0]!;
    for (const topic of ['a', 'b']) {
      await queue.setSchedule(topic, { topic, pattern: '* * * * * *', payload: 1 });
      expect(await queue.lease({ topics: [topic], waitMs: 5_000 })).toHaveLength(1);
    }
  }));

test('a schedule goes on if its deletion is refused while a new owner reads the schedules', () =>
  inCluster({ servers: 1, shards: 2, timeScale: 1_000 }, async ({ loop, servers, data }) => {
    await servers.direct((queue) => queue.setSchedule('s', { topic: 't', pattern: '*/20 * * * * *', payload: 1 }));
    const ranges = vi.spyOn(data, 'readRange').mockImplementation((query) => {
      if (query.table === wideTableOf('schedule')) throw new StoreUnavailableError('time-out');
      return MemoryDatabase.prototype.readRange.call(data, query);
    });
    await servers.stop(servers.running[0]!, { isReplaced: true });
    await servers.untilHealthy();
    const { queue } = servers.running[0]!;
    const [server] = await queue.servers();
    data.hasQuorum = (token) => token !== tokenOfRow(JOURNAL, { server: server!.name });
    loop.after(100, () => ranges.mockRestore());
    await expect(queue.deleteSchedule('s')).rejects.toMatchObject({ code: 'store-unavailable' });
    data.hasQuorum = () => true;
    await loop.sleep(30_000);
    expect((await queue.schedule('s')).nextAt).toBeGreaterThan(servers.clock - 1_000);
  }));

test("a schedule catches up although its due firings exceed the body limit of the topic's owner", () =>
  inCluster({ servers: 2, shards: 2, timeScale: 1_000 }, async ({ queue, loop, servers }) => {
    const { call } = Peers.prototype;
    let refusals = 0;
    vi.spyOn(Peers.prototype, 'call').mockImplementation(function (this: Peers, peer, method, args, ...rest) {
      if (method !== 'enqueue' || (args[1] as readonly unknown[]).length <= 2)
        return call.call(this, peer, method, args, ...rest);
      refusals++;
      return Promise.reject(new QueueError('body-too-large'));
    });
    // One of these topics belongs to the server that does not own the schedules.
    const topics = ['a', 'b'];
    for (const topic of topics)
      await queue.setSchedule(topic, { topic, pattern: '*/10 * * * * *', payload: 1, catchUpMs: 200_000 });
    await servers.freezeAll(100_000);
    await loop.sleep(60_000);
    expect(refusals).toBeGreaterThan(0);
    for (const topic of topics) expect((await queue.topic(topic)).counts.ready).toBe(16);
  }));

test('a schedule that catches up in halves retries the half that a full store has refused', () =>
  inCluster({ servers: 1, shards: 2, timeScale: 1_000 }, async ({ queue, loop, servers }) => {
    await queue.setSchedule('s', { topic: 't', pattern: '0 * * * *', payload: 1, catchUpMs: 86_400_000 });
    await servers.stopAll();
    await loop.sleep(4 * 3_600_000);
    const { enqueue } = EngineQueue.prototype;
    vi.spyOn(EngineQueue.prototype, 'enqueue').mockImplementation(function (this: EngineQueue, ...args) {
      const isTooLarge = Array.isArray(args[1]) && args[1].length > 2;
      return isTooLarge ? Promise.reject(new QueueError('body-too-large')) : enqueue.apply(this, args);
    });
    vi.spyOn(CassandraStore.prototype, 'isFull').mockReturnValueOnce(true);
    await servers.start(1);
    await loop.sleep(20_000);
    expect(await servers.direct((queue) => queue.schedule('s'))).toMatchObject({ fired: 4, missed: 0 });
  }));

test.each([
  ['a time-out of each third read', (read: number) => read % 3 === 0],
  ['an outage', (read: number) => read <= 5],
])('a new owner fires the last of many schedules after %s', (_, fails) => {
  setKnobs({ schedulePageRows: 1 });
  return inCluster({ servers: 1, shards: 2, timeScale: 1_000 }, async ({ queue, loop, servers, data }) => {
    for (const name of 'abcdef') await queue.setSchedule(name, { topic: name, pattern: '* * * * *', payload: 1 });
    await servers.stopAll();
    let reads = 0;
    vi.spyOn(data, 'readRange').mockImplementation(function* (query) {
      if (query.table === wideTableOf('schedule') && fails(++reads)) throw new PartitionTimeoutError('time-out');
      return yield* MemoryDatabase.prototype.readRange.call(data, query);
    });
    await servers.start(1);
    await loop.sleep(100_000);
    expect((await servers.direct((queue) => queue.schedule('f'))).fired).toBeGreaterThan(0);
  });
});
