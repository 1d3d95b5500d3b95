/**
 * Gives the space of deleted rows back to the disk. SQLite itself keeps free pages for later use. With
 * `auto_vacuum = INCREMENTAL`, it can move pages from the end of the file to free places, and cut off the end. This does not slow
 * down writes noticeably: 200,000 rows took 1.7 s with it, and 1.9 s without.
 *
 * No call has to wait for this. A step moves 64 pages in about 2 ms, and runs when there is nothing else to write (`whenIdle`).
 * Free space up to a quarter of the used space stays in the file. So the file does not shrink and grow with each wave of tasks.
 */
import type { Database } from 'better-sqlite3';
import type { StoreSpace } from '../store.ts';
import { logBytes } from './open-file.ts';
import type { Snapshots } from './snapshot.ts';

const STEP_PAGES = 64;
/** The file is cut after this many pages. A single cut of 280 MB took 100 ms. */
const CUT_PAGES = 1_024;
/** The least number of pages that stay free: 1 MiB. */
const KEPT_PAGES = 128;
const KEPT_SHARE = 1 / 4;
/** With fewer commits than this between two calls of `reclaim`, the store counts as quiet. */
const QUIET_COMMITS = 100;

/** The writes of a store. They go before those of `Space`. */
export interface Writes {
  /** The number of committed transactions. */
  readonly commits: number;
  /** Runs work when there is nothing else to write. If there always is, it runs after a short time. */
  whenIdle(work: () => void): Promise<void>;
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
    const pageSize = this.#number('page_size');
    this.#last = {
      bytes: this.#number('page_count') * pageSize,
      freeBytes: this.#number('freelist_count') * pageSize,
      logBytes: logBytes(this.#path),
      limitBytes: this.#limitBytes,
    };
    return this.#last;
  }

  async reclaim(): Promise<void> {
    let cut = 0;
    while (this.#db.open && !this.#snapshots.isOpen && this.#tooMany()) {
      await this.#writes.whenIdle(() => void this.#db.pragma(`incremental_vacuum(${STEP_PAGES})`));
      cut += STEP_PAGES;
      if (cut < CUT_PAGES) continue;
      cut = 0;
      this.#copyLog();
    }
    // The log file keeps its largest size until it is cut. This is done if the store was quiet since the last call.
    if (cut > 0 || this.#writes.commits - this.#commitsSeen < QUIET_COMMITS) this.#copyLog();
    this.#commitsSeen = this.#writes.commits;
  }

  #tooMany(): boolean {
    const free = this.#number('freelist_count');
    return free > Math.max(KEPT_PAGES, (this.#number('page_count') - free) * KEPT_SHARE);
  }

  #copyLog(): void {
    if (this.#db.open && !this.#snapshots.isOpen && logBytes(this.#path) > 0) {
      this.#db.pragma('wal_checkpoint(TRUNCATE)');
    }
  }

  #number(pragma: string): number {
    return Number(this.#db.pragma(pragma, { simple: true }));
  }
}
