import Database from 'better-sqlite3';
import { expect, onTestFinished, test } from 'vitest';
import { silentLogger } from '../../../src/api/logger.ts';
import { openQueue } from '../../../src/open.ts';
import { SqliteStore } from '../../../src/storage/sqlite/store.ts';
import { tempFile } from '../../support/temp.ts';
import { recoversIndexAndCursor, recoversTimersAndWakeUps, scanningQueue } from './recovery.ts';

function dropIndexRows(path: string, index: string, topic: string): void {
  const run = (sql: string) => new Database(path).unsafeMode().exec(`PRAGMA writable_schema = ON; ${sql}`).close();
  const redefine = (from: string, to: string) =>
    run(`UPDATE sqlite_schema SET sql = replace(sql, '${from}', '${to}') WHERE name = '${index}'`);
  const without = `WHERE topic <> ''${topic}'' AND `;
  redefine('WHERE ', without);
  run(`REINDEX ${index}`);
  redefine(without, 'WHERE ');
}

test('the scanner recovers lost timers and wake-ups on SQLite', { timeout: 180_000 }, async () => {
  await recoversTimersAndWakeUps(await scanningQueue(`sqlite:${tempFile()}`), 2);
});

test('the scanner restores an index entry and moves a stuck cursor on SQLite', { timeout: 180_000 }, async () => {
  const path = tempFile();
  await recoversIndexAndCursor({
    address: `sqlite:${path}`,
    open: async () => new SqliteStore(path),
    async loseIndexEntry(topic, enqueue) {
      await enqueue();
      dropIndexRows(path, 'checkpoint_active', topic);
    },
  });
});

test.each(['checkpoint_active', 'checkpoint_timer'])('a write that misses a row of %s rebuilds it', async (index) => {
  const path = tempFile();
  const open = () => openQueue({ store: `sqlite:${path}`, log: silentLogger });
  const first = await open();
  const { id } = await first.enqueue('t', { payload: 1, delayMs: 3_600_000 });
  await first.stop();
  dropIndexRows(path, index, 't');
  const queue = await open();
  onTestFinished(() => queue.stop());
  await expect(queue.reschedule('t', id!, { delayMs: 0 })).rejects.toMatchObject({ code: 'store-unavailable' });
  await queue.reschedule('t', id!, { delayMs: 0 });
  expect(await queue.lease()).toMatchObject([{ payload: 1 }]);
});

test('an outdated checkpoint fails one commit, and quarantines its topic', async () => {
  const path = tempFile();
  const open = () => openQueue({ store: `sqlite:${path}`, log: silentLogger });
  const first = await open();
  await first.enqueue('old', [{ payload: 1 }, { payload: 2 }]);
  await first.stop();
  new Database(path).exec('UPDATE checkpoint SET next_id = 1, ready = 1, bytes = bytes / 2').close();
  const queue = await open();
  onTestFinished(() => queue.stop());
  await expect(queue.enqueue('old', { payload: 3 })).rejects.toMatchObject({ code: 'store-unavailable' });
  const results = await Promise.allSettled(['old', 'other'].map((topic) => queue.enqueue(topic, { payload: 4 })));
  expect(results).toMatchObject([{ reason: { code: 'topic-damaged' } }, { status: 'fulfilled' }]);
});
