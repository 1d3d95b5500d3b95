/** Cassandra answers slowly, but in time. */
import { describe, expect, it } from 'vitest';
import { shardOf } from '../../../src/core/message-keys.ts';
import { until } from '../../support/server-process.ts';
import { behindProxy, database, newKeyspace, queueOn } from './support/keyspace.ts';

describe.skipIf(database === null)('a slow store', () => {
  it('lets tasks reach a worker at another server, although each lease takes longer than a ping may', async () => {
    const direct = newKeyspace();
    const { proxy, address } = await behindProxy(direct);
    const owner = await queueOn(address);
    const topics = Array.from({ length: 20 }, (_, index) => `t/${index}`);
    const other = await queueOn(direct);
    const { value: topic } = await until(60_000, async () => {
      const servers = await owner.servers();
      expect(servers.map(({ shards }) => shards.length)).toEqual([16, 16]);
      const { shards } = servers.find(({ status }) => status?.store === owner.status().store)!;
      return topics.find((name) => shards.includes(shardOf(name, 32)))!;
    });
    await owner.enqueue(topic, [{ payload: 0 }]);
    proxy.delayMs = 1_500;
    // Each lease then waits for the commit that is under way, and for its own.
    const producing = setInterval(() => owner.enqueue(topic, { payload: 1 }).catch(() => {}), 100);
    try {
      for (let call = 0; call < 3; call++)
        expect(await other.lease({ topics: [topic], waitMs: 30_000 })).toMatchObject([{ attempt: 1 }]);
    } finally {
      clearInterval(producing);
      proxy.delayMs = 0;
    }
  });
});
