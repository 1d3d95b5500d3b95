/** Types for copies of a store file. They are part of the public package, so they must not mention types of SQLite. */
export interface CopyOptions {
  /** Replaces an existing file. Default: refuse it. */
  readonly overwrite?: boolean;
  /** Called now and then with the bytes that were written, and the total. */
  readonly progress?: (bytes: number, of: number) => void;
}

export interface SavedCopy {
  readonly path: string;
  readonly bytes: number;
  /** In hexadecimal digits, as `sha256sum` prints it. */
  readonly sha256: string;
}

/** A checked file that can become the store. */
export interface StagedStore {
  /** Its temporary path. */
  readonly path: string;
  /**
   * Puts the file in the place of the store.
   * @returns the new path of the old store. Null: there was none
   * @throws StoreInUseError if a server uses the old store; StoreUnavailableError
   */
  install(): string | null;
  /** Deletes the file, unless it was installed. It is safe to call it again. */
  discard(): void;
}

export interface Compaction {
  readonly before: number;
  readonly after: number;
}
