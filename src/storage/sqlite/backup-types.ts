/** Types for copies of a store file. They are part of the public package, so they must not mention types of SQLite. */
export interface CopyOptions {
  /** Replaces an existing file. Default: refuse it. */
  readonly overwrite?: boolean;
  /** Reports the bytes written so far, and the total. */
  readonly progress?: (bytes: number, of: number) => void;
}

export interface SavedCopy {
  readonly path: string;
  readonly bytes: number;
  /** The file's SHA-256 in hexadecimal digits, as `sha256sum` prints it. */
  readonly sha256: string;
}

/** A checked file that can become the store. */
export interface StagedStore {
  /** The file's temporary path. */
  readonly path: string;
  /**
   * Replaces the store with this file.
   * @returns the path to which the old store has moved. Null: there was no old store
   * @throws StoreInUseError if a server uses the old store; StoreUnavailableError
   */
  install(): string | null;
  /** Deletes the file, unless it was installed. A second call does no harm. */
  discard(): void;
}

/** The size of the file in bytes, before and after a compaction. */
export interface Compaction {
  readonly before: number;
  readonly after: number;
}
