/**
 * Replaces a store file, for a restore or a compaction. After a crash at any step, the path holds a complete store: the
 * old or the new one. `linkOrRename` has the one exception. The steps:
 *
 * 1. Lock the old store, so that no server can have it open.
 * 2. Checkpoint and remove its WAL. SQLite would apply a remaining WAL to the new file.
 * 3. Rename the new file to the path. A restore first links the old file to a second name.
 * 4. Unlock the old file.
 */
import {
  chmodSync,
  chownSync,
  existsSync,
  linkSync,
  realpathSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { dirname, resolve } from 'node:path';
import Database from 'better-sqlite3';
import { StoreDamagedError, StoreMissingError, StoreUnavailableError } from '../store.ts';
import { copyFile, partialOf, rename, sync } from './atomic-file.ts';
import type { Compaction, CopyOptions, StagedStore } from './backup-types.ts';
import { checkCopy } from './check-copy.ts';
import { inUse, isBusy, storeError } from './driver-errors.ts';
import { BUSY_MS, checkFileName, hasWal, openFile, orphanOf } from './open-file.ts';

/**
 * Copies a backup next to the store that it will replace, and checks it.
 * @throws StoreDamagedError if the backup is damaged
 * @throws StoreInUseError if a server uses the store
 * @throws StoreUnavailableError if a store exists, and `overwrite` is off
 */
export async function stageSqliteStore(from: string, to: string, options: CopyOptions = {}): Promise<StagedStore> {
  const source = resolve(from);
  const target = existsSync(to) ? realpathSync(to) : resolve(to);
  checkFileName(target);
  if (!existsSync(source)) throw new StoreUnavailableError(`${source} does not exist`);
  if (existsSync(target) && realpathSync(source) === target)
    throw new StoreUnavailableError(`${source} is the store itself, not a backup of it`);
  if (hasWal(realpathSync(source)))
    throw new StoreUnavailableError(
      `${source} has a log (-wal) beside it, so it is a store that was in use, not a backup. To make a backup of it, use ebbmark backup`,
    );
  // An empty WAL passes the check above, but may belong to an idle server. So this also tests the lock.
  if (existsSync(`${realpathSync(source)}-wal`)) assertUnused(source);
  const hasOldStore = existsSync(target) || hasWal(target) || existsSync(orphanOf(target));
  if (hasOldStore && options.overwrite !== true)
    throw new StoreUnavailableError(`${target} already exists. --force moves it aside and restores`);
  // Tests the lock before the long copy, because a running server is the most likely obstacle.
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
  // Refuses a new file that still has a WAL. Its final checkpoint has failed silently, so the file alone is incomplete.
  if (hasWal(path))
    throw new StoreUnavailableError(`failed to finish the new file, so ${target} is unchanged. The disk may be full`);
  const kept = swapFiles(path, target);
  // Moves an orphaned WAL away only after the swap. Servers refuse a store with such a WAL beside it, so none can open
  // the old file meanwhile.
  if (existsSync(orphanOf(target))) renameSync(orphanOf(target), orphanOf(kept ?? aside(target)));
  return kept;
}

/** Moves the new file to `target`. @returns the new name of the old file. Null: there was none */
function swapFiles(path: string, target: string): string | null {
  if (!existsSync(target)) {
    if (hasWal(target)) renameSync(`${target}-wal`, `${aside(target)}-wal`);
    rename(path, target);
    return null;
  }
  const old = lockOld(target);
  try {
    old.checkpoint();
    const kept = aside(target);
    if (hasWal(target)) renameSync(`${target}-wal`, `${kept}-wal`);
    linkOrRename(target, kept);
    rename(path, target, true);
    return kept;
  } finally {
    old.release();
  }
}

/**
 * Hard-links `from` to `to`. If that fails, renames the file instead. No file then exists at `from` until the caller
 * moves the new store there.
 */
function linkOrRename(from: string, to: string): void {
  try {
    linkSync(from, to);
  } catch {
    renameSync(from, to);
  }
  sync(dirname(to));
}

const aside = (target: string): string => `${target}.replaced-${new Date().toISOString().replace(/[:.]/g, '-')}`;

interface OldStore {
  /** Copies the WAL into the file, and removes the WAL. */
  checkpoint(): void;
  release(): void;
}

/** Locks the old store. If no server could open it anyway, as when it is damaged, takes no lock and changes nothing. */
function lockOld(target: string): OldStore {
  try {
    const { db, close } = openFile(target, false);
    // `checkpoint` switches WAL mode off. In WAL mode, closing the old store would delete the WAL file at this path. By
    // then, that file may belong to the new store.
    return { checkpoint: () => db.pragma('journal_mode = DELETE'), release: close };
  } catch (error) {
    const isUnusable = error instanceof StoreDamagedError || error instanceof StoreMissingError;
    if (!isUnusable && !existsSync(orphanOf(target))) throw error;
    assertUnused(target);
    // Takes no lock: no server opens a damaged file, or one beside an orphaned WAL. An empty file has no tasks to lose.
    return { checkpoint: () => {}, release: () => {} };
  }
}

/** Checks that no server has a store open, even if the store is damaged. @throws StoreInUseError */
function assertUnused(target: string): void {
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
 * Replaces a store file with a copy that has no free space.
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
    const { mode, uid, gid } = statSync(path);
    // Creates the copy for this user only, because it holds all payloads. `VACUUM INTO` accepts an empty file.
    writeFileSync(partial, '', { flag: 'wx', mode: 0o600 });
    db.prepare('VACUUM INTO ?').run(partial);
    // If root runs the compaction, the server's user must still own the store.
    if (process.getuid?.() === 0) chownSync(partial, uid, gid);
    chmodSync(partial, mode);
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
