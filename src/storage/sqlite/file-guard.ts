/**
 * The file guard notices when an open store file or its WAL is deleted, moved or replaced. SQLite would go on writing
 * to the lost file, and a restart would not find those commits.
 */
import { StoreUnavailableError } from '../store.ts';
import type { OpenFile } from './open-file.ts';

/** How often the guard checks the file of an idle store. */
const CHECK_MS = 2_000;

export type GuardLog = Record<'info' | 'error', (fields: object, message: string) => void>;

export class FileGuard {
  readonly #file: OpenFile;
  readonly #path: string;
  readonly #log: GuardLog | undefined;
  #timer: NodeJS.Timeout | undefined;
  #wasInPlace = true;

  constructor(file: OpenFile, path: string, log: GuardLog | undefined) {
    this.#file = file;
    this.#path = path;
    this.#log = log;
  }

  /** Starts the periodic check. @param onWalLost runs at each check that finds the file, but not its WAL */
  start(onWalLost: () => void): void {
    this.#timer = setInterval(() => {
      if (this.#check() === null && !this.#file.isWalInPlace()) onWalLost();
    }, CHECK_MS).unref();
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  /** Checks that the file is still at its path. @throws StoreUnavailableError */
  assertInPlace(): void {
    const error = this.#check();
    if (error !== null) throw error;
  }

  /** Begins a new WAL if the old one is lost. @param before runs before the renewal, which writes to the store file */
  renewLostWal(before: () => void): void {
    if (this.#file.isWalInPlace()) return;
    before();
    this.#file.renewWal();
    this.#log?.error({ path: this.#path }, 'replaced the log (-wal) of the store, which was deleted or moved');
  }

  /**
   * Checks the file, and logs when it disappears or returns.
   * @returns the error for callers, or null if the file is in place
   */
  #check(): StoreUnavailableError | null {
    const wasInPlace = this.#wasInPlace;
    this.#wasInPlace = this.#file.isInPlace();
    if (this.#wasInPlace) {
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
