import { existsSync, writeFileSync } from 'node:fs';
import Database from 'better-sqlite3';
import { expect, onTestFinished, test, vi } from 'vitest';
import { Journal } from '../../../src/storage/sqlite/journal.ts';
import { SqliteStore } from '../../../src/storage/sqlite/store.ts';
import { StoreUnavailableError } from '../../../src/storage/store.ts';
import { tempFile } from '../../support/temp.ts';

vi.mock('node:fs', { spy: true });

test('a store does not repeat a slow replay of its journal while the disk stays full', async () => {
  const path = tempFile();
  await new SqliteStore(path).close();
  let ms = 0;
  onTestFinished(() => void vi.restoreAllMocks());
  vi.spyOn(performance, 'now').mockImplementation(() => ms);
  const replay = vi.spyOn(Journal.prototype, 'replay').mockImplementation(() => {
    ms += 1_000;
    // The next statement is the commit of the replay.
    vi.spyOn(Database.prototype, 'exec').mockImplementationOnce(() => {
      throw new Database.SqliteError('database or disk is full', 'SQLITE_FULL');
    });
  });
  const store = new SqliteStore(path);
  onTestFinished(() => store.close());
  ms += 60_000;
  vi.mocked(writeFileSync).mockImplementationOnce(() => {
    throw Object.assign(new Error('no space left on device'), { code: 'ENOSPC' });
  });
  await expect(store.ping()).rejects.toThrow(StoreUnavailableError);
  expect(replay).toHaveBeenCalledOnce();
  replay.mockRestore();
  await store.ping();
  expect(existsSync(`${path}-probe`)).toBe(false);
});
