/**
 * Opens a store file exclusively, and never writes to a damaged one. The steps:
 *
 * 1. Read the header as plain bytes, so that SQLite never touches a foreign file.
 * 2. Check the content. After a crash, a read-only connection does this check. The file then has a WAL, which a
 *    writable connection would copy into the possibly damaged file.
 * 3. Lock the file (`locking_mode = EXCLUSIVE`). The lock ends with the process, even after a crash.
 */
import {
  accessSync,
  appendFileSync,
  constants,
  existsSync,
  fstatSync,
  readdirSync,
  realpathSync,
  renameSync,
  rmSync,
  statSync,
} from 'node:fs';
import { dirname, resolve } from 'node:path';
import Database from 'better-sqlite3';
import { type Migration, StoreMissingError, StoreUnavailableError } from '../store.ts';
import { inUse, isBusy, sqliteCode, storeError } from './driver-errors.ts';
import { createMissingIndexes, createTables, SCHEMA } from './file-format.ts';
import { checkContents, checkHeader, damaged } from './inspect.ts';
import { walFault } from './wal.ts';

/** How long to wait for another process that is about to close the file. */
export const BUSY_MS = 200;

/** When the WAL has this many pages, the next commit copies them into the file. */
export const CHECKPOINT_PAGES = 2_000;

export interface OpenFile {
  readonly db: Database.Database;
  /** The path without symbolic links. Null: the store is in memory. */
  readonly path: string | null;
  readonly migration: Migration;
  /** Whether the file is still at its path. It may have been deleted, moved or replaced. */
  isInPlace(): boolean;
  /** Whether the WAL is still at its path. */
  isWalInPlace(): boolean;
  /** Copies the commits of a deleted WAL into the file, through SQLite's open descriptor. Then it begins a new WAL. */
  renewWal(): void;
  /**
   * Renames the WAL if another file has taken the store's path. SQLite would apply the WAL to that file, and damage it.
   * @returns the WAL's new path. Null: nothing was renamed
   */
  setWalAside(): string | null;
  /** Closes the connection, and unlocks the file. */
  close(): void;
}

/** The stores that this thread has open, by device and inode. */
const openInThread = new Set<string>();

/**
 * Opens or creates a store file.
 * @param path `:memory:`, or a path in an existing directory. A missing directory is probably a typing error, so it is
 *   not created
 * @param mayCreate `false` refuses a missing or empty file
 * @throws StoreInUseError, StoreDamagedError, StoreUnavailableError
 * @throws StoreMissingError if the file is missing, and `mayCreate` is false
 */
export function openFile(path: string, mayCreate = true): OpenFile {
  if (path === ':memory:') {
    const db = new Database(path);
    configure(db);
    return {
      db,
      path: null,
      migration: createMissing(db, path, mayCreate),
      isInPlace: () => true,
      isWalInPlace: () => true,
      renewWal: () => {},
      setWalAside: () => null,
      close: () => void db.close(),
    };
  }
  const file = locate(path);
  checkFileName(file);
  if (!mayCreate && identityOf(file) === null) throw noStore(file);
  assertNoOrphan(file);
  const before = inspectFile(file);
  if (!existsSync(file)) createPrivately(file);
  const { db, migration } = openExclusively(file, before.contentsChecked, mayCreate);
  // This process has the exclusive lock, so no other process needs the `-shm` file.
  if (before.leavesShm) rmSync(`${file}-shm`, { force: true });
  const identity = identityOf(file)!;
  openInThread.add(identity);
  let wal = inodeOf(`${file}-wal`);
  return {
    db,
    path: file,
    migration,
    isInPlace: () => inodeOf(file) === identity,
    isWalInPlace: () => inodeOf(`${file}-wal`) === wal,
    renewWal: () => {
      db.pragma('wal_checkpoint(TRUNCATE)');
      db.pragma('journal_mode = DELETE');
      configure(db);
      if (inodeOf(orphanOf(file)) === wal) rmSync(orphanOf(file), { force: true });
      wal = inodeOf(`${file}-wal`);
    },
    setWalAside: () => {
      const atPath = inodeOf(file);
      if (atPath === null || atPath === identity || wal === null || inodeOf(`${file}-wal`) !== wal) return null;
      renameSync(`${file}-wal`, orphanOf(file));
      return orphanOf(file);
    },
    close: () => {
      db.close();
      openInThread.delete(identity);
    },
  };
}

/** The name that `setWalAside` gives a store's WAL. */
export const orphanOf = (file: string): string => `${file}-wal.orphaned`;

/** Refuses a store beside an orphaned WAL. Only the operator knows whether the WAL's commits belong to this file. */
function assertNoOrphan(file: string): void {
  if (!existsSync(orphanOf(file))) return;
  throw new StoreUnavailableError(
    `${file} was replaced while it was open, and ${orphanOf(file)} has the last commits of the earlier file. ` +
      `If the file is an exact copy of the earlier one, rename that log to ${file}-wal. Otherwise move the log away.`,
  );
}

/** Creates the file for this user only, because it holds all payloads. SQLite gives the WAL the same permissions. */
function createPrivately(file: string): void {
  try {
    appendFileSync(file, '', { mode: 0o600 });
  } catch (error) {
    throw new StoreUnavailableError(`${file} cannot be created: ${(error as Error).message}`, { cause: error });
  }
}

