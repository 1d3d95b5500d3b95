import { createHash } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import { type SqliteOptions, SqliteStore } from '../../../src/storage/sqlite/store.ts';

/** Opens a store that is closed when the test ends, if it isn't by then. */
export function opened(path: string, options?: SqliteOptions): SqliteStore {
  const store = new SqliteStore(path, options);
  onTestFinished(() => store.close());
  return store;
}

/** The hash of each file in a directory, by name. */
export function contents(directory: string): Readonly<Record<string, string>> {
  const hash = (name: string) =>
    createHash('sha256')
      .update(readFileSync(join(directory, name)))
      .digest('hex');
  return Object.fromEntries(
    readdirSync(directory)
      .sort()
      .map((name) => [name, hash(name)]),
  );
}
