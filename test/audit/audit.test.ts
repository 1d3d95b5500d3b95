/** An audit finds the faults that a test has written into a SQLite file, and a repair removes them. */
import Database from 'better-sqlite3';
import { expect, test } from 'vitest';
import { systemEnvironment } from '../../src/api/environment.ts';
import { silentLogger } from '../../src/api/logger.ts';
import { auditStore } from '../../src/audit/audit.ts';
import { EngineQueue } from '../../src/engine/engine-queue.ts';
import { opened } from '../storage/sqlite/support.ts';
import { tempFile } from '../support/temp.ts';

/** A store with two tasks that are ready, a leased one, a delayed one, a dead letter, one that is done, and a schedule. */
async function worked(): Promise<string> {
  const path = tempFile();
  const queue = await EngineQueue.start(opened(path), { ...systemEnvironment(), soon: setImmediate }, silentLogger);
  const large = 'x'.repeat(600_000);
  await queue.enqueue('t', [
    { payload: 0 },
    { payload: 1, messageId: 'm' },
    { payload: large },
    { payload: 3 },
    { payload: 4 },
  ]);
  await queue.enqueue('t', { payload: 'later', delayMs: 60_000, messageId: 'later' });
  const [done, dead] = await queue.lease({ max: 3, leaseMs: 600_000 });
  await queue.settle({ ack: [{ leaseId: done!.leaseId }], nack: [{ leaseId: dead!.leaseId, dead: true }] });
  await queue.setSchedule('s', { topic: 't', pattern: '0 0 1 1 *', payload: 1 });
  await queue.stop();
  return path;
}

const found = async (path: string, repair = false) => {
  const store = opened(path);
  const { rules } = await auditStore(store, { repair });
  await store.close();
  return Object.fromEntries(rules.map((rule) => [rule.rule, [rule.found, rule.repaired]]));
};

