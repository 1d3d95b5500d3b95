/** The scanner wakes a waiting call whose wake-up was lost, even if the call's topic is parked or evicted. */
import { describe, expect, test, vi } from 'vitest';
import { LeaseWaiters } from '../../../src/engine/scheduling/lease-waiters.ts';
import { Scheduler } from '../../../src/engine/scheduling/scheduler.ts';
import { inCluster } from '../../simulation/story.ts';
import { MINUTE, NO_ROOM } from '../support/parking.ts';
import { started } from '../support/server.ts';

const scanner = { intervalMs: 5_000 };

describe.each(['p/t', 'p/*'])('a call waits for %s', (selector) => {
  const request = { topics: [selector], waitMs: MINUTE, leaseMs: 10 * MINUTE };

  test('on one server, a resumed prefix does not wake it', async () => {
    const { server, queue } = await started({ ...NO_ROOM, scanner, soon: setImmediate });
    await queue.pause('p/*');
    await queue.enqueue('p/t', { payload: 1 });
    const call = queue.lease(request);
    await server.pass(1_000);
    await queue.enqueue('other', { payload: 2 });
    const wake = vi.spyOn(LeaseWaiters.prototype, 'wake').mockReturnValue();
    await queue.resume('p/*');
    wake.mockRestore();
    for (let second = 0; second < 20; second++) await server.pass(1_000);
    expect(queue.status()).toMatchObject({ leased: 1, repairs: 1 });
    expect(await call).toHaveLength(1);
  });

  test('on Cassandra, a new task does not wake it', () => {
    const budgets = { cacheBytes: 0, spareTopics: 0, recordsHistory: false, scanner };
    return inCluster({ shards: 2, servers: 1, topicBytes: 0, budgets }, async ({ queue, loop, servers }) => {
      const call = queue.lease(request);
      await loop.sleep(1_000);
      const offer = vi.spyOn(LeaseWaiters.prototype, 'offer').mockReturnValue();
      await queue.enqueue('p/t', { payload: 1 });
      await loop.sleep(2_000);
      offer.mockRestore();
      expect(await call).toHaveLength(1);
      await loop.sleep(1_000);
      expect(servers.violations.splice(0)).toEqual([expect.stringContaining('wakeUps')]);
    });
  });
});

describe('a topic stays among the ready topics after its last task is cancelled', () => {
  async function withStaleEntry() {
    const { server, queue } = await started({ scanner, soon: setImmediate });
    const { id } = await queue.enqueue('p/emptied', { payload: 1 });
    await queue.enqueue('p/behind', { payload: 2 });
    const offer = vi.spyOn(Scheduler.prototype, 'offer').mockReturnValue();
    await queue.cancel('p/emptied', id!);
    offer.mockRestore();
    return { server, queue };
  }

  test.each(['fair', 'priority'] as const)('it hides no other topic from a lease in %s order', async (order) => {
    const { queue } = await withStaleEntry();
    expect(await queue.lease({ order })).toMatchObject([{ topic: 'p/behind' }]);
  });

  test('the scanner removes it, and counts one repair', async () => {
    const { server, queue } = await withStaleEntry();
    for (let second = 0; second < 40; second++) await server.pass(1_000);
    expect(queue.status().repairs).toBe(1);
  });
});
