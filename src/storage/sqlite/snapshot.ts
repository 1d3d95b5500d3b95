/**
 * A snapshot is a consistent copy of a store that is in use.
 *
 * In WAL mode, the store file changes only at a WAL checkpoint. So a snapshot runs one checkpoint, and suspends later
 * ones. It can then read the file like any other, and no call has to wait.
 *
 * Meanwhile the WAL grows by about 10 MB a second under full load. The checkpoint after the snapshot blocks the
 * process, so the store cancels a snapshot when the WAL exceeds 128 MiB.
 *
 * On a full disk, the first checkpoint can fail. The snapshot then reads the newer pages from the WAL.
 *
 * The descriptor of the file stays open as long as the connection. `isOpenHere` in open-file.ts explains why.
 */
import { closeSync, openSync, read as readCallback, readSync } from 'node:fs';
import { promisify } from 'node:util';
import type { Database } from 'better-sqlite3';
import type { Snapshot } from '../store.ts';
import { StoreUnavailableError } from '../store.ts';
import { isDiskError } from './driver-errors.ts';
import { CHECKPOINT_PAGES, logBytes, openFile } from './open-file.ts';
import { readWal } from './wal.ts';

const read = promisify(readCallback);

/** The size of one read. It blocks the event loop for less than a millisecond. */
const PIECE_BYTES = 256 * 1024;
/** The store cancels a snapshot when the WAL exceeds this size. */
export const MAX_WAL_BYTES = 128 * 1024 * 1024;

/** Committed pages that are only in the WAL, as offsets by page number. */
interface Overlay {
  readonly descriptor: number;
  readonly pageSize: number;
  readonly pages: ReadonlyMap<number, number>;
}

export class Snapshots {
  readonly #db: Database;
  readonly #path: string;
  readonly #maxWalBytes: number;
  #current: OpenSnapshot | null = null;
  #descriptor: number | null = null;

  constructor(db: Database, path: string, maxWalBytes = MAX_WAL_BYTES) {
    this.#db = db;
    this.#path = path;
    this.#maxWalBytes = maxWalBytes;
  }

  get isOpen(): boolean {
    return this.#current !== null;
  }

  /** Begins a snapshot. Call it between two transactions. @returns null if another snapshot is open */
  begin(): Snapshot | null {
    if (this.#current !== null) return null;
    this.#descriptor ??= openSync(this.#path, 'r');
    const pageSize = Number(this.#db.pragma('page_size', { simple: true }));
    const bytes = pageSize * Number(this.#db.pragma('page_count', { simple: true }));
    const overlay = this.#checkpoint() ? null : this.#overlay(pageSize);
    this.#db.pragma('wal_autocheckpoint = 0');
    this.#current = new OpenSnapshot(this.#path, this.#descriptor, bytes, overlay, () => {
      if (overlay !== null) closeSync(overlay.descriptor);
      this.#end();
    });
    return this.#current;
  }

  /** Copies the WAL into the file. @returns false if that has failed, for example on a full disk */
  #checkpoint(): boolean {
    try {
      return (this.#db.pragma('wal_checkpoint(TRUNCATE)') as { readonly busy: number }[])[0]?.busy === 0;
    } catch (error) {
      if (isDiskError(error)) return false;
      throw error;
    }
  }

  #overlay(pageSize: number): Overlay {
    const descriptor = openSync(`${this.#path}-wal`, 'r');
    try {
      const { fault, pages } = readWal(descriptor);
      if (fault !== null) throw new StoreUnavailableError(`${this.#path}: ${fault}`);
      return { descriptor, pageSize, pages };
    } catch (error) {
      closeSync(descriptor);
      throw error;
    }
  }

  /** Cancels the snapshot, because the file is about to change. */
  cancel(fault: string): void {
    this.#current?.cancel(fault);
  }

