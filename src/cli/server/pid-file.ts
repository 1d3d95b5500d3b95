/**
 * A server record is a PID file beside a SQLite store. It lets error messages name the server that has the store open.
 * It is only a hint: the store's lock decides, and a killed server leaves a stale record.
 */
import { readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';

export interface ServerRecord {
  readonly pid: number;
  readonly url: string;
}

const recordOf = (store: string): string => `${realpathSync(store)}-server`;

/** Writes the PID file of a store. Returns a function that deletes the file. */
export function writeServerRecord(store: string, record: ServerRecord): () => void {
  const path = recordOf(store);
  try {
    writeFileSync(path, `${JSON.stringify(record)}\n`, { mode: 0o600 });
  } catch {
    // Ignores a failure, such as a full disk. The server works without its PID file.
  }
  return () => rmSync(path, { force: true });
}

/** Reads the PID file of a store. Returns null if there is none, or if its process no longer runs. */
export function readServerRecord(store: string): ServerRecord | null {
  try {
    const { pid, url } = JSON.parse(readFileSync(recordOf(store), 'utf8')) as Partial<ServerRecord>;
    if (typeof pid !== 'number' || typeof url !== 'string' || !URL.canParse(url) || !isAlive(pid)) return null;
    return { pid, url };
  } catch {
    return null;
  }
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
}
