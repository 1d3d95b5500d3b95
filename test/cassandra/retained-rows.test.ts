/** The row buffer keeps whole rows until the tables have their changes. Small changes of large tasks must not fill the heap (Q10). */
import { expect, test } from 'vitest';
import { deferred } from '../../src/engine/util/deferred.ts';
import { put, task } from '../storage/rows.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

test('reads of tasks and the readiness check wait while the tables take no writes and the buffer holds too many large tasks', async () => {
  const { keyspace, store } = await memoryKeyspace();
  const { database } = keyspace;
  const { write } = database;
  const recovery = deferred<void>();
  database.write = (...args) => recovery.promise.then(() => write(...args));
  const payload = new Uint8Array(1024 * 1024);
  const rows = Array.from({ length: 100 }, (_, id) => ({ ...task('t', id), payload }));
  await store.commit(
    rows.map((row) => put('task', row, { ...row, version: row.version + 1, status: 'done' })),
    [],
  );
  const events: string[] = [];
  const key = { topic: 'other', tier: 5, id: 0 };
  const reads = [store.read('task', [key]), store.readRange('task', key, 1), store.ping()].map((read) =>
    read.then(() => events.push('read')),
  );
  for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate);
  events.push('recovery');
  recovery.resolve();
  await Promise.all(reads);
  expect(events).toEqual(['recovery', 'read', 'read', 'read']);
});
