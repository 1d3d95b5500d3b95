/** A store that the earlier engine has filled, brought to the present format. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { expect, onTestFinished, test } from 'vitest';
import { systemEnvironment } from '../../src/api/environment.ts';
import { silentLogger } from '../../src/api/logger.ts';
import { auditStore } from '../../src/audit/audit.ts';
import { EngineQueue } from '../../src/engine/queue.ts';
import { convertStore } from '../../src/upgrade/convert.ts';
import { opened, scratch } from '../storage/sqlite/support.ts';
import { makeEarlierStore } from './earlier.ts';

/** What is in `earlier.sql`. */
const IDS = {
  ready: '01MA56Y5VP561K63BHQJY4HFBW.5.0',
  bytes: '01MA56Y5VP561K63BHQJY4HFBZ~Ynl0ZXM',
  leased: '01MA56Y5VP561K63BHQJY4HFBX.9.0',
  dead: '01MA56Y5VP561K63BHQJY4HFC0~ZGVhZA',
  done: '01MA56Y5VP561K63BHQJY4HFC1~ZG9uZQ',
  low: '01MA56Y5VP561K63BHQJY4HFBY.1.0',
  later: '01MA56Y5WFKCZQ67S92J1GG5DX~bGF0ZXI',
};
const KEY = 'ebb_b2a608aee31f_adb1d6c6f749c5ca4499cffbd5e5246e85d4d75dcc6298a77e72032a9e37f32333ca8f5b';

test('has all that waits, with ids, attempts, settings, schedules and keys', async () => {
  const path = join(scratch(), 'store.db');
  makeEarlierStore(path);
  const { ready, bytes, leased, dead, done, low, later } = IDS;
  const { tasks: converted, replaced } = await convertStore(path);
  expect(converted).toBe(7);
  expect(readdirSync(join(path, '..')).sort()).toEqual(['store.db', replaced.slice(replaced.lastIndexOf('/') + 1)]);
  const store = opened(path);
  expect((await auditStore(store)).rules).toEqual([]);
  const queue = await EngineQueue.start(store, { ...systemEnvironment(), soon: setImmediate }, silentLogger);
  onTestFinished(() => queue.stop());
  expect(await queue.topic('t')).toMatchObject({
    counts: { ready: 4, delayed: 1, leased: 0, dead: 1 },
    settings: { leaseMs: 7_000, maxAttempts: 2 },
  });
  for (const id of [ready, bytes, leased, low])
    expect(await queue.task('t', id!)).toMatchObject({ id, state: 'ready' });
  expect(await queue.task('t', later!)).toMatchObject({ id: later, state: 'delayed', payload: 'later' });
  expect(await queue.task('t', dead!)).toMatchObject({ id: dead, state: 'dead', reason: 'no use', attempt: 1 });
  const known = await queue.enqueue(
    't',
    ['bytes', 'dead', 'done'].map((messageId) => ({ payload: 0, messageId })),
  );
  expect(known).toEqual([
    { id: bytes, deduplicated: true, settled: false },
    { id: dead, deduplicated: true, settled: true },
    { id: done, deduplicated: true, settled: true },
  ]);
  const again = await queue.lease({ topics: ['t'], max: 10 });
  expect(again).toMatchObject([
    { id: leased, payload: 'leased', attempt: 1, progress: { page: 4 } },
    { id: ready, payload: 'ready', metadata: { a: 'b' } },
    { id: bytes, payload: new Uint8Array([1, 2]) },
    { id: low },
  ]);
  expect(await queue.redrive('t')).toMatchObject({ redriven: 1 });
  expect(await queue.lease({ topics: ['purged'], max: 10 })).toMatchObject([{ payload: 2 }]);
  expect(await queue.schedule('nightly')).toMatchObject({ topic: 'u', pattern: '0 3 * * *', payload: { n: 1 } });
  expect(await queue.keys.check(KEY)).toMatchObject({ name: 'me', roles: ['admin'] });
});

test('a file that another process uses is left as it is', async () => {
  const path = join(scratch(), 'store.db');
  makeEarlierStore(path);
  const db = new Database(path);
  db.exec('PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE');
  onTestFinished(() => void db.close());
  await expect(convertStore(path)).rejects.toMatchObject({ name: 'StoreInUseError' });
  expect(readdirSync(join(path, '..')).filter((name) => name.endsWith('.partial'))).toEqual([]);
});
