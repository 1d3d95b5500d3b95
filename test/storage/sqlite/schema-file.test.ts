import { readFileSync } from 'node:fs';
import Database from 'better-sqlite3';
import { expect, it, onTestFinished } from 'vitest';
import { openQueue } from '../../../src/open.ts';
import { tempFile } from '../../support/temp.ts';

it('a file that was made from schema/sqlite.sql is a store', async () => {
  const path = tempFile();
  new Database(path).exec(readFileSync('schema/sqlite.sql', 'utf8')).close();
  const queue = await openQueue({ store: `sqlite:${path}` });
  onTestFinished(() => queue.stop());
  await queue.enqueue('mail', { payload: 1 });
  expect(await queue.lease({ topics: ['mail'] })).toMatchObject([{ payload: 1 }]);
});
