import { describe, expect, it, vi } from 'vitest';
import { shardOf } from '../../../src/core/message-keys.ts';
import { database, newKeyspace, queueOn } from './support/keyspace.ts';

describe.skipIf(database === null)('the number of shards', () => {
  it('is the same for all servers as the first one has set it, and cannot change', async () => {
    const shards = 256;
    const address = newKeyspace();
    const first = await queueOn(`${address}&shards=${shards}`);
    const refusal = new RegExp(`32 is not the number of shards that this keyspace was created with.*shards=${shards}`);
    await expect(queueOn(`${address}&shards=32`)).rejects.toThrow(refusal);

    const byShard = new Map<number, string>();
    for (let index = 0; byShard.size < shards; index++) byShard.set(shardOf(`t/${index}`, shards), `t/${index}`);
    const topics = [...byShard.values()].sort();
    await Promise.all(topics.map((topic) => first.enqueue(topic, { payload: 1 })));

    const second = await queueOn(address);
    const half = { owned: shards / 2, total: shards };
    await vi.waitFor(() => expect([first.status().shards, second.status().shards]).toEqual([half, half]), 60_000);
    await first.stop();
    expect((await second.topic('t/*')).counts.ready).toBe(shards);
    const leased: string[] = [];
    while (leased.length < shards) {
      const tasks = await second.lease({ topics: ['t/*'], max: 200, leaseMs: 600_000, waitMs: 20_000 });
      expect(tasks).not.toEqual([]);
      leased.push(...tasks.map(({ topic }) => topic));
    }
    expect(leased.sort()).toEqual(topics);
  });
});
