import { execFile } from 'node:child_process';
import { createReadStream } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import Database from 'better-sqlite3';
import { onTestFinished } from 'vitest';
import { WARCParser } from 'warcio';
import type { PageRow } from '../../../crawler-example/results.ts';

/** Starts the crawler as a process. Rejects unless it exits with 0. */
export function startCrawler(args: readonly string[], env: NodeJS.ProcessEnv = {}) {
  const command = ['--import', 'tsx', 'crawler-example/crawl.ts', ...args];
  const running = promisify(execFile)(process.execPath, command, { env: { ...process.env, ...env } });
  onTestFinished(() => void running.child.kill('SIGKILL'));
  return running;
}

/** Reads the pages file as a user would. */
export function readPages(dir: string): readonly PageRow[] {
  const db = new Database(join(dir, 'pages.db'), { readonly: true });
  const pages = db.prepare('SELECT * FROM pages ORDER BY url').all() as PageRow[];
  db.close();
  return pages;
}

/** Reads the archive with an independent parser. */
export async function readArchive(dir: string) {
  const records = [];
  const parser = new WARCParser(createReadStream(join(dir, 'pages.warc.gz')));
  for await (const record of parser) {
    const { offset } = parser;
    const body = Buffer.from(await record.readFully(true));
    records.push({ url: record.warcTargetURI, status: record.httpHeaders?.statusCode, body, offset });
  }
  return records;
}
