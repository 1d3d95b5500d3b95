/** During a long outage of the database, a server must refuse new changes, or they would fill its memory (Q10). */
import { expect, test, vi } from 'vitest';
import type { LeasedTask } from '../../src/api/queue.ts';
import { shardOf } from '../../src/core/message-keys.ts';
import { CassandraStore } from '../../src/storage/cassandra/store.ts';
import { TableWriter } from '../../src/storage/cassandra/table-writer.ts';
import { ACTIVE, wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { inCluster, ROOMY } from './story.ts';
import { tokenOfRow } from './wide-column/memory-database.ts';
import { setKnobs } from './world/knobs.ts';

const CLUSTER = { servers: 1, shards: 2, timeScale: 1_000, ...ROOMY };

const isOutsideIndex = (token: number): boolean =>
  [0, 1].every((shard) => token !== tokenOfRow(ACTIVE, { shard, lane: 5 }));

test('calls add no commits once the store has been silent for long, and succeed again afterwards', () =>
  inCluster(CLUSTER, async ({ queue, loop, cassandra: { outages } }) => {
    const replace = () => queue.enqueue('t', { messageId: 'm', onDuplicate: 'replace', payload: loop.now });
    await replace();
    outages.set(null, 'silent');
    await expect(replace()).rejects.toMatchObject({ code: 'outcome-unknown' });
    await loop.sleep(30_000);
    const commit = vi.spyOn(CassandraStore.prototype, 'commit');
    for (const call of [replace, () => queue.topic('t'), () => queue.lease({ topics: ['other'] })])
      await expect(call()).rejects.toMatchObject({ code: 'store-unavailable' });
    await loop.sleep(60_000);
    expect(commit).not.toHaveBeenCalled();
    outages.clear();
    await loop.sleep(7_000);
    expect(await replace()).toMatchObject({ replaced: true });
  }));

test('a full row buffer refuses the results of a topic whose rows the tables refuse, and no others', () => {
  setKnobs({ unwrittenBytes: 200_000 });
  return inCluster(CLUSTER, async ({ queue, loop, data }) => {
    await fill(queue, ['healthy']);
    const [healthy] = await queue.lease({ topics: ['healthy'] });
    await loop.sleep(3_000);
    data.hasQuorum = isOutsideIndex;
    await fill(queue, ['t'], 3);
    await loop.sleep(3_000);
    const [first, second] = await queue.lease({ topics: ['t'], max: 2 });
    const ack = async (...tasks: readonly LeasedTask[]) =>
      (await queue.settle({ ack: tasks.map(({ leaseId }) => ({ leaseId, result: 'x'.repeat(400_000) })) })).ack;
    await ack(first!);
    expect(await ack(second!, healthy!)).toMatchObject([{ code: 'store-unavailable' }, { ok: true }]);
    await expect(queue.lease({ topics: ['t'] })).rejects.toMatchObject({ code: 'store-unavailable' });
    data.hasQuorum = () => true;
    await loop.sleep(5_000);
    expect(await ack(second!)).toMatchObject([{ ok: true }]);
    expect(await queue.lease({ topics: ['t'] })).toMatchObject([{ attempt: 1 }]);
  });
});

test('the retries of many small topics count for the size of the row buffer', () => {
  setKnobs({ unwrittenBytes: 200_000 });
  return inCluster(CLUSTER, async ({ queue, loop, data }) => {
    data.hasQuorum = isOutsideIndex;
    await fill(queue, namesOf('t/', 30));
    await loop.sleep(3_000);
    await expect(queue.enqueue('t', { payload: 1 })).rejects.toMatchObject({ code: 'store-full' });
    data.hasQuorum = () => true;
    await loop.sleep(5_000);
    await queue.enqueue('t', { payload: 1 });
  });
});

test('a full row buffer gives a waiting worker no task whose result it would refuse', () => {
  setKnobs({ unwrittenBytes: 200_000 });
  return inCluster(CLUSTER, async ({ queue, loop, data }) => {
    await queue.configure('t', { minIntervalMs: 2_000 });
    data.hasQuorum = isOutsideIndex;
    await fill(queue, ['t'], 2);
    await loop.sleep(3_000);
    const [first] = await queue.lease({});
    const waiting = queue.lease({ waitMs: 20_000 });
    await queue.settle({ ack: [{ leaseId: first!.leaseId, result: 'x'.repeat(400_000) }] });
    expect(await loop.within(5_000, waiting)).toBe(false);
    data.hasQuorum = () => true;
    expect(await waiting).toMatchObject([{ attempt: 1 }]);
  });
});

test('slow tables get a bounded number of writes at a time, and all rows in the end', () => {
  setKnobs({ unwrittenBytes: 200_000 });
  return inCluster(CLUSTER, async ({ loop, running, data }) => {
    const { write } = TableWriter.prototype;
    const writes = vi.spyOn(TableWriter.prototype, 'write');
    writes.mockImplementation(function (this: TableWriter, ...args) {
      return loop.sleep(1_900).then(() => write.apply(this, args));
    });
    await running[0]!.queue.enqueueMany(namesOf('t/', 150).map((topic) => ({ topic, payload: 1 })));
    await loop.sleep(1_500);
    expect(writes.mock.calls.length).toBeLessThan(50);
    await loop.sleep(15_000);
    expect(data.rowsOf(wideTableOf('task'))).toHaveLength(150);
  });
});

test('while stalled writes use up their budget, a server keeps its shards, and can revoke a key', () => {
  setKnobs({ unwrittenBytes: 200_000 });
  return inCluster(CLUSTER, async ({ queue, loop, servers, data }) => {
    const { id } = await queue.keys.createKey({ name: 'k', roles: ['produce'] });
    data.hasQuorum = (token) => token !== tokenOfRow(ACTIVE, { shard: 0, lane: 5 });
    const topics = namesOf('t', 150).toSorted((a, b) => shardOf(a, 2) - shardOf(b, 2));
    await queue.enqueueMany(topics.map((topic) => ({ topic, payload: 1 })));
    await loop.sleep(3_000);
    await queue.keys.revokeKey(id);
    servers.add();
    await loop.sleep(30_000);
    expect(queue.status().shards.owned).toBe(2);
  });
});

test('a server that stops before it has reached its database does not join afterwards', () =>
  inCluster({ servers: 1, timeScale: 1_000 }, async ({ loop, servers, cassandra }) => {
    await servers.stopAll();
    cassandra.outages.set(null, 'refused');
    servers.add();
    await loop.sleep(30_000);
    await servers.running[0]!.queue.stop();
    cassandra.outages.clear();
    let requests = 0;
    cassandra.beforeRequest.add(() => requests++);
    await loop.sleep(60_000);
    expect(requests).toBe(0);
  }));