  /** Cancels the snapshot if the WAL is too large. Call it after each commit. */
  committed(): void {
    if (this.#current === null || logBytes(this.#path) <= this.#maxWalBytes) return;
    this.#current.cancel(
      `${this.#path}: the backup was cancelled, because the server wrote ${this.#maxWalBytes} bytes meanwhile. Read the backup faster, or at a quieter time`,
    );
  }

  /** Cancels any open snapshot. Call it before closing the connection. @returns a function to call after closing it */
  close(): () => void {
    this.#current?.cancel(`${this.#path} is closed`);
    return () => {
      if (this.#descriptor !== null) closeSync(this.#descriptor);
      this.#descriptor = null;
    };
  }

  #end(): void {
    this.#current = null;
    // Resumes WAL checkpoints. The next commit runs one.
    if (this.#db.open) this.#db.pragma(`wal_autocheckpoint = ${CHECKPOINT_PAGES}`);
  }
}

/**
 * A snapshot of a store that no process has open. The file stays open until the
 * snapshot is closed.
 * @throws the errors of `openFile`
 */
export function snapshotOfFile(target: string): Snapshot {
  const { db, path, close } = openFile(target, false);
  if (path === null) throw new StoreUnavailableError('a store in memory has no file');
  const snapshots = new Snapshots(db, path);
  const snapshot = snapshots.begin()!;
  return {
    bytes: snapshot.bytes,
    read: () => snapshot.read(),
    close: () => {
      const closeDescriptor = snapshots.close();
      close();
      closeDescriptor();
    },
  };
}

class OpenSnapshot implements Snapshot {
  readonly bytes: number;
  readonly #path: string;
  readonly #descriptor: number;
  readonly #overlay: Overlay | null;
  readonly #end: () => void;
  #at = 0;
  #isOpen = true;
  #fault = 'the snapshot was closed';

  constructor(path: string, descriptor: number, bytes: number, overlay: Overlay | null, end: () => void) {
    this.#overlay = overlay;
    this.bytes = bytes;
    this.#path = path;
    this.#descriptor = descriptor;
    this.#end = end;
  }

  async read(): Promise<Uint8Array | null> {
    if (this.#at === this.bytes) return null;
    const piece = Buffer.allocUnsafe(Math.min(PIECE_BYTES, this.bytes - this.#at));
    let filled = 0;
    while (filled < piece.length) {
      this.#assertOpen();
      const bytesRead = await this.#readInto(piece, filled);
      if (bytesRead === 0 && this.#overlay !== null) break;
      if (bytesRead === 0) throw new StoreUnavailableError(`${this.#path} ends after ${this.#at + filled} bytes`);
      filled += bytesRead;
    }
    // Checks again: if the snapshot ended during the read, a WAL checkpoint may have changed these bytes.
    this.#assertOpen();
    if (this.#overlay !== null) this.#applyOverlay(piece.fill(0, filled), this.#overlay);
    this.#at += piece.length;
    if (this.#at === this.bytes) this.close();
    return piece;
  }

  #applyOverlay(piece: Buffer, { descriptor, pageSize, pages }: Overlay): void {
    for (let at = 0; at < piece.length; at += pageSize) {
      const offset = pages.get((this.#at + at) / pageSize + 1);
      if (offset !== undefined && readSync(descriptor, piece, at, pageSize, offset) < pageSize)
        throw new StoreUnavailableError(`${this.#path}: its log (-wal) was cut off during the backup`);
    }
  }

  async #readInto(piece: Buffer, from: number): Promise<number> {
    try {
      return (await read(this.#descriptor, piece, from, piece.length - from, this.#at + from)).bytesRead;
    } catch (error) {
      throw new StoreUnavailableError(`${this.#path} cannot be read: ${(error as Error).message}`, { cause: error });
    }
  }

  close(): void {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    this.#end();
  }

  cancel(fault: string): void {
    if (!this.#isOpen) return;
    this.#fault = fault;
    this.close();
  }

  #assertOpen(): void {
    if (!this.#isOpen) throw new StoreUnavailableError(this.#fault);
  }
}