/** Checks the file without changing it. */
function inspectFile(file: string): { readonly contentsChecked: boolean; readonly leavesShm: boolean } {
  const identity = identityOf(file);
  if (identity === null) checkDirectory(dirname(file));
  else if (isOpenHere(identity)) throw inUse(file, 'this process');
  const isEmpty = identity === null || checkHeader(file);
  if (!hasWal(file)) return { contentsChecked: false, leavesShm: false };
  if (isEmpty) throw damaged(file, 'the file is missing or empty, but its log (-wal) is not');
  const hadShm = existsSync(`${file}-shm`);
  try {
    checkReadOnly(file);
  } catch (error) {
    if (!hadShm) rmSync(`${file}-shm`, { force: true });
    // Tolerates a failure to create the `-shm` file, as on a full disk. Only the read-only connection needs that file.
    // `contentsChecked: false` leaves the check to the exclusive connection.
    if (!sqliteCode((error as Error).cause)?.startsWith('SQLITE_IOERR_SHM')) throw error;
    const fault = walFault(`${file}-wal`);
    if (fault !== null) throw damaged(file, fault);
    return { contentsChecked: false, leavesShm: false };
  }
  return { contentsChecked: true, leavesShm: !hadShm };
}

/**
 * Whether any thread of this process has a file open. Such a file must not be opened again, even to read its header.
 * Closing that second descriptor would unlock the store, because POSIX then drops all of the process's locks on the
 * file. On a system without `/dev/fd`, this function sees only the stores of this thread.
 */
function isOpenHere(identity: string): boolean {
  const descriptors = existsSync('/dev/fd') ? readdirSync('/dev/fd') : [];
  return openInThread.has(identity) || descriptors.some((name) => inodeOf(Number(name)) === identity);
}

function checkReadOnly(file: string): void {
  guarded(file, () => {
    const db = new Database(file, { readonly: true, timeout: BUSY_MS });
    try {
      // The first read takes a shared lock, which keeps other processes from changing the file or its WAL.
      db.prepare('SELECT count(*) FROM sqlite_schema').get();
      const fault = hasWal(file) ? walFault(`${file}-wal`) : null;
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
      // Skips the check for a file without pages: it is new, or SQLite has rolled back its interrupted creation.
      if (!contentsChecked && Number(db.pragma('page_count', { simple: true })) > 0) checkContents(db, file);
      const migration = createMissing(db, file, mayCreate);
      configure(db);
      return { db, migration };
    } catch (error) {
      db.close();
      throw error;
    }
  });
}

/**
 * Creates the tables of an empty database, or the missing indexes of a store.
 * @throws StoreMissingError if the database is empty, and `mayCreate` is false
 */
function createMissing(db: Database.Database, path: string, mayCreate: boolean): Migration {
  const isEmpty = Number(db.pragma('user_version', { simple: true })) === 0;
  if (isEmpty && !mayCreate) throw noStore(path);
  if (isEmpty) createTables(db);
  else createMissingIndexes(db);
  return { schema: SCHEMA, created: isEmpty };
}

const noStore = (path: string): StoreMissingError =>
  new StoreMissingError(`${path} does not exist or is empty, and migrations are off`);

function configure(db: Database.Database): void {
  db.pragma('journal_mode = WAL');
  db.pragma('synchronous = FULL');
  db.pragma(`wal_autocheckpoint = ${CHECKPOINT_PAGES}`);
  db.pragma('cache_size = -32768');
  db.pragma('temp_store = MEMORY');
  db.pragma('trusted_schema = OFF');
  // This read makes SQLite create the WAL.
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

/** The size of a file's WAL. */
export const logBytes = (file: string): number => statSync(`${file}-wal`, { throwIfNoEntry: false })?.size ?? 0;
export const hasWal = (file: string): boolean => logBytes(file) > 0;

/** Resolves symbolic links, because SQLite puts the WAL beside the real file. */
function locate(path: string): string {
  const file = resolve(path);
  return existsSync(file) ? realpathSync(file) : file;
}

/** The device and inode of a path or a descriptor. Null: the file is missing or unreadable. */
function inodeOf(file: string | number): string | null {
  try {
    const { dev, ino } =
      typeof file === 'string' ? statSync(file, { bigint: true }) : fstatSync(file, { bigint: true });
    return `${dev}:${ino}`;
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

/** The suffixes of the files beside a store: SQLite's own files, and the server's PID file (`-server`). */
const SIDE_FILE = /-(?:wal|shm|journal|server)$/i;

/**
 * Refuses a store or backup named like a side file, such as `a.db-wal`. The store `a.db` would overwrite or delete it.
 * @throws StoreUnavailableError
 */
export function checkFileName(path: string): void {
  const [ending] = SIDE_FILE.exec(path) ?? [];
  if (ending === undefined) return;
  throw new StoreUnavailableError(
    `${path} ends with ${ending}, like a file that belongs to another store. Choose another name, such as ./copy.db`,
  );
}

/** @throws StoreUnavailableError if the directory does not exist */
export function checkDirectory(directory: string): void {
  if (statSync(directory, { throwIfNoEntry: false })?.isDirectory()) return;
  throw new StoreUnavailableError(`the directory ${directory} does not exist: create it, or correct the path`);
}
