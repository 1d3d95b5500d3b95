/** On Cassandra, the owner corrects the indexes through which it finds tasks, after the tables have lost a write. */
import { describe, expect, test, vi } from 'vitest';
import type { Mutation } from '../../src/storage/cassandra/wide-column.ts';
import { ACTIVE, wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { DELAYED_TIER } from '../../src/storage/tables.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { ackAll } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { inCluster, ROOMY, type Story } from './story.ts';

const RETENTION_MS = 300_000;
const CLUSTER = { servers: 1, shards: 2, timeScale: 1_000, ...ROOMY };
/** The scanner passes every few seconds. No row stays cached, so the server soon reads what the tables have. */
const SCANNED = {
  ...CLUSTER,
  budgets: { ...ROOMY.budgets, cacheBytes: 0, scanner: { intervalMs: 5_000, rowsPerSecond: 100_000 } },
};

test.each([
  ['the warm-up', CLUSTER],
  ['the feeder', { ...CLUSTER, topicBytes: 1 }],
])('%s deletes index entries whose deletion a node has missed', (_, scenario) =>
  inCluster(scenario, async ({ queue, loop, servers, data }) => {
    const kept = namesOf('kept/', 6);
    await queue.configure('gone/*', { retentionMs: RETENTION_MS });
    await fill(queue, [...namesOf('gone/', 30), ...kept]);
    await loop.sleep(3_000);
    const write = data.write.bind(data);
    const isDeletion = (one: Mutation) => one.table === ACTIVE && (one.kind !== 'put' || one.cells.listedAt === -1);
    data.write = (all, ...rest) =>
      write(
        all.filter((one) => !isDeletion(one)),
        ...rest,
      );
    await queue.purge('gone/*');
    await loop.sleep(2 * RETENTION_MS);
    await servers.stopAll();
    data.write = write;
    const listed = () => data.rowsOf(ACTIVE).filter(({ lane, listedAt }) => lane === 5 && Number(listedAt) > 0);
    expect(listed()).toHaveLength(36);
    await servers.start(1);
    await servers.running[0]!.queue.lease({ topics: ['gone/*'], waitMs: 5_000 });
    expect(
      listed()
        .map(({ topic }) => topic)
        .sort(),
    ).toEqual(kept);
  }),
);

test('the scanner finds a hidden delayed task behind the markers of many deleted ones', () => {
  const budgets = { ...ROOMY.budgets, scanner: { intervalMs: 5_000, rowsPerSecond: 100_000 } };
  return inCluster({ ...CLUSTER, budgets }, async ({ queue, loop, servers, data }) => {
    await queue.enqueue(
      't',
      times(50, () => ({ payload: 1, delayMs: 3_000 })),
    );
    await queue.enqueue('t', { payload: 2, delayMs: 20_000 });
    await loop.sleep(8_000);
    await servers.stopAll();
    const table = wideTableOf('checkpoint');
    const dueAt = Number(data.rowsOf(table).find(({ tier }) => tier === DELAYED_TIER)!.wakeAt);
    const cells = { topic: 't', segment: 0, tier: DELAYED_TIER, wakeAt: dueAt + 5_000 };
    data.write([{ kind: 'put', table, cells, time: (dueAt - 12_000) * 1_000 }]);
    await servers.start(1);
    await loop.sleep(60_000);
    expect((await servers.running[0]!.queue.topic('t')).counts).toMatchObject({ ready: 51, delayed: 0 });
    expect(servers.violations.splice(0)).toEqual([expect.stringContaining('the due time of delayed tasks')]);
  });
});

describe('the row of a cancelled delayed task comes back', () => {
  /**
   * Enqueues two delayed tasks, and cancels the earlier one. Restores the cancelled task's row after `afterMs`, and
   * waits until both tasks are due.
   */
  const withRevivedRow = (afterMs: number, check: Story) =>
    inCluster(SCANNED, async (cluster) => {
      const { queue, loop, data, cassandra } = cluster;
      const table = wideTableOf('delayed');
      const { id } = await queue.enqueue('t', { payload: 'cancelled', delayMs: 20_000 });
      await queue.enqueue('t', { payload: 'kept', delayMs: 200_000 });
      await loop.sleep(3_000);
      const cells = data.rowsOf(table).find(({ payload }) => payload === '"cancelled"')!;
      await queue.cancel('t', id!);
      await loop.sleep(afterMs);
      data.write([{ kind: 'put', table, cells, time: (cassandra.now() - 1) * 1_000 }]);
      await loop.sleep(200_000);
      await check(cluster);
    });

  test('behind the timer: the scanner leaves it there', () =>
    withRevivedRow(60_000, async ({ queue }) => {
      expect(await queue.lease({ max: 10 })).toMatchObject([{ payload: 'kept' }]);
    }));

  test('before it is due: the topic is quarantined, instead of losing the other task', () =>
    withRevivedRow(8_000, async ({ servers }) => {
      expect(servers.violations.splice(0)[0]).toContain('more than the 1 counted delayed tasks');
    }));
});

test.each(['lease', 'ack'])('losing the write of one %s ends in a quarantine, which counts as no repair', (lost) =>
  inCluster(SCANNED, async ({ queue, loop, servers, data }) => {
    const write = data.write.bind(data);
    const losingTasks = async (call: () => Promise<unknown>): Promise<void> => {
      await loop.sleep(6_000);
      const spy = vi.spyOn(data, 'write').mockImplementation((all, ...rest) => {
        const kept = all.filter(({ table }) => table !== wideTableOf('task'));
        return kept.length === 0 || write(kept, ...rest);
      });
      await call();
      await loop.sleep(6_000);
      spy.mockRestore();
    };
    await fill(queue, ['t'], 2);
    if (lost === 'lease') await losingTasks(() => queue.lease({ leaseMs: 30_000 }));
    else {
      await queue.lease({ leaseMs: 600_000 });
      const tasks = await queue.lease({ leaseMs: 30_000 });
      await losingTasks(() => ackAll(queue, tasks));
    }
    await loop.sleep(200_000);
    expect(servers.violations.splice(0)).toEqual([expect.stringMatching(/^quarantine/)]);
  }),
);
