/**
 * The file guard notices when an open store file or its WAL is deleted, moved or replaced. SQLite would go on writing
 * to the lost file, and a restart would not find those commits.
 */
import { StoreUnavailableError } from '../store.ts';
import type { OpenFile } from './open-file.ts';

/** How often the guard checks the file of an idle store. */
const CHECK_MS = 2_000;

export type GuardLog = Record<'info' | 'error', (fields: object, message: string) => void>;

interface GuardedStore {
  hasSnapshot(): boolean;
  /** Ends the open transaction and the snapshot, because the guard is about to write to the store file. */
  beforeCheckpoint(): void;
}

export class FileGuard {
  readonly #file: OpenFile;
  readonly #path: string;
  readonly #log: GuardLog | undefined;
  readonly #store: GuardedStore;
  #timer: NodeJS.Timeout | undefined;
  #wasInPlace = true;
  /** Whether the guard has tried a WAL checkpoint since the database file left its path. */
  #hasCheckpointed = false;

  constructor(file: OpenFile, path: string, log: GuardLog | undefined, store: GuardedStore) {
    this.#store = store;
    this.#file = file;
    this.#path = path;
    this.#log = log;
  }

  /** Starts the periodic check. @param onWalLost runs at each check that finds the file, but not its WAL */
  start(onWalLost: () => void): void {
    this.#timer = setInterval(() => {
      if (this.#check() !== null) this.#leavePath(this.#store.hasSnapshot());
      else if (!this.#file.isWalInPlace()) onWalLost();
    }, CHECK_MS).unref();
  }

  /** Call it before the file is closed. */
  stop(): void {
    clearInterval(this.#timer);
    // Lets `#leavePath` try its WAL checkpoint again. An earlier attempt may have failed on a full disk.
    this.#hasCheckpointed = false;
    if (this.#check() !== null) this.#leavePath(false);
  }

  /** Checks that the file is still at its path. @throws StoreUnavailableError */
  assertInPlace(): void {
    const error = this.#check();
    if (error !== null) throw error;
  }

  /** Begins a new WAL if the old one is lost. */
  renewLostWal(): void {
    if (this.#file.isWalInPlace()) return;
    this.#store.beforeCheckpoint();
    this.#file.renewWal();
    this.#log?.error({ path: this.#path }, 'replaced the log (-wal) of the store, which was deleted or moved');
  }

  /**
   * Handles a store file that is no longer at its path:
   * 1. If another file has taken the path, renames the WAL. SQLite would otherwise apply the WAL to that file.
   * 2. Copies the WAL's commits into the original file, which is still open. The WAL keeps them too: if the file was
   *    deleted, a copy of the file may still need them.
   * @param sparesSnapshot postpones step 2, which would cancel a running backup. That backup may be the last copy of a
   *   deleted file
   */
  #leavePath(sparesSnapshot: boolean): void {
    try {
      const wal = this.#file.setWalAside();
      if (wal !== null) this.#log?.error({ wal }, 'renamed the log (-wal) of the store, because its file was replaced');
      if (this.#hasCheckpointed || sparesSnapshot) return;
      this.#hasCheckpointed = true;
      this.#store.beforeCheckpoint();
      this.#file.db.pragma('wal_checkpoint(FULL)');
    } catch (err) {
      this.#log?.error({ err }, 'failed to complete the moved store file; keep its log (-wal)');
    }
  }

  /**
   * Checks the file, and logs when it disappears or returns.
   * @returns the error for callers, or null if the file is in place
   */
  #check(): StoreUnavailableError | null {
    const wasInPlace = this.#wasInPlace;
    this.#wasInPlace = this.#file.isInPlace();
    if (this.#wasInPlace) {
      this.#hasCheckpointed = false;
      if (!wasInPlace) this.#log?.info({ path: this.#path }, 'accepting changes again: the store file is back');
      return null;
    }
    const error = new StoreUnavailableError(
      `${this.#path} was deleted, moved or replaced while it was open. Changes are refused, because they would be lost. ` +
        'Move the same file back, or restart the server to use the file that is there now.',
    );
    if (wasInPlace) this.#log?.error({ err: error }, 'refusing changes: the store file is gone');
    return error;
  }
}
