import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import Database from 'better-sqlite3';
import { onTestFinished } from 'vitest';
import type { PageRow } from '../../../crawler-example/pages.ts';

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
