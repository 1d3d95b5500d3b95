/** Q10: no statement may take longer as its table grows. A new version of SQLite can change a plan without any error. */
import Database from 'better-sqlite3';
import { expect, onTestFinished, test, vi } from 'vitest';
import { SqliteStore } from '../../../src/storage/sqlite/store.ts';
import { TABLES, type Table } from '../../../src/storage/tables.ts';
import { Server } from '../../engine/support/server.ts';
import { ackAll } from '../../support/queue.ts';

test('each statement with a condition finds its rows through an index, and sorts nothing', async () => {
  const prepare = vi.spyOn(Database.prototype, 'prepare');
  const store = new SqliteStore(':memory:');
  const queue = await new Server().startOn(store, { scanner: false, soon: setImmediate });
  onTestFinished(() => queue.stop());
  // The store prepares its updates and scans at their first use.
  await queue.enqueue('a', { payload: 1, messageId: 'm' });
  await ackAll(queue, await queue.lease());
  for (const table of Object.keys(TABLES) as Table[]) await store.scan(table, null, 1);

  const db = prepare.mock.contexts.at(-1) as Database.Database;
  const statements = prepare.mock.calls.map(([sql]) => sql).filter((sql) => / WHERE (?!true)/.test(sql));
  const slowSteps = statements.flatMap((sql) =>
    db
      .prepare<unknown[], { detail: string }>(`EXPLAIN QUERY PLAN ${sql}`)
      .all(Array.from(sql.matchAll(/\?/g), () => 0))
      .filter(({ detail }) => /^SCAN|TEMP B-TREE|AUTOMATIC/.test(detail))
      .map(({ detail }) => `${detail}: ${sql}`),
  );
  expect(statements.length).toBeGreaterThan(50);
  expect(slowSteps).toEqual([]);
});
