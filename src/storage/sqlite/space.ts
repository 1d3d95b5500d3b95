/**
 * Returns the space of deleted rows to the disk. With `auto_vacuum = INCREMENTAL`, SQLite can move pages from the end
 * of the file into free ones, and truncate the file. The setting costs no speed: 200,000 rows took 1.7 s with it, and
 * 1.9 s without.
 *
 * One step moves up to 64 pages in about 2 ms, and runs between commits. For each page, SQLite may search its whole
 * list of free pages, which takes 0.5 ms with 4 GB free. So a step also ends by the clock.
 *
 * The file keeps free space of up to a quarter of its used space, so that it does not shrink and grow with each
 * wave of tasks.
 */
import { rmSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Database } from 'better-sqlite3';
import type { StoreSpace } from '../store.ts';
import { logBytes } from './open-file.ts';
import type { Snapshots } from './snapshot.ts';

const STEP_PAGES = 64;
const STEP_MS = 2;
/** After a step that took over twice `STEP_MS`, `reclaim` pauses for this many times the time beyond `STEP_MS`. */
const REST_FACTOR = 4;
/** Truncates the file after this many moved pages. A single truncation of 280 MB took 100 ms. */
const TRUNCATE_PAGES = 1_024;
/** The file may always keep this many free pages: 1 MiB. */
const KEPT_PAGES = 128;
const KEPT_SHARE = 1 / 4;
/** A store counts as idle if it has made fewer than this many commits since the last `reclaim`. */
const IDLE_COMMITS = 100;

/** Lets background work yield to the store's commits. */
export interface Writes {
  /** The number of committed transactions. */
  readonly commits: number;
  /**
   * Waits until one turn of the event loop passes without a commit, and then runs `work`. Under constant load, it stops
   * waiting after a few turns.
   */
  whenIdle(work: () => void): Promise<void>;
}

/**
 * Whether the disk lacks room for `bytes`. It writes a separate file to find out. A test write through SQLite would, if
 * it failed, roll back the open transaction that holds the journal replay.
 */
export function isDiskFull(path: string, bytes: number): boolean {
  const probe = `${path}-probe`;
  try {
    try {
      writeFileSync(probe, new Uint8Array(bytes), { flag: 'wx' });
    } finally {
      rmSync(probe, { force: true });
    }
    return false;
  } catch (error) {
    return ['ENOSPC', 'EDQUOT', 'EFBIG'].includes((error as NodeJS.ErrnoException).code ?? '');
  }
}

export class Space {
  readonly #db: Database;
  readonly #path: string;
  readonly #writes: Writes;
  readonly #snapshots: Snapshots;
  readonly #limitBytes: number | null;
  #commitsSeen = 0;
  #last: StoreSpace = { bytes: 0, freeBytes: 0, logBytes: 0, limitBytes: null };

  constructor(db: Database, path: string, writes: Writes, snapshots: Snapshots, limitBytes: number | null) {
    this.#limitBytes = limitBytes;
    this.#db = db;
    this.#path = path;
    this.#writes = writes;
    this.#snapshots = snapshots;
  }

  now(): StoreSpace {
    if (!this.#db.open) return this.#last;
    const pageSize = this.#pragma('page_size');
    this.#last = {
      bytes: this.#pragma('page_count') * pageSize,
      freeBytes: this.#pragma('freelist_count') * pageSize,
      logBytes: logBytes(this.#path),
      limitBytes: this.#limitBytes,
    };
    return this.#last;
  }

  async reclaim(): Promise<void> {
    let movedPages = 0;
    while (this.#db.open && !this.#snapshots.isOpen && this.#hasExcessFreePages()) {
      let step = { pages: 0, ms: 0 };
      await this.#writes.whenIdle(() => {
        step = this.#db.transaction(() => this.#movePages())();
      });
      movedPages += step.pages;
      if (step.ms > 2 * STEP_MS) await sleep(REST_FACTOR * (step.ms - STEP_MS));
      if (movedPages < TRUNCATE_PAGES) continue;
      movedPages = 0;
      this.#checkpoint();
    }
    // Runs a WAL checkpoint, which shrinks the WAL file, if pages have moved or the store is idle. On a busy store,
    // shrinking the WAL is pointless, because it would grow again at once.
    if (movedPages > 0 || this.#writes.commits - this.#commitsSeen < IDLE_COMMITS) this.#checkpoint();
    this.#commitsSeen = this.#writes.commits;
  }

  /** Runs one step. @returns how many pages it has moved, and how long that took */
  #movePages(): { pages: number; ms: number } {
    const begunAt = performance.now();
    let [pages, ms] = [0, 0];
    for (; pages < STEP_PAGES && ms < STEP_MS; pages++, ms = performance.now() - begunAt)
      this.#db.exec('PRAGMA incremental_vacuum(1)');
    return { pages, ms };
  }

  #hasExcessFreePages(): boolean {
    const free = this.#pragma('freelist_count');
    return free > Math.max(KEPT_PAGES, (this.#pragma('page_count') - free) * KEPT_SHARE);
  }

  #checkpoint(): void {
    if (this.#db.open && !this.#snapshots.isOpen && logBytes(this.#path) > 0) {
      this.#db.pragma('wal_checkpoint(TRUNCATE)');
    }
  }

  #pragma(pragma: string): number {
    return Number(this.#db.pragma(pragma, { simple: true }));
  }
}
