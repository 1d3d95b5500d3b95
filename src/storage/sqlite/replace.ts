/**
 * Replaces a store file. If the process dies at any step, there is still a complete store at the path: the old or the new one. And
 * the log of the old one is never beside the new one. The steps:
 *
 * 1. Lock the old store. So no server has it open, and none can open it.
 * 2. Copy its log into it. If the log stayed, SQLite would apply it to the new file.
 * 3. Give the old file a second name, and rename the new file to the path.
 * 4. Unlock the old file.
 */
import { existsSync, linkSync, realpathSync, renameSync, rmSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import Database from 'better-sqlite3';
import { StoreDamagedError, StoreOutdatedError, StoreUnavailableError } from '../store.ts';
import { checkCopy, copyFile, partialOf, rename, sync } from './atomic-file.ts';
import type { Compaction, CopyOptions, StagedStore } from './backup-types.ts';
import { inUse, isBusy, storeError } from './driver-errors.ts';
import { BUSY_MS, hasLog, openFile } from './open-file.ts';

/**
 * Copies a backup next to the store that it will replace, and checks it.
 * @throws StoreDamagedError if the backup is damaged
 * @throws StoreInUseError if a server uses the store
 * @throws StoreUnavailableError if a store exists, and `overwrite` is off
 */
export async function stageSqliteStore(from: string, to: string, options: CopyOptions = {}): Promise<StagedStore> {
  const source = resolve(from);
  const target = existsSync(to) ? realpathSync(to) : resolve(to);
  if (!existsSync(source)) throw new StoreUnavailableError(`${source} does not exist`);
  if (existsSync(target) && realpathSync(source) === target)
    throw new StoreUnavailableError(`${source} is the store itself, not a backup of it`);
  if (hasLog(source))
    throw new StoreUnavailableError(
      `${source} has a log (-wal) beside it, so it is a store that was in use, not a backup. To make a backup of it, use ebbmark backup`,
    );
  const isThere = existsSync(target) || hasLog(target);
  if (isThere && options.overwrite !== true)
    throw new StoreUnavailableError(`${target} already exists. --force moves it aside and restores`);
  // This comes before the copy, because a running server is the most likely problem.
  if (existsSync(target)) lockOld(target).release();
  const path = partialOf(target);
  const discard = (): void => {
    for (const end of ['', '-wal', '-shm']) rmSync(`${path}${end}`, { force: true });
  };
  try {
    await copyFile(source, path, options.progress);
    checkCopy(path, source);
  } catch (error) {
    discard();
    throw error;
  }
  return { path, install: () => installStore(path, target), discard };
}

function installStore(path: string, target: string): string | null {
  if (!existsSync(target)) {
    if (hasLog(target)) renameSync(`${target}-wal`, `${aside(target)}-wal`);
    rename(path, target);
    return null;
  }
  const old = lockOld(target);
  try {
    old.endLog();
    const kept = aside(target);
    if (hasLog(target)) renameSync(`${target}-wal`, `${kept}-wal`);
    linkOrCopy(target, kept);
    rename(path, target, true);
    return kept;
  } finally {
    old.release();
  }
}

/** Without links, the path has no file for a moment. */
function linkOrCopy(from: string, to: string): void {
  try {
    linkSync(from, to);
  } catch {
    renameSync(from, to);
  }
  sync(dirname(to));
}

const aside = (target: string): string => `${target}.replaced-${new Date().toISOString().replace(/[:.]/g, '-')}`;

interface OldStore {
  /** Copies the log into the file, and removes it. */
  endLog(): void;
  release(): void;
}

/** Locks the old store. A damaged store is left as it is. */
function lockOld(target: string): OldStore {
  try {
    const { db, close } = openFile(target, false);
    // In WAL mode, a connection that closes deletes the log at its path. By then that may be the log of the new store.
    return { endLog: () => db.pragma('journal_mode = DELETE'), release: close };
  } catch (error) {
    if (!(error instanceof StoreDamagedError || error instanceof StoreOutdatedError)) throw error;
    mustBeUnused(target);
    // No server can open this file, so no lock is needed.
    return { endLog: () => {}, release: () => {} };
  }
}

/** Changes nothing. A server may have opened the file before it was damaged, and still use it. */
function mustBeUnused(target: string): void {
  const hadShm = existsSync(`${target}-shm`);
  const db = new Database(target, { readonly: true, timeout: BUSY_MS });
  try {
    db.prepare('SELECT count(*) FROM sqlite_schema').get();
  } catch (error) {
    if (isBusy(error)) throw inUse(target, 'another process');
  } finally {
    db.close();
    if (!hadShm) rmSync(`${target}-shm`, { force: true });
  }
}

/**
 * Writes a store into a new file, without its free space.
 * @throws the errors of `openFile`; StoreUnavailableError if the disk has no space for a second file
 */
export function compactSqliteStore(target: string): Compaction {
  const { db, path, close } = openFile(target, false);
  if (path === null) throw new StoreUnavailableError('a store in memory has no file');
  const partial = partialOf(path);
  try {
    const bytes = (of: Database.Database): number =>
      Number(of.pragma('page_count', { simple: true })) * Number(of.pragma('page_size', { simple: true }));
    const before = bytes(db);
    db.prepare('VACUUM INTO ?').run(partial);
    sync(partial);
    checkCopy(partial, partial);
    const made = new Database(partial, { readonly: true });
    const after = bytes(made);
    made.close();
    db.pragma('journal_mode = DELETE');
    rename(partial, path, true);
    return { before, after };
  } catch (error) {
    throw storeError(error, path);
  } finally {
    close();
    rmSync(partial, { force: true });
  }
}
