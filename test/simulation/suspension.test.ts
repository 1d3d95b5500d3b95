import { expect, test, vi } from 'vitest';
import { inCluster } from './story.ts';
import { SimulatedConnection } from './world/keyspace/connection.ts';

test('an enqueue whose reads outlast the recovery from a suspension is refused, and its retry gets the right time', async () => {
  const { read } = SimulatedConnection.prototype;
  await inCluster({ servers: 1, shards: 2 }, async ({ loop, servers }) => {
    const enqueue = () =>
      servers.direct((queue) => queue.enqueue('new', [{ payload: 1, messageId: 'm', ttlMs: 60_000 }]));
    await servers.freezeAll(600_000, true);
    const reads = vi.spyOn(SimulatedConnection.prototype, 'read');
    reads.mockImplementation(async function (this: SimulatedConnection, query) {
      if (query.table.name === 'message') await loop.sleep(5_000);
      return read.call(this, query);
    });
    await expect(enqueue()).rejects.toMatchObject({ code: 'store-unavailable' });
    reads.mockRestore();
    await enqueue();
    await loop.sleep(5_000);
    expect((await servers.direct((queue) => queue.topic('new'))).counts.ready).toBe(1);
  });
});
