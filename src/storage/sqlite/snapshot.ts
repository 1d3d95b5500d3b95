/**
 * A copy of the store while it is in use.
 *
 * In WAL mode, writes go to the log. The store file changes only when SQLite copies the log into it (a checkpoint). So a snapshot
 * does one checkpoint and stops later ones. Then the file stays as it is, and can be read like any other file. Nothing is copied
 * twice, and no call has to wait.
 *
 * Meanwhile the log grows, by about 10 MB a second under full load. After the snapshot it is copied at once, and 128 MiB take a
 * moment. If the log gets longer than that, the snapshot is cancelled, and the queue goes on.
 *
 * A full disk has no room for the checkpoint. Then the snapshot reads the newer pages from the log, which only grows meanwhile.
 *
 * The file is opened once, and closed only after the connection. `openHere` in open.ts explains why.
 */
import { closeSync, openSync, read as readCallback, readSync } from 'node:fs';
import { promisify } from 'node:util';
import type { Database } from 'better-sqlite3';
import type { Snapshot } from '../store.ts';
import { StoreUnavailableError } from '../store.ts';
import { isOfDisk } from './driver-errors.ts';
import { CHECKPOINT_PAGES, logBytes, openFile } from './open-file.ts';
import { readLog } from './wal.ts';

const read = promisify(readCallback);

/** The size of one piece. It blocks the event loop for less than a millisecond. */
const PIECE_BYTES = 256 * 1024;
/** A snapshot is cancelled if the log gets longer than this. */
export const MAX_LOG_BYTES = 128 * 1024 * 1024;

/** Committed pages that only the log has. */
interface Overlay {
  readonly descriptor: number;
  readonly pageSize: number;
  readonly pages: ReadonlyMap<number, number>;
}

export class Snapshots {
  readonly #db: Database;
  readonly #path: string;
  readonly #maxLogBytes: number;
  #current: OpenSnapshot | null = null;
  #descriptor: number | null = null;

  constructor(db: Database, path: string, maxLogBytes = MAX_LOG_BYTES) {
    this.#db = db;
    this.#path = path;
    this.#maxLogBytes = maxLogBytes;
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

  /** @returns whether the file has all commits now */
  #checkpoint(): boolean {
    try {
      return (this.#db.pragma('wal_checkpoint(TRUNCATE)') as { readonly busy: number }[])[0]?.busy === 0;
    } catch (error) {
      if (isOfDisk(error)) return false;
      throw error;
    }
  }

  #overlay(pageSize: number): Overlay {
    const descriptor = openSync(`${this.#path}-wal`, 'r');
    try {
      const { fault, pages } = readLog(descriptor);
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

  /** Cancels the snapshot if the log is too long. Call it after each commit. */
  committed(): void {
    if (this.#current === null || logBytes(this.#path) <= this.#maxLogBytes) return;
    this.#current.cancel(
      `${this.#path}: the backup was cancelled, because the server wrote ${this.#maxLogBytes} bytes meanwhile. Read the backup faster, or at a quieter time`,
    );
  }

  /** Call this before closing the connection. @returns a function to call after that */
  close(): () => void {
    this.#current?.cancel(`${this.#path} is closed`);
    return () => {
      if (this.#descriptor !== null) closeSync(this.#descriptor);
      this.#descriptor = null;
    };
  }

  #end(): void {
    this.#current = null;
    // The next commit copies the log, and then it has its usual size again.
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
      this.#mustBeOpen();
      const bytesRead = await this.#readInto(piece, filled);
      if (bytesRead === 0 && this.#overlay !== null) break;
      if (bytesRead === 0) throw new StoreUnavailableError(`${this.#path} ends after ${this.#at + filled} bytes`);
      filled += bytesRead;
    }
    // If the snapshot ended during the read, these bytes may be newer than the rest.
    this.#mustBeOpen();
    if (this.#overlay !== null) this.#addLog(piece.fill(0, filled), this.#overlay);
    this.#at += piece.length;
    if (this.#at === this.bytes) this.close();
    return piece;
  }

  #addLog(piece: Buffer, { descriptor, pageSize, pages }: Overlay): void {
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

  #mustBeOpen(): void {
    if (!this.#isOpen) throw new StoreUnavailableError(this.#fault);
  }
}
