import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { expect, test } from 'vitest';
import { sqlite } from '../../../src/ingest/sqlite/index.ts';
import { sinkConformance } from './sink.ts';

sinkConformance('SQLite', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'ebbmark-sink-'));
  const [database, other] = [open(join(directory, 'test.db')), open(join(directory, 'test.db'))];
  database.exec('CREATE TABLE numbers (n INTEGER)');
  return {
    sink: sqlite(database),
    other: sqlite(other),
    insert: (transaction, numbers) => {
      const insert = transaction.prepare('INSERT INTO numbers VALUES (?)');
      for (const number of numbers) insert.run(number);
    },
    numbers: async () => database.prepare('SELECT n FROM numbers').pluck().all() as number[],
    rejects: async (pipeline) =>
      database.prepare('SELECT name, position, error, data FROM ebbmark_rejects WHERE pipeline = ?').all(pipeline),
    close: async () => {
      database.close();
      other.close();
      await rm(directory, { recursive: true });
    },
  };
});

function open(path: string): Database.Database {
  const database = new Database(path);
  database.pragma('journal_mode = WAL');
  database.pragma('synchronous = FULL');
  return database;
}

test('warns if a power failure could lose commits', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'ebbmark-sink-'));
  const database = open(join(directory, 'test.db'));
  database.pragma('synchronous = NORMAL');
  const warned = once(process, 'warning');
  await sqlite(database).prepare('pipeline');
  expect((await warned)[0]).toMatchObject({
    name: 'EbbmarkIngestWarning',
    message: expect.stringContaining('test.db: a power failure can lose acknowledged records'),
  });
  database.close();
  await rm(directory, { recursive: true });
});
