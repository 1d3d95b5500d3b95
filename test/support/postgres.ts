import { execFile, spawn } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import { chown, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import pg, { type PoolConfig } from 'pg';

const run = promisify(execFile);
/** How long a stopping server waits for its clients to disconnect. */
const CLOSE_MS = 2_000;
const DEBIAN = '/usr/lib/postgresql';

/** Where `initdb` and `postgres` are. Null: PostgreSQL is not installed. */
function findPrograms(): string | null {
  const versions = existsSync(DEBIAN) ? readdirSync(DEBIAN).sort((a, b) => Number(b) - Number(a)) : [];
  const directories = [
    ...versions.map((version) => join(DEBIAN, version, 'bin')),
    ...(process.env.PATH ?? '').split(':'),
  ];
  return directories.find((directory) => existsSync(join(directory, 'initdb'))) ?? null;
}

const programs = findPrograms();

/** Why tests on PostgreSQL are skipped. Null: they run. */
export const noPostgres =
  programs === null ? 'PostgreSQL is not installed; on Debian: apt-get install postgresql' : null;

export interface PostgresServer {
  /** The connection options for `pg`. */
  readonly connection: PoolConfig;
  /** Opens a pool that the caller must end. */
  pool(): pg.Pool;
  /** Stops the server, and deletes its data. */
  stop(): Promise<void>;
}

/** Starts a temporary PostgreSQL server. It listens only on a Unix socket in its directory. */
export async function startPostgres(...settings: readonly string[]): Promise<PostgresServer> {
  const directory = await mkdtemp(join(tmpdir(), 'ebbmark-postgres-'));
  // PostgreSQL refuses to run as root.
  const user = process.getuid?.() === 0 ? await idsOf('postgres') : null;
  if (user !== null) await chown(directory, user.uid, user.gid);
  const data = join(directory, 'data');
  const options = { ...user, cwd: directory };
  await run(
    join(programs!, 'initdb'),
    ['-D', data, '-U', 'postgres', '-A', 'trust', '-E', 'UTF8', '--no-sync'],
    options,
  );
  const flags = ['listen_addresses=', ...settings].flatMap((setting) => ['-c', setting]);
  const server = spawn(join(programs!, 'postgres'), ['-D', data, '-k', directory, ...flags], {
    ...options,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  const ended = new Promise<void>((resolve) => server.once('exit', () => resolve()));
  const kill = (): void => void server.kill('SIGQUIT');
  process.once('exit', kill);
  const lines: string[] = [];
  await new Promise<void>((resolve, reject) => {
    createInterface(server.stderr).on('line', (line) => {
      if (lines.length < 100) lines.push(line);
      if (line.includes('ready to accept connections')) resolve();
    });
    void ended.then(() => reject(new Error(`PostgreSQL did not start:\n${lines.join('\n')}`)));
  });
  const connection = { host: directory, user: 'postgres', database: 'postgres' };
  return {
    connection,
    // Ignores the errors of connections that are still in use when the server stops.
    pool: () => new pg.Pool(connection).on('connect', (client) => client.on('error', () => {})),
    stop: async () => {
      process.off('exit', kill);
      // `pool.end()` resolves before its sockets close. SIGTERM waits for them. SIGINT ends them with an error, which a
      // pool throws as an uncaught exception.
      server.kill('SIGTERM');
      const timer = setTimeout(() => server.kill('SIGINT'), CLOSE_MS);
      await ended;
      clearTimeout(timer);
      await rm(directory, { recursive: true });
    },
  };
}

async function idsOf(user: string): Promise<{ readonly uid: number; readonly gid: number }> {
  const [uid, gid] = await Promise.all(
    ['-u', '-g'].map(async (flag) => Number((await run('id', [flag, user])).stdout)),
  );
  return { uid: uid!, gid: gid! };
}
