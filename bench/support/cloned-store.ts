/** Builds a SQLite store with many topics by copying the rows of one topic. SQL is ten times faster than enqueues. */
import { statSync } from 'node:fs';
import Database from 'better-sqlite3';
import { openBuiltQueue } from './build.ts';
import { PAYLOAD } from './payload.ts';

const TOPICS_PER_STATEMENT = 250_000;
const NAME = 'crawl/www.%09d.example';

/** Creates a store with `topics` topics of one task each. @returns the size of the file in bytes */
export async function cloneTopics(
  store: string,
  topics: number,
  task: { readonly delayMs?: number },
  progress: (text: string) => void,
): Promise<number> {
  const queue = await openBuiltQueue(store);
  if (topics > 0) await queue.enqueue(NAME.replace('%09d', '0'.repeat(9)), { payload: PAYLOAD, ...task });
  await queue.stop();
  const path = store.slice('sqlite:'.length);
  const db = new Database(path);
  db.exec('PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF');
  const copies = ['task', 'delayed', 'checkpoint'].map((table) => {
    db.exec(`CREATE TEMP TABLE first_${table} AS SELECT * FROM ${table}`);
    const columns = (db.pragma(`table_info(${table})`) as { name: string }[]).map(({ name }) =>
      name === 'topic' ? `printf('${NAME}', n)` : name,
    );
    const numbers = 'WITH RECURSIVE numbers(n) AS (SELECT ? UNION ALL SELECT n + 1 FROM numbers WHERE n + 1 < ?)';
    return db.prepare(`${numbers} INSERT INTO ${table} SELECT ${columns} FROM numbers, first_${table}`);
  });
  for (let from = 1; from < topics; from += TOPICS_PER_STATEMENT) {
    progress(`filling topic ${from.toLocaleString('en')} of ${topics.toLocaleString('en')}`);
    for (const copy of copies) copy.run(from, Math.min(topics, from + TOPICS_PER_STATEMENT));
  }
  db.prepare('UPDATE prefix_count SET topics = @topics, ready = ready * @topics, delayed = delayed * @topics').run({
    topics: BigInt(topics),
  });
  // Syncs the copied rows to the disk now. Otherwise the server's first WAL checkpoint would sync them during the
  // measurement.
  db.exec('PRAGMA synchronous = FULL; PRAGMA journal_mode = WAL');
  db.close();
  return statSync(path).size;
}
