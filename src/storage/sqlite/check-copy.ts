/** Checks every page of a backup or another copy of a store, which no process has open. */
import { once } from 'node:events';
import { createRequire } from 'node:module';
import { Worker } from 'node:worker_threads';
import Database from 'better-sqlite3';
import { storeError } from './driver-errors.ts';
import { checkHeader, checkTables, damaged } from './inspect.ts';

const CHECK = 'PRAGMA integrity_check(3)';

/**
 * The source of the thread that runs `CHECK`. The thread posts the lines of the result. After an error, it posts only
 * `message` and `code`, because the error object cannot be cloned.
 */
const PROGRAM = `
const { parentPort, workerData: { driver, file } } = require('node:worker_threads');
let db, answer;
try {
  db = new (require(driver))(file);
  db.pragma('locking_mode = EXCLUSIVE');
  answer = { lines: db.prepare('${CHECK}').pluck().all() };
} catch ({ message, code }) {
  answer = { message, code: String(code) };
}
db?.close();
parentPort.postMessage(answer);
`;

/**
 * Checks a copy. It blocks the event loop for about 10 ms for each megabyte.
 * @param name the name of the file in errors
 * @throws StoreDamagedError
 */
export function checkCopy(file: string, name: string): void {
  withStore(file, name, (db) => assertIntact(db.prepare<[], string>(CHECK).pluck().all(), name));
}

/** Like `checkCopy`, but in a thread, because a queue may be running in this process (Q10). */
export async function checkCopyInThread(file: string, name: string): Promise<void> {
  const driver = driverPath();
  if (driver === null) return checkCopy(file, name);
  withStore(file, name, () => {});
  const thread = new Worker(PROGRAM, { eval: true, execArgv: [], workerData: { driver, file } });
  const [{ lines, message, code }] = await once(thread, 'message');
  if (lines === undefined) throw storeError(new Database.SqliteError(message, code), name);
  assertIntact(lines, name);
}

/** The file from which a thread can load the driver. Null: a bundler has hidden it. */
function driverPath(): string | null {
  try {
    return createRequire(import.meta.url).resolve('better-sqlite3');
  } catch {
    return null;
  }
}

/** Opens a file, and checks that it has the header and the tables of a store. */
function withStore(file: string, name: string, use: (db: Database.Database) => void): void {
  if (checkHeader(file, name)) throw damaged(name, 'it is empty');
  try {
    const db = new Database(file);
    try {
      db.pragma('locking_mode = EXCLUSIVE');
      checkTables(db, name);
      use(db);
    } finally {
      db.close();
    }
  } catch (error) {
    throw storeError(error, name);
  }
}

function assertIntact(lines: readonly string[], name: string): void {
  const said = lines.join('; ');
  if (said !== 'ok') throw damaged(name, said);
}
