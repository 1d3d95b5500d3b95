/** On Cassandra, a topic whose open tasks are unreadable cannot be loaded. That must fail no call for another topic. */
import { expect, test, vi } from 'vitest';
import { TableReader } from '../../src/storage/cassandra/table-reader.ts';
import { StoreDamagedError } from '../../src/storage/store.ts';
import { fill } from '../engine/support/parking.ts';
import { releaseAll } from '../support/queue.ts';
import { inCluster, type Story } from './story.ts';

const CLUSTER = { shards: 1, timeScale: 1_000, topicBytes: 0, budgets: { cacheBytes: 0, spareTopics: 0 } };
const topics = ['damaged', 'healthy'];

const withDamage = (servers: number, story: Story) =>
  inCluster({ ...CLUSTER, servers }, async (cluster) => {
    const { queue, loop } = cluster;
    await fill(queue, topics);
    await releaseAll(queue, await queue.lease({ topics: ['damaged'] }));
    await loop.sleep(30_000);
    vi.spyOn(TableReader.prototype, 'checkContent').mockImplementation((table, row) => {
      if (table === 'task' && 'topic' in row && row.topic === 'damaged') throw new StoreDamagedError('a row is lost');
      return row;
    });
    await story(cluster);
  });

test.each([0, 1])('a lease call through server %i gets the tasks of its other topics', (index) =>
  withDamage(2, async ({ running }) => {
    const { queue } = running[index]!;
    await expect(queue.lease({ topics: ['damaged'] })).rejects.toMatchObject({ code: 'topic-damaged' });
    expect(await queue.lease({ topics })).toMatchObject([{ topic: 'healthy' }]);
  }),
);

test('a call does not inherit the error of a shared load', () =>
  withDamage(1, async ({ queue, loop }) => {
    const leasing = queue.lease({ topics });
    await loop.sleep(0.1);
    await Promise.all([queue.enqueue('healthy', { payload: 1 }), leasing]);
  }));
