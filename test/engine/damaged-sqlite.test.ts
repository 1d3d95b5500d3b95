/** Changes to a stopped SQLite store. The next server delivers all tasks, or quarantines their topic. */
import Database from 'better-sqlite3';
import { expect, onTestFinished, test } from 'vitest';
import { openQueue } from '../../src/index.ts';
import { tempFile } from '../support/temp.ts';

test.each([
  ...['checkpoint', 'prefix_count', 'task', 'topic', 'message'].flatMap((table) =>
    [0, -1].map((version) => `UPDATE ${table} SET version = ${version}`),
  ),
  ...['checkpoint_active', 'checkpoint_timer', 'message_end'].map((index) => `DROP INDEX ${index}`),
])('all tasks are delivered after %s', async (sql) => {
  const path = tempFile();
  const first = await openQueue({ store: `sqlite:${path}` });
  await first.configure('p/a', { maxAttempts: 3 });
  await first.enqueue('p/a', { payload: 1, messageId: 'one' });
  await first.enqueue('p/b', { payload: 2 });
  await first.stop();
  new Database(path).exec(sql).close();

  const queue = await openQueue({ store: `sqlite:${path}` });
  onTestFinished(() => queue.stop());
  await queue.configure('p/a', { maxAttempts: 4 });
  await queue.enqueue('p/a', { payload: 3 });
  const tasks = await queue.lease({ topics: ['p/*'], max: 10 });
  expect(tasks.map(({ payload }) => payload).sort()).toEqual([1, 2, 3]);
  const { ack } = await queue.settle({ ack: tasks.map(({ leaseId }) => ({ leaseId })) });
  expect(ack).toMatchObject(Array(3).fill({ ok: true }));
});

test.each([
  ['a lease', "UPDATE task SET status = 'ready' WHERE status = 'leased'"],
  ['a back-off', 'UPDATE task SET due_at = NULL'],
  ['the end of a lease', "UPDATE task SET status = 'leased', lease_id = 'x', lease_until = 1 WHERE id = 2"],
  ['the end of a back-off', 'UPDATE task SET due_at = 1 WHERE id = 2'],
])('a topic is quarantined if the row of an open task has missed %s', async (_what, sql) => {
  const path = tempFile();
  const first = await openQueue({ store: `sqlite:${path}` });
  await first.enqueue('t', [{ payload: 'leased' }, { payload: 'in back-off' }, { payload: 'ready retry' }]);
  const [, delayed, ready] = await first.lease({ max: 3, leaseMs: 600_000 });
  const nack = [
    { leaseId: delayed!.leaseId, delayMs: 600_000 },
    { leaseId: ready!.leaseId, delayMs: 0 },
  ];
  await first.settle({ nack });
  await first.stop();
  new Database(path).exec(sql).close();

  const queue = await openQueue({ store: `sqlite:${path}` });
  onTestFinished(() => queue.stop());
  expect((await queue.why('t')).blockers).toContainEqual(expect.objectContaining({ code: 'damaged' }));
});