test.each([
  ['nothing', '', {}, {}],
  ['a count', 'UPDATE checkpoint SET leased = 4 WHERE tier = 5', { 'wrong-count': [1, 1] }, {}],
  ['a count of purged tasks', 'UPDATE checkpoint SET purged_ready = 1 WHERE tier = 5', { 'wrong-count': [1, 1] }, {}],
  [
    'a cursor',
    'UPDATE checkpoint SET completion_cursor = 5, scan_cursor = 5 WHERE tier = 5',
    { 'wrong-cursor': [2, 2] },
    {},
  ],
  [
    'the order of cursors',
    'UPDATE checkpoint SET scan_cursor = 9 WHERE tier = 5',
    { 'cursor-order': [1, 1], 'wrong-cursor': [1, 1] },
    {},
  ],
  [
    'a log',
    'DELETE FROM checkpoint WHERE tier = 11',
    { 'missing-checkpoint': [1, 1], 'wrong-count': [2, 2], 'late-timer': [1, 1] },
    {},
  ],
  ['a lost timer of a schedule', 'UPDATE schedule SET next_at = NULL', { 'late-schedule': [1, 1] }, {}],
  ['a late timer of a schedule', 'UPDATE schedule SET next_at = next_at + 1', { 'late-schedule': [1, 1] }, {}],
  ...['topic', 'pattern', 'time_zone'].map((column): [string, string, object, object] => [
    `the ${column} of a schedule`,
    `UPDATE schedule SET ${column} = '*?'`,
    { 'unreadable-schedule': [1, 0] },
    { 'unreadable-schedule': [1, 0] },
  ]),
  ['open ranges', "UPDATE checkpoint SET open_ranges = '[0,1]' WHERE tier = 5", { 'wrong-ranges': [1, 1] }, {}],
  ['unreadable trim marks', "UPDATE checkpoint SET trim_marks = '{' WHERE tier = 5", { 'wrong-ranges': [1, 1] }, {}],
  ['a trim mark', "UPDATE checkpoint SET trim_marks = '[1,0,99,2,0]' WHERE tier = 5", { 'wrong-ranges': [1, 1] }, {}],
  ['a lease', 'UPDATE task SET leased_at = NULL WHERE id = 2', { 'incomplete-lease': [1, 1] }, {}],
  [
    'the lease of a retry',
    `UPDATE task SET status = 'ready', leased_at = NULL, lease_until = NULL, history = '[]', version = 3 WHERE id = 2`,
    { 'incomplete-lease': [1, 1], 'wrong-count': [3, 3], 'wrong-sum': [1, 1] },
    {},
  ],
  ['a payload', "UPDATE task SET payload = '{' WHERE id = 3", { 'damaged-task': [1, 0] }, { 'damaged-task': [1, 0] }],
  ['a number, which is JSON', 'UPDATE task SET payload = 12345 WHERE id = 3', { 'wrong-count': [1, 1] }, {}],
  ['a cursor of delayed tasks', 'UPDATE checkpoint SET trimmed = 1 WHERE tier = 11', { 'cursor-order': [1, 1] }, {}],
  ['a negative cursor', 'UPDATE checkpoint SET trimmed = -1 WHERE tier = 5', { 'cursor-order': [1, 1] }, {}],
  ['a chunk', 'DELETE FROM chunk WHERE number = 1', { 'missing-content': [1, 0] }, { 'missing-content': [1, 0] }],
  ['a lane', 'UPDATE checkpoint SET lane = 12 WHERE tier = 5', { 'unlisted-log': [1, 1] }, {}],
  ['a timer', 'UPDATE checkpoint SET timer_at = NULL WHERE tier = 11', { 'unlisted-log': [1, 1] }, {}],
  ['a late timer', 'UPDATE checkpoint SET timer_at = timer_at + 1000 WHERE tier = 11', { 'late-timer': [1, 1] }, {}],
  [
    'the timer of a lease',
    'UPDATE checkpoint SET timer_at = timer_at * 2 WHERE tier = 5',
    { 'late-timer': [1, 1] },
    {},
  ],
  ['the sums of a prefix', 'UPDATE prefix_count SET ready = 0', { 'wrong-sum': [1, 1] }, {}],
  ['the row of a prefix', 'DELETE FROM prefix_count', { 'wrong-sum': [1, 1] }, {}],
  [
    'the place of the timer reader',
    'UPDATE prefix_count SET timers_from = timers_from * 2',
    { 'wrong-sum': [1, 1] },
    {},
  ],
  [
    'the old row of a dead letter',
    "UPDATE task SET status = 'leased' WHERE status = 'moved'",
    { 'duplicate-task': [1, 1] },
    {},
  ],
  ['a message id', "DELETE FROM message WHERE key = 'mlater'", { 'unfound-task': [1, 1] }, {}],
  [
    'an id of a task that is gone',
    'DELETE FROM delayed',
    { 'taken-id': [1, 1], 'wrong-count': [2, 2], 'wrong-sum': [1, 1] },
    {},
  ],
  [
    'a task',
    'DELETE FROM task WHERE id = 3 AND tier = 5',
    { 'missing-tasks': [1, 0], 'wrong-count': [2, 2], 'wrong-sum': [1, 1] },
    { 'missing-tasks': [1, 0] },
  ],
  [
    'settings',
    "INSERT INTO topic VALUES ('t', 1, '{', 0, 0, 0, NULL); INSERT INTO prefix VALUES (1, 1, '*', 1, 'null', 0, NULL, 0, '')",
    { 'unreadable-settings': [2, 2] },
    {},
  ],
  ['a large payload', 'DELETE FROM content', { 'missing-content': [1, 0] }, { 'missing-content': [1, 0] }],
])('%s', async (_what, sql, faults, left) => {
  const path = await worked();
  const db = new Database(path);
  db.exec(sql);
  db.close();
  expect(await found(path, true)).toEqual(faults);
  expect(await found(path, true)).toEqual(left);
});

test('a log that the index of active logs lacks', async () => {
  const path = await worked();
  const run = (sql: string) => new Database(path).unsafeMode().exec(`PRAGMA writable_schema = ON; ${sql}`).close();
  const define = (from: string, to: string) =>
    run(`UPDATE sqlite_schema SET sql = replace(sql, '${from}', '${to}') WHERE name = 'checkpoint_active'`);
  define('lane IS NOT NULL', 'lane < 11');
  run('REINDEX checkpoint_active');
  define('lane < 11', 'lane IS NOT NULL');
  expect(await found(path, true)).toEqual({ 'unlisted-log': [1, 1] });
  expect(await found(path)).toEqual({});
});

