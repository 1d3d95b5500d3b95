/** The results of one crawler, and its copies of robots.txt, in an SQLite file. */
import Database from 'better-sqlite3';

export interface PageRow {
  readonly url: string;
  readonly depth: number;
  readonly status?: number | null;
  readonly title?: string | null;
  readonly bytes?: number | null;
  /** Why the last attempt failed. Null: it succeeded. */
  readonly error: string | null;
}

/** RFC 9309 §2.4. */
const ROBOTS_KEPT_MS = 24 * 3_600_000;

export class Pages {
  readonly #db: Database.Database;

  constructor(path: string) {
    // The queue never hands out an acknowledged task again, so a row must survive a power failure.
    this.#db = new Database(path).exec(`
      PRAGMA journal_mode = WAL;
      PRAGMA synchronous = FULL;
      CREATE TABLE IF NOT EXISTS pages (url TEXT PRIMARY KEY, depth INT, status INT, title TEXT, bytes INT, error TEXT);
      CREATE TABLE IF NOT EXISTS robots (origin TEXT PRIMARY KEY, text TEXT, expiresAt INT)`);
  }

  find(url: string): PageRow | undefined {
    return this.#db.prepare<string, PageRow>('SELECT * FROM pages WHERE url = ?').get(url);
  }

  save({ url, depth, status, title, bytes, error }: PageRow): void {
    this.#db.prepare('REPLACE INTO pages VALUES (?, ?, ?, ?, ?, ?)').run(url, depth, status, title, bytes, error);
  }

  robots(origin: string, now = Date.now()): string | undefined {
    const select = this.#db.prepare('SELECT text FROM robots WHERE origin = ? AND expiresAt > ?');
    return select.pluck().get(origin, now) as string | undefined;
  }

  saveRobots(origin: string, text: string): void {
    this.#db.prepare('REPLACE INTO robots VALUES (?, ?, ?)').run(origin, text, Date.now() + ROBOTS_KEPT_MS);
  }

  close(): void {
    this.#db.close();
  }
}
