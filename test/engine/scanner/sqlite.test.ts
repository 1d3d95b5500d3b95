import Database from 'better-sqlite3';
import { test } from 'vitest';
import { SqliteStore } from '../../../src/storage/sqlite/store.ts';
import { tempFile } from '../../support/temp.ts';
import { recoversIndexAndCursor, recoversTimersAndWakeUps, scanningQueue } from './recovery.ts';

test('the scanner recovers lost timers and wake-ups on SQLite', { timeout: 180_000 }, async () => {
  await recoversTimersAndWakeUps(await scanningQueue(`sqlite:${tempFile()}`), 2);
});

test('the scanner restores an index entry and moves a stuck cursor on SQLite', { timeout: 180_000 }, async () => {
  const path = tempFile();
  const run = (sql: string) => new Database(path).unsafeMode().exec(`PRAGMA writable_schema = ON; ${sql}`).close();
  const redefineIndex = (from: string, to: string) =>
    run(`UPDATE sqlite_schema SET sql = replace(sql, '${from}', '${to}') WHERE name = 'checkpoint_active'`);
  await recoversIndexAndCursor({
    address: `sqlite:${path}`,
    open: async () => new SqliteStore(path),
    async loseIndexEntry(topic, enqueue) {
      await enqueue();
      const without = `WHERE topic <> ''${topic}'' AND `;
      redefineIndex('WHERE ', without);
      run('REINDEX checkpoint_active');
      redefineIndex(without, 'WHERE ');
    },
  });
});
