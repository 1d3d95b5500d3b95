/** A shard goes to another server and returns, while a read or a write is under way. No task is missed or damaged. */
import { expect, test, vi } from 'vitest';
import { shardOf } from '../../src/core/message-keys.ts';
import { EngineQueue } from '../../src/engine/engine-queue.ts';
import { StepScheduler } from '../../src/engine/scheduling/step-scheduler.ts';
import { GroupCommit } from '../../src/engine/writing/group-commit.ts';
import { DatabaseClock } from '../../src/storage/cassandra/database-clock.ts';
import { CassandraStore } from '../../src/storage/cassandra/store.ts';
import { TableReader } from '../../src/storage/cassandra/table-reader.ts';
import { TableWriter } from '../../src/storage/cassandra/table-writer.ts';
import { PartitionTimeoutError, StoreUnavailableError } from '../../src/storage/store.ts';
import { LOST_CONTENT } from '../../src/storage/tables.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { inCluster, ROOMY } from './story.ts';
import { setKnobs } from './world/knobs.ts';
import type { Servers } from './world/servers.ts';

const CLUSTER = {
  ...{ servers: 1, shards: 2, timeScale: 1_000, topicBytes: 2 ** 30 },
  budgets: { cacheBytes: 2 ** 26, spareTopics: 1_000, scanner: false as const },
};
const TOPICS = namesOf('t/', 20);
const { readActive } = CassandraStore.prototype;

/** Holds back the answer to the next read of the active index. @returns a function that delivers it */
function holdNextRead(): () => void {
  const { promise, resolve } = Promise.withResolvers<void>();
  const spy = vi.spyOn(CassandraStore.prototype, 'readActive');
  spy.mockImplementationOnce(function (this: CassandraStore, ...args) {
    return readActive.apply(this, args).finally(() => promise);
  });
  return resolve;
}

/** Lets a second server own a shard while `meanwhile` runs. */
async function lendShard(servers: Servers, meanwhile: () => Promise<void>): Promise<void> {
  servers.add();
  await servers.untilHealthy();
  await meanwhile();
  await servers.stop(servers.running[1]!, { isReplaced: false });
  await servers.untilHealthy();
}

test('a warm-up', () =>
  inCluster(CLUSTER, async ({ loop, servers }) => {
    await servers.stopAll();
    const answers = [holdNextRead()];
    await servers.start(1);
    const { queue } = servers.running[0]!;
    await lendShard(servers, async () => {
      await fill(queue, TOPICS);
      answers.push(holdNextRead());
    });
    for (const answer of answers) {
      answer();
      await loop.sleep(1_000);
    }
    expect(await queue.lease({ max: 100 })).toHaveLength(TOPICS.length);
  }));

test('a purge of a prefix', () => {
  setKnobs({ indexPageTopics: 8 });
  return inCluster(CLUSTER, async ({ queue, loop, servers }) => {
    await fill(queue, TOPICS);
    const answers = [holdNextRead()];
    const purging = queue.purge('t/*');
    await loop.sleep(100);
    await lendShard(servers, async () => {
      answers.push(holdNextRead());
      answers[0]!();
      await loop.sleep(1_000);
    });
    answers[1]!();
    await purging;
    expect((await queue.topic('t/*')).counts.ready).toBe(0);
  });
});

test('Q1: the late first try of a purge, whose caller has retried it at the next owner and stopped', () =>
  inCluster({ ...CLUSTER, servers: 3, shards: 3 }, async ({ loop, servers, network }) => {
    // The test needs a shard that leaves `owner` while its links are cut, and returns afterwards. Shard 2 does: it is
    // the highest shard, and its next owner gives the highest shard away first.
    const topics = TOPICS.filter((topic) => shardOf(topic, 3) === 2);
    await fill(servers.running[0]!.queue, topics);
    const owner = servers.running.find(({ queue }) => queue.status().ready > 0)!;
    const [caller, other] = servers.running.filter((server) => server !== owner);
    for (const { process } of [caller!, other!]) network.setFault(process, owner.process, 'silent');
    await Promise.all(topics.map((topic) => caller!.queue.purge(topic)));
    await fill(other!.queue, topics);
    await servers.stop(caller!, { isReplaced: false });
    network.setFault(other!.process, owner.process, null);
    await servers.untilHealthy();
    network.setFault(caller!.process, owner.process, null);
    await loop.sleep(15_000);
    expect(owner.queue.status().ready).toBe(topics.length);
  }));

