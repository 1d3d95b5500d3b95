/** On Cassandra, a topic whose open tasks are unreadable cannot be loaded. That must fail no call for another topic. */
import { expect, test, vi } from 'vitest';
import { TableReader } from '../../src/storage/cassandra/table-reader.ts';
import { StoreDamagedError } from '../../src/storage/store.ts';
import { fill } from '../engine/support/parking.ts';
import { releaseAll } from '../support/queue.ts';
import { inCluster } from './story.ts';

const CLUSTER = { shards: 1, timeScale: 1_000, topicBytes: 0, budgets: { cacheBytes: 0, spareTopics: 0 } };
const topics = ['damaged', 'healthy'];

test.each([0, 1])('a lease call through server %i gets the tasks of its other topics', (index) =>
  inCluster({ ...CLUSTER, servers: 2 }, async ({ running, loop }) => {
    const { queue } = running[index]!;
    await fill(queue, topics);
    await releaseAll(queue, await queue.lease({ topics: ['damaged'] }));
    await loop.sleep(30_000);
    vi.spyOn(TableReader.prototype, 'checkContent').mockImplementation((table, row) => {
      if (table === 'task' && 'topic' in row && row.topic === 'damaged') throw new StoreDamagedError('a row is lost');
      return row;
    });
    await expect(queue.lease({ topics: ['damaged'] })).rejects.toMatchObject({ code: 'topic-damaged' });
    expect(await queue.lease({ topics })).toMatchObject([{ topic: 'healthy' }]);
  }),
);
