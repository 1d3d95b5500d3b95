/** When all tasks have ended and their retention is over, the tables keep only the checkpoints of their topics. */
import { expect, test } from 'vitest';
import { ACTIVE, TIMER, wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { namesOf } from '../engine/support/parking.ts';
import { ackAll } from '../support/queue.ts';
import { inCluster } from './story.ts';
import { DAY_MS, RETENTION_MS } from './world/deployment.ts';

test('tasks, message ids, receipts, index entries and empty prefixes leave no rows', () =>
  inCluster({ servers: 1, shards: 2, timeScale: 1_000 }, async ({ queue, loop, servers, data }) => {
    const tables = [ACTIVE, TIMER, ...(['task', 'delayed', 'message', 'producer'] as const).map(wideTableOf)];
    const filled = () => tables.filter((table) => data.rowsOf(table).length > 0).map(({ name }) => name);
    const hasPrefix = () => data.rowsOf(wideTableOf('prefix')).some((row) => Object.values(row).includes('tenant/*'));
    await queue.configure('*', { retentionMs: RETENTION_MS, dedupWindowMs: RETENTION_MS });
    await queue.configure('tenant/*', { maxAttempts: 1 });
    const tasks = namesOf('tenant/', 4).map((topic) => ({ topic, payload: 1, messageId: 'm', delayMs: 10_000 }));
    await queue.enqueueMany(tasks, { producer: { id: 'producer', sequence: 1 } });
    await loop.sleep(15_000);
    await ackAll(queue, await queue.lease({ max: tasks.length }));
    await loop.sleep(5_000);
    expect([filled(), hasPrefix()]).toEqual([tables.map(({ name }) => name), true]);
    await queue.configure('tenant/*', { unset: ['maxAttempts'] });

    for (const ms of [DAY_MS, DAY_MS, 25 * DAY_MS]) {
      await servers.freezeAll(ms);
      await loop.sleep(120_000);
    }
    expect([filled(), hasPrefix()]).toEqual([[], false]);
  }));
