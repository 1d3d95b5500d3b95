/** Records near the size limit fit into a small heap. */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { expect, onTestFinished, test } from 'vitest';
import { serverForTest } from '../../http/support/server.ts';
import { tempDir } from '../../support/temp.ts';

/** Runs `ebbmark ingest` with a heap of 512 MB, into a table `series` with one column. */
async function ingest(format: unknown, column: string, files: readonly (string | Buffer)[]) {
  const [directory, { queue, url }] = [tempDir(), await serverForTest()];
  const database = new Database(join(directory, 'series.db'));
  onTestFinished(() => void database.close());
  database.exec(`CREATE TABLE series (${column} TEXT)`);
  for (const [index, content] of files.entries()) {
    writeFileSync(join(directory, `${index}`), content);
    await queue.enqueue('files', [{ payload: join(directory, `${index}`) }]);
  }
  const settings = join(directory, 'series.yaml');
  const into = { database: `sqlite:${database.name}`, table: 'series' };
  const source = { from: { topics: ['files'] }, messages: 'raw-uri', read: 'files', format };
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
  return database;
}

test('with a heap of 512 MB, ebbmark ingest stores three million numbers, and rejects records that would not fit', async () => {
  const points = JSON.stringify(Array.from({ length: 3_000_000 }, (_, at) => at % 1_000));
  const indexed = `${'{"34":'.repeat(10)}1${'}'.repeat(10)},`.repeat(140_000);
  const file = `{"points":[${'{},'.repeat(5_000_000)}0]}\n{"points":[${indexed}0]}\n{"points":${points}}\n`;
  const database = await ingest('ndjson', 'points', [file, file]);
  expect(database.prepare('SELECT count(*) FROM series WHERE points = ?').pluck().get(points)).toBe(2);
  expect(database.prepare('SELECT count(*) FROM ebbmark_rejects').pluck().get()).toBe(4);
}, 240_000);

test.each(
  [
    ['json', `{"a":[${'a '.repeat(8_000_000)}]}`, 'ebbmark_rejects'],
    [{ type: 'csv', encoding: 'latin1', trim: true }, `a\n"${'\x80'.repeat(16_000_000)}"\n`, 'series'],
  ].map(([format, text, table]) => ({ format, text: text as string, table })),
)(
  'a record of $format with millions of words or letters fits into that heap',
  async ({ format, text, table }) => {
    const database = await ingest(format, 'a', [Buffer.from(text, 'latin1')]);
    expect(database.prepare(`SELECT count(*) FROM ${table}`).pluck().get()).toBe(1);
  },
  240_000,
);
