/**
 * Opens a store file. It makes sure that no other process has the file open, and never writes to a damaged file:
 *
 * 1. It reads the header as plain bytes. So SQLite never touches a file that is not an Ebbmark store.
 * 2. SQLite checks the content before anything is written. After a clean stop, there is no log (`-wal`), and this check
 *    changes nothing. After a crash, there is a log. A connection that may write would copy it into the file, so a read-only
 *    connection does the check.
 * 3. SQLite locks the file (`locking_mode = EXCLUSIVE`). The lock ends with the process, even after a crash.
 */
import { accessSync, constants, existsSync, realpathSync, rmSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import Database from 'better-sqlite3';
import { type Migration, StoreOutdatedError, StoreUnavailableError } from '../store.ts';
import { inUse, isBusy, sqliteCode, storeError } from './driver-errors.ts';
import { createTables, SCHEMA } from './format.ts';
import { checkContents, checkHeader, damaged } from './inspect.ts';
import { logFault } from './wal.ts';

/** How long to wait for another process that is about to close the file. */
export const BUSY_MS = 200;

/** When the log (`-wal`) has this many pages, a commit copies them into the file. */
export const CHECKPOINT_PAGES = 2_000;

export interface OpenFile {
  readonly db: Database.Database;
  /** The path without symbolic links. Null: the store is in memory. */
  readonly path: string | null;
  readonly migration: Migration;
  /** Whether the file is still at its path. It may have been deleted, moved or replaced. */
  isInPlace(): boolean;
  /** Whether the log (`-wal`) is still at its path. */
  isLogInPlace(): boolean;
  /** Copies the commits of a lost log into the file, and begins a new log. SQLite still has the lost one open. */
  renewLog(): void;
  /** Closes the connection, and unlocks the file. */
  close(): void;
}

/**
 * Files that this thread has open, by device and inode. If a process closes *any* descriptor of a file, POSIX drops all
 * of its locks on the file. So a second open of the same file, even to read the header, would unlock it.
 */
const openHere = new Set<string>();

/**
 * Opens or creates a store file.
 * @param path `:memory:`, or a path in an existing directory. A missing directory is probably a typing error, so it is not created
 * @param mayCreate `false` refuses a missing or empty file
 * @throws StoreInUseError, StoreDamagedError, StoreUnavailableError
 * @throws StoreOutdatedError if the file is missing, and `mayCreate` is false
 */
export function openFile(path: string, mayCreate = true): OpenFile {
  if (path === ':memory:') {
    const db = new Database(path);
    configure(db);
    return {
      db,
      path: null,
      migration: createIfEmpty(db, path, mayCreate),
      isInPlace: () => true,
      isLogInPlace: () => true,
      renewLog: () => {},
      close: () => void db.close(),
    };
  }
  const file = locate(path);
  if (!mayCreate && identityOf(file) === null) throw noStore(file);
  const before = inspectFile(file);
  const { db, migration } = openExclusively(file, before.contentsChecked, mayCreate);
  // No other process uses this file now: it would hold a lock.
  if (before.leavesShm) rmSync(`${file}-shm`, { force: true });
  const identity = identityOf(file)!;
  openHere.add(identity);
  let log = inodeOf(`${file}-wal`);
  return {
    db,
    path: file,
    migration,
    isInPlace: () => inodeOf(file) === identity,
    isLogInPlace: () => inodeOf(`${file}-wal`) === log,
    renewLog: () => {
      db.pragma('wal_checkpoint(TRUNCATE)');
      db.pragma('journal_mode = DELETE');
      configure(db);
      log = inodeOf(`${file}-wal`);
    },
    close: () => {
      db.close();
      openHere.delete(identity);
    },
  };
}

/** Checks the file without changing it. */
function inspectFile(file: string): { readonly contentsChecked: boolean; readonly leavesShm: boolean } {
  const identity = identityOf(file);
  if (identity === null) checkDirectory(dirname(file));
  else if (openHere.has(identity)) throw inUse(file, 'this process');
  const isEmpty = identity === null || checkHeader(file);
  if (!hasLog(file)) return { contentsChecked: false, leavesShm: false };
  if (isEmpty) throw damaged(file, 'the file is missing or empty, but its log (-wal) is not');
  const hadShm = existsSync(`${file}-shm`);
  try {
    checkReadOnly(file);
  } catch (error) {
    if (!hadShm) rmSync(`${file}-shm`, { force: true });
    // A full disk has no room for the index (-shm) of a read-only connection. The exclusive one keeps its index in memory.
    if (!sqliteCode((error as Error).cause)?.startsWith('SQLITE_IOERR_SHM')) throw error;
    const fault = logFault(`${file}-wal`);
    if (fault !== null) throw damaged(file, fault);
    return { contentsChecked: false, leavesShm: false };
  }
  return { contentsChecked: true, leavesShm: !hadShm };
}

function checkReadOnly(file: string): void {
  guarded(file, () => {
    const db = new Database(file, { readonly: true, timeout: BUSY_MS });
    try {
      // The first read takes a shared lock. From now on, no other process can change the file or its log.
      db.prepare('SELECT count(*) FROM sqlite_schema').get();
      const fault = hasLog(file) ? logFault(`${file}-wal`) : null;
      if (fault !== null) throw damaged(file, fault);
      checkContents(db, file);
    } finally {
      db.close();
    }
  });
}

function openExclusively(
  file: string,
  contentsChecked: boolean,
  mayCreate: boolean,
): Pick<OpenFile, 'db' | 'migration'> {
  return guarded(file, () => {
    const db = new Database(file, { timeout: BUSY_MS });
    try {
      db.pragma('locking_mode = EXCLUSIVE');
      // Without pages, the file is new, or its creation was interrupted and SQLite has undone it.
      if (!contentsChecked && Number(db.pragma('page_count', { simple: true })) > 0) checkContents(db, file);
      const migration = createIfEmpty(db, file, mayCreate);
      configure(db);
      return { db, migration };
    } catch (error) {
      db.close();
      throw error;
    }
  });
}

/** @throws StoreOutdatedError if the database is empty, and `mayCreate` is false */
function createIfEmpty(db: Database.Database, path: string, mayCreate: boolean): Migration {
  const isEmpty = Number(db.pragma('user_version', { simple: true })) === 0;
  if (isEmpty && !mayCreate) throw noStore(path);
  if (isEmpty) createTables(db);
  return { schema: SCHEMA, created: isEmpty };
}

const noStore = (path: string): StoreOutdatedError =>
  new StoreOutdatedError(`${path} does not exist or is empty, and migrations are off`);

function configure(db: Database.Database): void {
  db.pragma('journal_mode = WAL');
  db.pragma('synchronous = FULL');
  db.pragma(`wal_autocheckpoint = ${CHECKPOINT_PAGES}`);
  db.pragma('cache_size = -32768');
  db.pragma('temp_store = MEMORY');
  db.pragma('trusted_schema = OFF');
  // The first read opens the log.
  db.pragma('user_version');
}

function guarded<T>(file: string, act: () => T): T {
  try {
    return act();
  } catch (error) {
    if (isBusy(error)) throw inUse(file, 'another process');
    throw storeError(error, file);
  }
}

/** The size of a file's log. */
export const logBytes = (file: string): number => statSync(`${file}-wal`, { throwIfNoEntry: false })?.size ?? 0;
/** Whether a file has a log with content. */
export const hasLog = (file: string): boolean => logBytes(file) > 0;

/** Resolves a symbolic link, because SQLite puts the log beside the real file. */
function locate(path: string): string {
  const file = resolve(path);
  return existsSync(file) ? realpathSync(file) : file;
}

/** Null: the file does not exist or cannot be read. */
function inodeOf(file: string): string | null {
  try {
    const stat = statSync(file, { bigint: true, throwIfNoEntry: false });
    return stat === undefined ? null : `${stat.dev}:${stat.ino}`;
  } catch {
    return null;
  }
}

function identityOf(file: string): string | null {
  try {
    const stat = statSync(file, { bigint: true, throwIfNoEntry: false });
    if (stat === undefined) return null;
    accessSync(file, constants.R_OK | constants.W_OK);
    if (stat.isFile()) return `${stat.dev}:${stat.ino}`;
  } catch (error) {
    throw new StoreUnavailableError(`${file} cannot be opened: ${(error as Error).message}`, { cause: error });
  }
  throw new StoreUnavailableError(`${file} is not a file; a store is one file, for example ./ebbmark.db`);
}

/** @throws StoreUnavailableError if the directory does not exist */
export function checkDirectory(directory: string): void {
  if (statSync(directory, { throwIfNoEntry: false })?.isDirectory()) return;
  throw new StoreUnavailableError(`the directory ${directory} does not exist: create it, or correct the path`);
}