test('a task whose message id went to another task is not reported when that id has expired', async () => {
  const path = tempFile();
  const queue = await EngineQueue.start(opened(path), { ...systemEnvironment(), soon: setImmediate }, silentLogger);
  await queue.enqueue('t', { payload: 'old', messageId: 'm' });
  await queue.lease({ leaseMs: 600_000 });
  await queue.purge('t', { forget: true });
  await queue.cancel('t', (await queue.enqueue('t', { payload: 'new', messageId: 'm' })).id!);
  await queue.stop();
  new Database(path).exec("DELETE FROM message WHERE key = 'mm'").close();
  expect(await found(path)).toEqual({});
});

test('a repair deletes the permanent message ids that a purge has freed, and no others', async () => {
  const path = tempFile();
  const start = () => EngineQueue.start(opened(path), { ...systemEnvironment(), soon: setImmediate }, silentLogger);
  let queue = await start();
  const complete = async (topic: string, messageId: string): Promise<string> => {
    await queue.enqueue(topic, { payload: 1, messageId });
    const [task] = await queue.lease({ topics: [topic] });
    await queue.settle({ ack: [{ leaseId: task!.leaseId }] });
    return task!.id;
  };
  await queue.configure('*', { dedupWindowMs: null });
  for (const topic of ['crawl/a', 'own', 'other']) await complete(topic, 'old');
  const readable = await complete('crawl/kept', 'old');
  await queue.purge('crawl/*', { forget: true });
  await queue.purge('own', { forget: true });
  await complete('crawl/a', 'new');
  await queue.stop();
  new Database(path).exec("DELETE FROM task WHERE topic != 'crawl/kept'").close();

  const store = opened(path);
  expect((await auditStore(store)).deletedIds).toBe(0);
  expect((await auditStore(store, { repair: true })).deletedIds).toBe(2);
  const left = (await store.scan('message', null, 10)).map(({ topic, key }) => `${topic} ${key}`);
  await store.close();
  expect(left).toEqual(['crawl/a mnew', 'crawl/kept mold', 'other mold']);
  queue = await start();
  expect((await queue.task('crawl/kept', readable).finally(() => queue.stop())).state).toBe('done');
});

test.each([
  ['whole settled segments', 'id >= 10 AND id < 20', false],
  ['the start of a settled segment', 'id >= 10 AND id < 14', false],
  ['the start of a segment with a leased task', 'id >= 20 AND id < 23', true],
  ['the start of the segment of the scan cursor', 'id >= 30 AND id < 32', true],
])('the audit tells the retention from a loss: %s', async (_what, deleted, isLost) => {
  const path = tempFile();
  const options = { segmentSize: 10 };
  const env = { ...systemEnvironment(), soon: setImmediate };
  const queue = await EngineQueue.start(opened(path, options), env, silentLogger);
  await queue.enqueue('t', Array(35).fill({ payload: 1 }));
  const tasks = await queue.lease({ max: 35, leaseMs: 600_000 });
  await queue.settle({ ack: tasks.filter((_, id) => id !== 0 && id !== 25).map(({ leaseId }) => ({ leaseId })) });
  await queue.stop();
  new Database(path).exec(`DELETE FROM task WHERE ${deleted}`).close();
  const { rules } = await auditStore(opened(path, options));
  expect(rules.map(({ rule }) => rule)).toEqual(isLost ? ['missing-tasks'] : []);
});

test('a publisher can replace a payload that has lost a chunk', async () => {
  const path = tempFile();
  const task = { payload: 'x'.repeat(600_000), messageId: 'm', onDuplicate: 'replace' } as const;
  for (const damage of ['DELETE FROM chunk WHERE number = 1', '']) {
    const queue = await EngineQueue.start(opened(path), { ...systemEnvironment(), soon: setImmediate }, silentLogger);
    await queue.enqueue('t', task).finally(() => queue.stop());
    new Database(path).exec(damage).close();
  }
  expect(await found(path)).toEqual({});
});
