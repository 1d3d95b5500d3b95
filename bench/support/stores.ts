import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** A source of temporary stores. Each measurement takes an empty store, so that earlier ones cannot slow it down. */
export interface Stores {
  /** Returns the address of a new, empty store. */
  fresh(): string;
  /** Deletes all stores. */
  clear(): Promise<void>;
}

export function sqliteStores(): Stores {
  const directory = mkdtempSync(join(tmpdir(), 'ebbmark-bench-'));
  let files = 0;
  return {
    fresh: () => `sqlite:${join(directory, `${files++}.db`)}`,
    clear: async () => rmSync(directory, { recursive: true, force: true }),
  };
}
