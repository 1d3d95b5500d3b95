/** A SQLite commit blocks the process, so it must not delete too much (Q10). */
import { expect, onTestFinished, test, vi } from 'vitest';
import { SqliteStore } from '../../src/storage/sqlite/store.ts';
import { times } from '../support/times.ts';
import { Server } from './support/server.ts';

const LARGE = 'x'.repeat(1_000_000);

test.each([
  { what: 'many topics', topics: 5, tasks: 600, most: 1_200 },
  { what: 'many priorities', tiers: 5, tasks: 600, most: 1_000 },
  { what: 'large payloads', tasks: 20, payload: LARGE, most: 9 },
  { what: 'large results', tasks: 20, result: LARGE, most: 9 },
])(
  'the retention of $what ends in small commits',
  async ({ topics = 1, tiers = 1, tasks, payload = 1, result = 1, most }) => {
    const server = new Server();
    const store = new SqliteStore(':memory:', { now: server.clock.environment.now });
    const queue = await server.startOn(store, { scanner: false, soon: setImmediate });
    onTestFinished(() => queue.stop());
    await queue.configure('*', { retentionMs: 600_000 });
    for (let log = 0; log < topics * tiers; log++)
      await queue.enqueue(
        `t${log % topics}`,
        times(tasks, () => ({ payload, priority: log % tiers })),
      );
    while (queue.status().ready > 0)
      await queue.settle({ ack: (await queue.lease({ max: 1_000 })).map(({ leaseId }) => ({ leaseId, result })) });
    const commit = vi.spyOn(store, 'commit');
    while ((await store.scan('task', null, 1)).length > 0) await server.pass(60_000);
    const rows = commit.mock.calls.map(([, ranges]) => ranges.reduce((sum, { from, to }) => sum + to - from, 0));
    expect(Math.max(...rows)).toBeLessThanOrEqual(most);
  },
);