test.each(['t/0001', 't/*'])('Q1: a purge of %s that is retried at the next owner spares newer tasks', (name) => {
  setKnobs({ stepRows: 2 });
  return inCluster({ ...CLUSTER, servers: 2 }, async ({ queue, loop, running }) => {
    await fill(queue, ['t/0001'], 200);
    const owner = running.find((server) => server.queue.status().ready > 0)!;
    const caller = running.find((server) => server !== owner)!;
    const purging = caller.queue.purge(name);
    while ((await owner.queue.topic('t/0001')).counts.ready > 0) await loop.sleep(1);
    await fill(owner.queue, ['t/0001'], 3);
    owner.process.exit('kill');
    await purging;
    expect((await caller.queue.topic('t/0001')).counts.ready).toBe(3);
  });
});

test('Q6: the retry of a completed purge with `forget` changes nothing, at any server', () =>
  inCluster({ ...CLUSTER, servers: 2 }, async ({ queue, running }) => {
    const options = { forget: true, idempotencyKey: 'once' };
    await queue.purge('t/*', options);
    await fill(queue, TOPICS, 1, { messageId: 'm' });
    const [done] = await queue.lease({ waitMs: 5_000 });
    await queue.settle({ ack: [{ leaseId: done!.leaseId }] });
    for (const server of running) await server.queue.purge('t/*', options);
    await fill(queue, [done!.topic], 1, { messageId: 'm' });
    expect(await queue.topic('t/*')).toMatchObject({ counts: { ready: TOPICS.length - 1 }, done: 1 });
  }));

test('a large payload that is written ahead, while the other owner replaces it', () =>
  inCluster(CLUSTER, async ({ queue, servers }) => {
    const topic = TOPICS.find((name) => shardOf(name, CLUSTER.shards) === 1)!;
    const replaceBy = async (letter: string): Promise<void> => {
      await queue.enqueue(topic, { messageId: 'm', onDuplicate: 'replace', payload: letter.repeat(200_000) });
    };
    await replaceBy('a');
    const [{ writePart }, answer] = [TableWriter.prototype, Promise.withResolvers<void>()];
    const spy = vi.spyOn(TableWriter.prototype, 'writePart');
    spy.mockImplementationOnce(function (this: TableWriter, ...args) {
      return writePart.apply(this, args).finally(() => answer.promise);
    });
    const replacing = replaceBy('b');
    await lendShard(servers, () => replaceBy('c'));
    answer.resolve();
    await replacing;
    await servers.stopAll();
    await servers.start(1);
    const [task] = await servers.direct((next) => next.lease({ topics: [topic] }));
    expect(task?.payload === 'b'.repeat(200_000)).toBe(true);
  }));

test("a read that meets the other owner's deletion of a large payload reports no damage", () =>
  inCluster(CLUSTER, async ({ queue, loop, servers }) => {
    const topic = TOPICS.find((name) => shardOf(name, CLUSTER.shards) === 1)!;
    const { id } = await queue.enqueue(topic, { payload: 'x'.repeat(200_000) });
    await servers.stopAll();
    await servers.start(1);
    const [{ find }, answer] = [TableReader.prototype, Promise.withResolvers<void>()];
    const spy = vi.spyOn(TableReader.prototype, 'find');
    spy.mockImplementation(async function (this: TableReader, table, keys) {
      if (table !== 'task') return find.call(this, table, keys);
      spy.mockRestore();
      const rows = await find.call(this, table, keys).finally(() => answer.promise);
      return rows.map((row) => ({ ...row, payload: LOST_CONTENT }));
    });
    const reading = servers.running[0]!.queue.task(topic, id!);
    await loop.sleep(100);
    await lendShard(servers, async () => {});
    answer.resolve();
    expect(await reading).toMatchObject({ id, state: 'ready' });
  }));

test('Q6: a read of a message id whose answer arrives after the return', () =>
  inCluster(CLUSTER, async ({ queue, loop, servers }) => {
    const topic = TOPICS.find((name) => shardOf(name, CLUSTER.shards) === 1)!;
    await fill(queue, [topic]);
    const [{ read }, answer] = [CassandraStore.prototype, Promise.withResolvers<void>()];
    const spy = vi.spyOn(CassandraStore.prototype, 'read');
    spy.mockImplementation(function (this: CassandraStore, table, keys) {
      if (table !== 'message') return read.call(this, table, keys);
      spy.mockRestore();
      return read.call(this, table, keys).finally(() => answer.promise);
    });
    const enqueue = () => queue.enqueue(topic, { payload: 1, messageId: 'm' });
    const first = enqueue();
    await loop.sleep(100);
    await lendShard(servers, async () => void (await enqueue()));
    answer.resolve();
    expect(await first).toMatchObject({ deduplicated: true });
  }));

