/**
 * An atomic write creates a file under a temporary name, and renames it when it is complete. A crash leaves the old
 * file unchanged, and a stray file that ends with `.partial`.
 */
import { createHash, randomBytes } from 'node:crypto';
import { closeSync, existsSync, fsyncSync, linkSync, openSync, renameSync, rmSync, statSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import type { Snapshot } from '../store.ts';
import { FileUnavailableError, StoreUnavailableError } from '../store.ts';
import type { CopyOptions, SavedCopy } from './backup-types.ts';
import { checkCopyInThread } from './check-copy.ts';
import { checkDirectory, checkFileName } from './open-file.ts';

/** A temporary name for a file that will become `path`. */
export const partialOf = (path: string): string =>
  join(dirname(path), `.${basename(path)}.${randomBytes(4).toString('hex')}.partial`);

/**
 * Writes a snapshot to a file, and checks it. When this resolves, the file is on disk under its name.
 * @throws StoreUnavailableError if the file exists or cannot be written, or the snapshot ended early
 * @throws StoreDamagedError if the copy is damaged
 */
export async function saveSnapshot(snapshot: Snapshot, target: string, options: CopyOptions = {}): Promise<SavedCopy> {
  const path = resolve(target);
  const partial = partialOf(path);
  try {
    assertWritable(path, options.overwrite);
    const sha256 = await writePieces(snapshot, partial, options.progress);
    await checkCopyInThread(partial, `the copy for ${path}`);
    rename(partial, path, options.overwrite);
    return { path, bytes: snapshot.bytes, sha256 };
  } finally {
    snapshot.close();
    rmSync(partial, { force: true });
  }
}

/** Copies a file that no process has open. @throws StoreUnavailableError */
export async function copyFile(from: string, to: string, progress: CopyOptions['progress']): Promise<void> {
  const file = await withFileErrors(from, () => open(from, 'r'));
  const { size } = await file.stat();
  let at = 0;
  const read = async (): Promise<Uint8Array | null> => {
    const { bytesRead, buffer } = await withFileErrors(from, () =>
      file.read(Buffer.allocUnsafe(COPY_BYTES), 0, COPY_BYTES, at),
    );
    at += bytesRead;
    return bytesRead === 0 ? null : buffer.subarray(0, bytesRead);
  };
  try {
    await writePieces({ bytes: size, read, close: () => {} }, to, progress);
  } finally {
    await file.close();
  }
}

const COPY_BYTES = 1024 * 1024;

/** Writes a snapshot to a new file, and syncs it. @returns the SHA-256 of the content */
async function writePieces(snapshot: Snapshot, path: string, progress: CopyOptions['progress']): Promise<string> {
  const hash = createHash('sha256');
  const file: FileHandle = await withFileErrors(path, () => open(path, 'wx', 0o600));
  try {
    let bytes = 0;
    for (let piece = await snapshot.read(); piece !== null; piece = await snapshot.read()) {
      const content = piece;
      hash.update(content);
      await withFileErrors(path, () => file.writeFile(content));
      bytes += content.length;
      progress?.(bytes, snapshot.bytes);
    }
    if (bytes !== snapshot.bytes)
      throw new StoreUnavailableError(`the copy stopped after ${bytes} of ${snapshot.bytes} bytes`);
    await withFileErrors(path, () => file.sync());
  } finally {
    await file.close();
  }
  return hash.digest('hex');
}

async function withFileErrors<T>(path: string, act: () => Promise<T>): Promise<T> {
  try {
    return await act();
  } catch (error) {
    throw new FileUnavailableError(path, error);
  }
}

function assertWritable(path: string, overwrite = false): void {
  checkDirectory(dirname(path));
  checkFileName(path);
  const stat = statSync(path, { throwIfNoEntry: false });
  if (stat !== undefined && !stat.isFile()) throw new StoreUnavailableError(`${path} is not a file`);
  if (existsSync(`${path}-wal`))
    throw new StoreUnavailableError(
      `${path} has a log (-wal) beside it, so it is a store that is or was in use. Give the backup another name`,
    );
  if (stat !== undefined && !overwrite) throw alreadyExists(path);
}

const alreadyExists = (path: string): StoreUnavailableError =>
  new StoreUnavailableError(`${path} already exists. --force replaces it`);

/** Renames a file, and syncs the directory. */
export function rename(from: string, to: string, overwrite = false): void {
  if (overwrite) renameSync(from, to);
  else {
    // Links and then unlinks, because a link fails if the target exists, while a rename would overwrite it. On a file
    // system without links, falls back to a rename.
    try {
      linkSync(from, to);
    } catch (error) {
      if (existsSync(to)) throw alreadyExists(to);
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') throw error;
      renameSync(from, to);
    }
    rmSync(from, { force: true });
  }
  sync(dirname(to));
}

/** Syncs a file or a directory to the disk. */
export function sync(path: string): void {
  const descriptor = openSync(path, 'r');
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}
