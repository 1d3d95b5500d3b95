/** A commit stays in memory until its outcome is known. So a long outage must not add one for each call (Q10). */
import { expect, onTestFinished, test, vi } from 'vitest';
import { CassandraStore } from '../../src/storage/cassandra/store.ts';
import { inCalmCluster } from './world/calm-cluster.ts';

const CLUSTER = {
  ...{ servers: 1, shards: 2, timeScale: 1_000, topicBytes: 2 ** 30 },
  budgets: { cacheBytes: 2 ** 26, spareTopics: 1_000 },
};

test('calls add no commits once the store has been silent for long, and succeed again afterwards', () =>
  inCalmCluster(CLUSTER, async (loop, { running }, { cassandra: { outages } }) => {
    const { queue } = running[0]!;
    const replace = () => queue.enqueue('t', { messageId: 'm', onDuplicate: 'replace', payload: loop.now });
    await replace();
    outages.set(null, 'silent');
    await expect(replace()).rejects.toMatchObject({ code: 'outcome-unknown' });
    await loop.sleep(30_000);
    const commit = vi.spyOn(CassandraStore.prototype, 'commit');
    onTestFinished(() => commit.mockRestore());
    for (const call of [replace, () => queue.topic('t'), () => queue.lease({ topics: ['other'] })])
      await expect(call()).rejects.toMatchObject({ code: 'store-unavailable' });
    await loop.sleep(60_000);
    expect(commit).not.toHaveBeenCalled();
    outages.clear();
    await loop.sleep(7_000);
    expect(await replace()).toMatchObject({ replaced: true });
  }));
