import { existsSync } from 'node:fs';
import type { KeyCalls } from '../api/keys.ts';
import { HttpQueue, type QueueCalls } from '../client/http-queue.ts';
import { keyFromEnvironment } from '../client/key.ts';
import { readStatus, type Status } from '../http/observability/status-page.ts';
import { StoreInUseError } from '../storage/store.ts';
import { readSettings, readStoreSettings } from './config/read.ts';
import { CALL_SETTINGS, COMMAND_SETTINGS, type Environment, type Flags } from './config/server-settings.ts';
import { readCallerTls } from './config/tls-files.ts';
import { CommandError, noStore, storeFailure } from './failure.ts';
import { note } from './output.ts';
import { readServerRecord } from './server/pid-file.ts';

/** A queue that a command works with: a running server, or a store that this process has opened. */
export interface Connection {
  readonly queue: QueueCalls;
  status(): Promise<Status>;
  close(): Promise<void>;
}

/**
 * Connects to the running server. With `--store`, this process opens the store itself: an unlocked SQLite file, or a
 * keyspace shared with the running servers. It ignores EBBMARK_STORE, which configures servers.
 * @throws ConfigError, CommandError
 */
export async function connect(flags: Flags, env: Environment): Promise<Connection> {
  if (flags.store === undefined) {
    const remote = remoteQueue(flags, env);
    return { queue: remote, status: () => remote.status(), close: async () => remote.close() };
  }
  const { address, options } = readStoreSettings(flags, env);
  if (address.kind === 'sqlite' && !existsSync(address.path)) throw noStore(address);
  // A lazy import, so that commands to a running server start faster.
  const { catchUp, openLocalQueue } = await import('../open.ts');
  const { tls } = readCallerTls(readSettings(CALL_SETTINGS, flags, env), flags);
  const { maxPayloadBytes, maxStoreBytes } = readSettings(['maxPayloadBytes', 'maxStoreBytes'], {}, env);
  const limits = {
    ...(maxPayloadBytes === null ? {} : { maxPayloadBytes }),
    ...(maxStoreBytes === null || address.kind !== 'sqlite' ? {} : { maxStoreBytes }),
  };
  // Migrates only a SQLite store. Creating a keyspace is left to `ebbmark migrate` and to servers.
  const queue = await openLocalQueue({ ...options, ...limits, migrate: address.kind === 'sqlite', tls }).catch(
    (error: unknown) => {
      throw storeFailure(error, address, 'calls');
    },
  );
  const { ready, reasons } = await queue.readiness();
  if (!ready) {
    await queue.stop();
    throw new CommandError(`${address.text} cannot be used now: ${reasons.join('; ')}`);
  }
  await catchUp(queue);
  return { queue, status: () => readStatus(queue), close: () => queue.stop() };
}

/** Access to API keys, through a running server or directly in a store. */
export interface KeyConnection {
  readonly keys: KeyCalls;
  /** The server that handles the calls. Null if this process has opened the store itself. */
  readonly server: { readonly url: string; status(): Promise<Status> } | null;
  close(): Promise<void>;
}

/**
 * Connects to the running server, or with `--store` to the store itself. If a server has locked that store and an API
 * key is set, it calls that server instead. A wrong server would refuse the key, so this fallback is safe.
 * @param purpose `create` also creates a missing store
 * @throws ConfigError, CommandError
 */
export async function connectKeys(flags: Flags, env: Environment, purpose: 'create' | 'use'): Promise<KeyConnection> {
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

/** Connects to the server that the settings name, with their API key and certificates. @throws ConfigError */
export function remoteQueue(flags: Flags, env: Environment): HttpQueue {
  const { url, ...files } = readSettings(COMMAND_SETTINGS, flags, env);
  // Plain HTTP ignores the certificate files, so that an invalid one cannot fail the call.
  const tls = url.startsWith('https:') ? readCallerTls(files, flags).tls : {};
  return new HttpQueue(url, { key: keyFromEnvironment(env), tls });
}
