/**
 * The results of one crawler. `pages.warc.gz` has the responses. `pages.db` has a row for each URL, and the copies of
 * robots.txt. The database also has the committed length of the archive, so a page is in both files or in neither.
 */
import { closeSync, fdatasyncSync, fstatSync, ftruncateSync, openSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import Database from 'better-sqlite3';

export interface PageRow {
  readonly url: string;
  readonly depth: number;
  readonly status?: number | null;
  readonly title?: string | null;
  readonly bytes?: number | null;
  /** The target of a redirect. */
  readonly location?: string | null;
  /** Why the last attempt failed. Null: it succeeded. */
  readonly error: string | null;
}

/** A link to a host outside the crawl. A start page may still redirect to that host. */
export interface DeferredLink {
  readonly host: string;
  readonly url: string;
  readonly depth: number;
}

/** The error of a page whose redirect may stem from an outage. */
export const REOPENED = 'waits for a retry';
export const FORBIDDEN = 'forbidden by robots.txt';
/** A forbidden start page is a dead letter instead. */
const IS_FORBIDDEN = `error = '${FORBIDDEN}' AND depth > 0`;
/** RFC 9309 §2.4. */
const ROBOTS_KEPT_MS = 24 * 3_600_000;

export class Results {
  readonly #db: Database.Database;
  readonly #archivePath: string;
  readonly #archive: number;

  /** @throws if the archive is shorter than the database expects */
  constructor(dir: string) {
    this.#archivePath = join(dir, 'pages.warc.gz');
    this.#archive = openSync(this.#archivePath, 'a');
    // The queue never hands out an acknowledged task again, so a row must survive a power failure.
    this.#db = new Database(join(dir, 'pages.db')).exec(`
      PRAGMA journal_mode = WAL;
      PRAGMA synchronous = FULL;
      CREATE TABLE IF NOT EXISTS pages (
        url TEXT PRIMARY KEY, depth INT, status INT, title TEXT, bytes INT, location TEXT, error TEXT, warcOffset INT);
      CREATE INDEX IF NOT EXISTS pages_location ON pages (location) WHERE location NOT NULL;
      CREATE INDEX IF NOT EXISTS pages_forbidden ON pages (url) WHERE ${IS_FORBIDDEN};
      CREATE TABLE IF NOT EXISTS robots (origin TEXT PRIMARY KEY, text TEXT, expiresAt INT, provisionalUses INT);
      CREATE TABLE IF NOT EXISTS deferred (host TEXT, url TEXT, depth INT, PRIMARY KEY (host, url));
      CREATE TABLE IF NOT EXISTS archive AS SELECT ${fstatSync(this.#archive).size} AS bytes`);
    this.#db.transaction(() => this.#rollBackArchive()).immediate();
  }

  find(url: string): PageRow | undefined {
    return this.#db.prepare<string, PageRow>('SELECT * FROM pages WHERE url = ?').get(url);
  }

  /** The URL of the row that was stored last. */
  lastUrl(): string | undefined {
    return this.#db.prepare<[], string>('SELECT url FROM pages ORDER BY rowid DESC LIMIT 1').pluck().get();
  }

  /** A URL, and the URLs to which its stored redirects lead. A reopened redirect no longer counts. */
  redirectsOf(url: string | null): readonly string[] {
    const urls = new Set<string>();
    for (let next = url; next !== null && !urls.has(next);) {
      urls.add(next);
      const row = this.find(next);
      next = row?.error === REOPENED ? null : (row?.location ?? null);
    }
    return [...urls];
  }

  /** Marks the pages as `REOPENED` whose redirects lead to a URL, also over several hops. @returns their URLs */
  markSourcesOf(url: string): readonly string[] {
    const sql = `WITH RECURSIVE chain (url) AS (SELECT :url UNION SELECT p.url FROM pages p JOIN chain c ON p.location = c.url)
      UPDATE pages SET error = :reopened WHERE url IN chain AND url != :url AND coalesce(error, :reopened) = :reopened
      RETURNING url`;
    return this.#db.prepare<object, string>(sql).pluck().all({ url, reopened: REOPENED });
  }

  /** The pages of an origin that robots.txt has forbidden. */
  forbiddenAt(origin: string): readonly string[] {
    const sql = `SELECT url FROM pages WHERE ${IS_FORBIDDEN} AND url >= :origin || '/' AND url < :origin || '0'`;
    return this.#db.prepare<object, string>(sql).pluck().all({ origin });
  }

  /** For each origin with forbidden pages: one of them, and their number. */
  forbiddenByOrigin(): readonly { readonly url: string; readonly pages: number }[] {
    const origin = "substr(url, 1, instr(substr(url, 9), '/') + 7)";
    const sql = `SELECT min(url) AS url, count(*) AS pages FROM pages WHERE ${IS_FORBIDDEN} GROUP BY ${origin}`;
    return this.#db.prepare<[], { url: string; pages: number }>(sql).all();
  }

  /** The start pages at which redirects have ended. */
  startPages(): readonly PageRow[] {
    const sql = 'SELECT * FROM pages WHERE depth = 0 AND (error NOT NULL OR status NOT BETWEEN 300 AND 399)';
    return this.#db.prepare<[], PageRow>(sql).all();
  }

  /** Stores a row, and appends the page's record to the archive. Both are on disk when this returns. */
  save({ url, depth, status, title, bytes, location, error }: PageRow, record?: Buffer): void {
    const write = (): void => {
      const offset = record && this.#append(record);
      const replace = this.#db.prepare('REPLACE INTO pages VALUES (?, ?, ?, ?, ?, ?, ?, ?)');
      replace.run(url, depth, status, title, bytes, location, error, offset);
    };
    // The database's write lock also guards the archive against other processes.
    this.#db.transaction(write).immediate();
  }

  /** Keeps links to other hosts, with the least depth of each. */
  defer(links: readonly DeferredLink[]): void {
    const insert = this.#db.prepare(`INSERT INTO deferred VALUES (:host, :url, :depth)
      ON CONFLICT DO UPDATE SET depth = excluded.depth WHERE excluded.depth < depth`);
    if (links.length > 0) this.#db.transaction(() => links.map((link) => insert.run(link))).immediate();
  }

  /** Passes the deferred links of these hosts to `add`, and then deletes them. @returns whether there were any */
  async takeDeferred(hosts: readonly string[], add: (link: DeferredLink) => Promise<void>): Promise<boolean> {
    const sql = 'SELECT * FROM deferred WHERE host IN (SELECT value FROM json_each(?)) LIMIT 1000';
    const select = this.#db.prepare<string, DeferredLink>(sql);
    const remove = this.#db.prepare('DELETE FROM deferred WHERE host = :host AND url = :url AND depth = :depth');
    for (let page = 0; ; page++) {
      const links = select.all(JSON.stringify(hosts));
      if (links.length === 0) return page > 0;
      await Promise.all(links.map(add));
      this.#db.transaction(() => links.map((link) => remove.run(link))).immediate();
    }
  }

  /** The copy of robots.txt for the next page. Undefined: the crawler must fetch the file first. */
  useRobots(origin: string, now = Date.now()): string | undefined {
    const sql = 'SELECT text, provisionalUses FROM robots WHERE origin = ? AND expiresAt > ?';
    const row = this.#db.prepare<unknown[], { text: string; provisionalUses: number | null }>(sql).get(origin, now);
    if (row === undefined || row.provisionalUses === null) return row?.text;
    const uses = row.provisionalUses + 1;
    const expiresAt = Number.isInteger(Math.log2(uses)) ? 0 : null;
    this.#db
      .prepare('UPDATE robots SET provisionalUses = ?, expiresAt = coalesce(?, expiresAt) WHERE origin = ?')
      .run(uses, expiresAt, origin);
    return row.text;
  }

  hasProvisionalRobots(origin: string): boolean {
    return (
      this.#db.prepare('SELECT 1 FROM robots WHERE origin = ? AND provisionalUses NOT NULL').get(origin) !== undefined
    );
  }

  /** @param isProvisional the text may stem from an outage. It then expires after 1, 2, 4, … pages. If it is empty, an older text stays. */
  saveRobots(origin: string, text: string, isProvisional = false): void {
    const update = isProvisional
      ? "provisionalUses = coalesce(provisionalUses, 0), text = iif(:text = '', text, :text)"
      : 'provisionalUses = NULL, text = :text';
    const sql = `INSERT INTO robots VALUES (:origin, :text, :expiresAt, :uses)
      ON CONFLICT DO UPDATE SET expiresAt = :expiresAt, ${update}`;
    this.#db.prepare(sql).run({ origin, text, expiresAt: Date.now() + ROBOTS_KEPT_MS, uses: isProvisional ? 0 : null });
  }

  forgetRobots(): void {
    this.#db.exec('DELETE FROM robots');
  }

  close(): void {
    if (this.#db.open) closeSync(this.#archive);
    this.#db.close();
  }

  /** @returns the offset of the record */
  #append(record: Buffer): number {
    const offset = this.#rollBackArchive();
    writeFileSync(this.#archive, record);
    fdatasyncSync(this.#archive);
    this.#db.prepare('UPDATE archive SET bytes = ?').run(offset + record.length);
    return offset;
  }

  /** Removes a record whose transaction did not commit. @returns the length of the archive */
  #rollBackArchive(): number {
    const committed = this.#db.prepare('SELECT bytes FROM archive').pluck().get() as number;
    const { size } = fstatSync(this.#archive);
    if (size < committed) {
      throw new Error(
        `${this.#archivePath} has ${size} of its ${committed} bytes; restore it, or choose another --data`,
      );
    }
    if (size > committed) ftruncateSync(this.#archive, committed);
    return committed;
  }
}
