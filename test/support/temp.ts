/** Temporary directories and files, which are deleted when the current test ends. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, onTestFinished } from 'vitest';

export function tempDir(whenDone: (remove: () => void) => void = onTestFinished): string {
  const directory = mkdtempSync(join(tmpdir(), 'ebbmark-test-'));
  whenDone(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

/** Returns a path for a SQLite store that does not exist yet. */
export const tempFile = (): string => join(tempDir(), 'queue.db');

/** Returns the address of a SQLite store that does not exist yet. */
export const tempStore = (): string => `sqlite:${tempFile()}`;

/** Returns a directory that lasts until the last test of the file has ended. Call it at the top level. */
export const tempDirForFile = (): string => tempDir(afterAll);
