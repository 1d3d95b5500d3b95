import { existsSync } from 'node:fs';
import type { KeyCalls } from '../api/keys.ts';
import { HttpQueue, type QueueCalls } from '../client/http-queue.ts';
import { keyFromEnvironment } from '../client/key.ts';
import { readStatus, type Status } from '../http/observability/status-page.ts';
import { StoreInUseError } from '../storage/store.ts';
import {
  CALL_SETTINGS,
  COMMAND_SETTINGS,
  type Environment,
  type Flags,
  readSettings,
  readStoreSettings,
} from './config.ts';
import { CommandError, noStore, storeFailure } from './failure.ts';
import { note } from './output.ts';
import { readServerRecord } from './server-record.ts';
import { readCallerTls } from './tls-files.ts';

/** A queue that a command works with: a running server, or a store that this process has opened. */
export interface Connection {
  readonly queue: QueueCalls;
  status(): Promise<Status>;
  close(): Promise<void>;
}

/**
 * Connects to the running server. With `--store`, this process opens the store itself: a SQLite file that no server has
 * open, or a keyspace, which it then shares with the servers on it. EBBMARK_STORE does not count: it is for servers.
 * @throws ConfigError, CommandError
 */
export async function connect(flags: Flags, env: Environment): Promise<Connection> {
  if (flags.store === undefined) {
    const remote = remoteQueue(flags, env);
    return { queue: remote, status: () => remote.status(), close: async () => remote.close() };
  }
  const { address, options } = readStoreSettings(flags, env);
  if (address.kind === 'sqlite' && !existsSync(address.path)) throw noStore(address);
  // Loaded late: commands to a running server start faster without it.
  const { openLocalQueue } = await import('../open.ts');
  // A file belongs to this process alone, so it can be upgraded. The schema of a keyspace is for its servers.
  const { tls } = readCallerTls(readSettings(CALL_SETTINGS, flags, env), flags);
  const queue = await openLocalQueue({ ...options, migrate: address.kind === 'sqlite', tls }).catch(
    (error: unknown) => {
      throw storeFailure(error, address, 'calls');
    },
  );
  const { ready, reasons } = await queue.readiness();
  if (!ready) {
    await queue.stop();
    throw new CommandError(`${address.text} cannot be used now: ${reasons.join('; ')}`);
  }
  return { queue, status: () => readStatus(queue), close: () => queue.stop() };
}

/** API keys that a command works with, by way of a running server or in a store. */
export interface KeyConnection {
  readonly keys: KeyCalls;
  /** Null: this process has opened the store. */
  readonly server: { readonly url: string; status(): Promise<Status> } | null;
  close(): Promise<void>;
}

/**
 * Connects to the running server, or with `--store` to the store itself. If a server has that store open, and there is a
 * key to call it with, the server is asked: it accepts only a key of its own store, so it cannot be the wrong one.
 * @param purpose `create`: also creates or upgrades the store
 * @throws ConfigError, CommandError
 */
export async function connectKeys(flags: Flags, env: Environment, purpose: 'create' | 'look'): Promise<KeyConnection> {
  if (flags.store === undefined) return keysOfServer(flags, env);
  const { address, options } = readStoreSettings(flags, env);
  const isNew = address.kind === 'sqlite' && !existsSync(address.path);
  if (isNew && purpose !== 'create') throw noStore(address);
  const { openKeys } = await import('../open.ts');
  const migrate = address.kind === 'sqlite' || purpose === 'create';
  const opened = await openKeys({ ...options, migrate }).catch((error: unknown) => {
    const record =
      error instanceof StoreInUseError && address.kind === 'sqlite' ? readServerRecord(address.path) : null;
    if (record === null || keyFromEnvironment(env) === null) throw storeFailure(error, address, 'keys');
    note(`${address.text} is in use by the server at ${record.url}, so this command asks that server.`);
    return record.url;
  });
  if (typeof opened === 'string') return keysOfServer({ ...flags, url: opened }, env);
  if (isNew) note(`Created a new store at ${address.path}.`);
  return { ...opened, server: null };
}

function keysOfServer(flags: Flags, env: Environment): KeyConnection {
  const queue = remoteQueue(flags, env);
  const { url } = readSettings(['url'], flags, env);
  return { keys: queue, server: { url, status: () => queue.status() }, close: async () => queue.close() };
}

/** The running server that the settings name, called with their key and certificates. @throws ConfigError */
export function remoteQueue(flags: Flags, env: Environment): HttpQueue {
  const { url, ...files } = readSettings(COMMAND_SETTINGS, flags, env);
  // A wrong certificate file is no reason to refuse a call in plain HTTP.
  const tls = url.startsWith('https:') ? readCallerTls(files, flags).tls : {};
  return new HttpQueue(url, { key: keyFromEnvironment(env), tls });
}