test('Q6: a read of message ids that times out during the hand-over, and is repeated for each topic', () =>
  inCluster(CLUSTER, async ({ queue, loop, servers }) => {
    const topics = [0, 1].map((shard) => TOPICS.find((name) => shardOf(name, CLUSTER.shards) === shard)!);
    await fill(queue, topics);
    const [{ read }, timeOut] = [CassandraStore.prototype, Promise.withResolvers<never>()];
    const spy = vi.spyOn(CassandraStore.prototype, 'read');
    spy.mockImplementation(function (this: CassandraStore, table, keys) {
      return table === 'message' && keys.length > 1 ? timeOut.promise : read.call(this, table, keys);
    });
    const task = { payload: 1, messageId: 'm' };
    const enqueuing = Promise.allSettled([queue.enqueueMany(topics.map((topic) => ({ topic, ...task })))]);
    await loop.sleep(100);
    await lendShard(servers, async () => {
      timeOut.reject(new PartitionTimeoutError('read time-out'));
      await enqueuing;
      await queue.enqueue(topics[1]!, task);
    });
    expect(await queue.enqueue(topics[1]!, task)).toMatchObject({ deduplicated: true });
  }));

test('a settle call whose topic moves between two steps repeats only the reports that are left', () => {
  setKnobs({ stepBytes: 1_000, largeRowBytes: 100 });
  const budgets = { ...CLUSTER.budgets, isTenantActive: () => true };
  return inCluster({ ...CLUSTER, budgets }, async ({ queue, loop, servers }) => {
    const topic = TOPICS.find((name) => shardOf(name, CLUSTER.shards) === 1)!;
    const leaseOne = async () => ({ leaseId: (await queue.lease({ topics: [topic], leaseMs: 600_000 }))[0]!.leaseId });
    await queue.enqueue(topic, Array(2).fill({ payload: 'x'.repeat(2_000) }));
    const release = [await leaseOne(), await leaseOne()];
    const secondStep = Promise.withResolvers<void>();
    vi.spyOn(StepScheduler.prototype, 'turn').mockReturnValueOnce(secondStep.promise);
    const settling = queue.settle({ release });
    await loop.sleep(100);
    expect(queue.status().leased).toBe(1);
    await leaseOne();
    await lendShard(servers, async () => {
      secondStep.resolve();
      expect((await settling).release).toMatchObject([{ ok: true }, { ok: true }]);
    });
  });
});

test('a hand-over between the refusal of a commit and its rollback loses no task', () => {
  const heartbeats = vi.spyOn(EngineQueue.prototype, 'heartbeat');
  const commits = vi.spyOn(GroupCommit.prototype, 'heartbeat');
  return inCluster({ ...ROOMY, servers: 1, shards: 2 }, async ({ queue, loop }) => {
    await queue.configure('t', { maxAttempts: 3 });
    await loop.sleep(3_000);
    const engine = heartbeats.mock.contexts.at(-1) as EngineQueue;
    const task = { payload: 1, messageId: 'm' };
    // Looks up the message id, so that the server caches that the id is free. The enqueue below then has no cache miss,
    // and the engine decides it at once.
    await expect(queue.taskByMessageId('t', 'm')).rejects.toThrow();
    const configuring = engine.configure('t', { maxAttempts: 4 });
    vi.spyOn(DatabaseClock.prototype, 'vouch').mockReturnValueOnce(false);
    (commits.mock.contexts.at(-1) as GroupCommit).sendNow();
    const refused = Promise.allSettled([configuring, engine.enqueue('t', task)]);
    expect(() => engine.releaseShards(() => [])).toThrow(StoreUnavailableError);
    expect(await refused).toMatchObject([{ status: 'rejected' }, { status: 'rejected' }]);

    engine.releaseShards(() => []);
    await queue.enqueue('t', task);
    expect(await queue.lease({ waitMs: 5_000 })).toHaveLength(1);
  });
});
