/** Records near the size limit fit into a small heap. */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { expect, onTestFinished, test } from 'vitest';
import { serverForTest } from '../../http/support/server.ts';
import { tempDir } from '../../support/temp.ts';

test('with a heap of 512 MB, ebbmark ingest stores three million numbers, and rejects records that would not fit', async () => {
  const [directory, { queue, url }] = [tempDir(), await serverForTest()];
  const database = new Database(join(directory, 'series.db'));
  onTestFinished(() => void database.close());
  database.exec('CREATE TABLE series (points TEXT)');
  const points = JSON.stringify(Array.from({ length: 3_000_000 }, (_, at) => at % 1_000));
  const indexed = `${'{"34":'.repeat(10)}1${'}'.repeat(10)},`.repeat(140_000);
  for (const name of 'ab') {
    writeFileSync(
      join(directory, name),
      `{"points":[${'{},'.repeat(5_000_000)}0]}\n{"points":[${indexed}0]}\n{"points":${points}}\n`,
    );
    await queue.enqueue('files', [{ payload: join(directory, name) }]);
  }
  const settings = join(directory, 'series.yaml');
  const into = { database: `sqlite:${database.name}`, table: 'series' };
  const source = { from: { topics: ['files'] }, messages: 'raw-uri', read: 'files', format: 'ndjson' };
  writeFileSync(settings, JSON.stringify({ name: 'series', ...source, into, badRecords: 'reject' }));

  const child = execFile(process.execPath, [
    '--max-old-space-size=512',
    'dist/bin.cjs',
    'ingest',
    settings,
    '--url',
    url,
  ]);
  onTestFinished(() => void child.kill('SIGKILL'));
  const drained = async (): Promise<void> => {
    while (child.signalCode === null && !(await queue.drained('files', { timeoutMs: 1_000 })));
  };
  await Promise.race([once(child, 'exit'), drained()]);
  expect(database.prepare('SELECT count(*) FROM series WHERE points = ?').pluck().get(points)).toBe(2);
  expect(database.prepare('SELECT count(*) FROM ebbmark_rejects').pluck().get()).toBe(4);
}, 240_000);
