/** Creates a queue: opens the store at an address, and starts the engine and the connection to peers. */

import { setTimeout as sleep } from 'node:timers/promises';
import { type Environment, type ScannerOptions, systemEnvironment } from './api/environment.ts';
import { Keyring } from './api/keys.ts';
import { type QueueLogger, silentLogger } from './api/logger.ts';
import type { Queue } from './api/queue.ts';
import type { ClusterQueue } from './cluster/cluster-queue.ts';
import { MAX_PAYLOAD_BYTES, MAX_STORE_BYTES, SCANNER } from './core/bounds.ts';
import { invalid, QueueError } from './core/errors.ts';
import { checkFields } from './core/fields.ts';
import { optionalInteger } from './core/numbers.ts';
import type { TlsSource } from './core/tls.ts';
import { apiKeys } from './engine/commands/api-keys.ts';
import { EngineQueue } from './engine/engine-queue.ts';
import { offlineEngine } from './engine/offline.ts';
import { memoryLimitsOf } from './engine/state/memory-budget.ts';
import { heapSize } from './heap-size.ts';
import type { AuditableStore } from './storage/auditable-store.ts';
import type { CassandraCredentials } from './storage/cassandra/cql/address.ts';
import { assertNotCopying, assertUnsealed, readSeal, type SealReader } from './storage/seal.ts';
import { saveSnapshot } from './storage/sqlite/atomic-file.ts';
import type { Compaction, CopyOptions, SavedCopy, StagedStore } from './storage/sqlite/backup-types.ts';
import { openFile } from './storage/sqlite/open-file.ts';
import { compactSqliteStore, stageSqliteStore } from './storage/sqlite/replace-file.ts';
import { snapshotOfFile } from './storage/sqlite/snapshot.ts';
import { SqliteStore } from './storage/sqlite/store.ts';
import { type Migration, NO_FILE } from './storage/store.ts';
import type { SealRow } from './storage/tables.ts';

export type { QueueLogger } from './api/logger.ts';
export { assertNotCopying, readSeal, StoreSealedError } from './storage/seal.ts';
export type { CopyOptions, SavedCopy } from './storage/sqlite/backup-types.ts';

/** The store of a queue, and the options for opening it. */
export interface OpenOptions {
  /**
   * `sqlite:PATH`, `cassandra://HOST[,HOST…]/KEYSPACE`, or `sqlite::memory:`, which loses all tasks when the process
   * ends.
   */
  readonly store: string;
  /** Credentials for Cassandra. */
  readonly cassandra?: CassandraCredentials;
  /** `false`: refuse a store that is missing. Default: create it. */
  readonly migrate?: boolean;
  /**
   * How long to wait for a Cassandra cluster, in milliseconds. After that, the queue starts anyway, and is not ready
   * until it reaches the cluster. Default: a single attempt.
   */
  readonly reachMs?: number;
  /**
   * The address and port at which peers, other processes on the same Cassandra keyspace, reach this one. Default: a
   * free port of 127.0.0.1, which is enough if all of them run on one machine.
   */
  readonly peerAddress?: string;
  /** CA and client certificate for calls to other servers on the same keyspace, if they speak TLS. */
  readonly tls?: TlsSource;
  /**
   * The size limit of a SQLite store, in bytes. Above it, the queue refuses new tasks with `store-full`. Default: no
   * limit. The log beside the file (`-wal`) needs about 16 MB more.
   */
  readonly maxStoreBytes?: number;
  /** Largest payload or result, up to 16 MiB. Default: 1 MiB. */
  readonly maxPayloadBytes?: number;
  /** The budget of the completion scanner, a slow walk over the store that repairs stalled tasks. */
  readonly scanner?: ScannerOptions;
  /** Logger for problems in the background. Default: none. */
  readonly log?: QueueLogger;
  /** Time, randomness and timers. Default: those of the system. */
  readonly environment?: Environment;
}

/** Bursts of new topics or large leases have killed servers with a heap of 96 MiB, but none with this one. */
const LEAST_HEAP_BYTES = 256 * 1024 * 1024;
/**
 * The heap must be this multiple of the payload limit, because an answer holds several copies of payload and result.
 */
const HEAP_PER_PAYLOAD_BYTE = 64;

function warnOfSmallHeap(log: QueueLogger, heapBytes: number, maxPayloadBytes: number | null): void {
  const leastBytes = Math.max(LEAST_HEAP_BYTES, HEAP_PER_PAYLOAD_BYTE * (maxPayloadBytes ?? 0));
  if (heapBytes >= leastBytes) return;
  const advice = `Set NODE_OPTIONS=--max-old-space-size=${Math.ceil(leastBytes / 2 ** 20)} or more`;
  log.warn({ heapBytes }, `found too small a heap for a queue; it may run out of memory under load. ${advice}`);
}

const OPEN_FIELDS: ReadonlySet<string> = new Set<keyof OpenOptions>([
  'store',
  'cassandra',
  'migrate',
  'reachMs',
  'peerAddress',
  'tls',
  'maxStoreBytes',
  'maxPayloadBytes',
  'scanner',
  'log',
  'environment',
]);

/** How long `openQueue` waits for the tasks that have become due while no program ran. */
const CATCH_UP_MS = 5_000;

/**
 * Opens or creates a store, and starts a queue on it. It waits up to five seconds until overdue delayed tasks, retries
 * and firings of schedules are ready. If a Cassandra cluster cannot be reached, the queue refuses calls with
 * `store-unavailable`.
 *
 * After any of these errors, the store is unchanged:
 *
 * @throws QueueError `invalid-input`: the address is invalid
 * @throws StoreInUseError another process has the file open
 * @throws StoreDamagedError the file is damaged, is not an Ebbmark store, or has another format
 * @throws StoreMissingError the store is missing, and `migrate` is false
 * @throws StoreSealedError `ebbmark copy` has moved the queue to another store, or has not finished
 */
export async function openQueue(options: OpenOptions): Promise<Queue> {
  const queue = await openLocalQueue(options);
  try {
    // Peers call this process.
    if ('listen' in queue) await (queue as unknown as ClusterQueue).listen(...hostAndPort(options.peerAddress));
  } catch (error) {
    await queue.stop();
    throw error;
  }
  await catchUp(queue, options.log);
  return queue;
}

/**
 * Gives the services time for overdue work. Otherwise a program that stops after its first empty lease would never get
 * those tasks. This uses real timers, because the queue's clock may be one that only a test moves.
 */
export async function catchUp(queue: EngineQueue | ClusterQueue, log: QueueLogger = silentLogger): Promise<void> {
  const deadline = performance.now() + CATCH_UP_MS;
  while (queue.isCatchingUp && performance.now() < deadline) await sleep(1);
  if (queue.isCatchingUp) log.warn({ waitedMs: CATCH_UP_MS }, 'overdue tasks are not all ready yet; lease with waitMs');
  // Ignores a failure, such as a full disk. The timer reader stores its position later too, and logs the error then.
  queue.storeTimerPositions().catch(() => {});
}

function hostAndPort(address = '127.0.0.1:0'): [host: string, port: number] {
  const found = /^(?:\[(?<ipv6>[\da-f:.]+)\]|(?<host>[^\s:]+)):(?<port>\d{1,5})$/i.exec(address)?.groups;
  if (found === undefined || Number(found.port) > 65_535) {
    throw invalid('peerAddress', address, 'an address and port of this machine', '"10.0.0.7:4000"');
  }
  return [found.ipv6 ?? found.host!, Number(found.port)];
}

function checkScanner(scanner: ScannerOptions = {}): ScannerOptions {
  const example = '{"rowsPerSecond": 2000}';
  if (typeof scanner !== 'object' || scanner === null) throw invalid('scanner', scanner, 'an object', example);
  checkFields(scanner, 'scanner', 'the options of the scanner', new Set(Object.keys(SCANNER)), example);
  for (const name of Object.keys(SCANNER) as (keyof ScannerOptions)[])
    optionalInteger(scanner[name], `scanner.${name}`, SCANNER[name].min, SCANNER[name].max);
  return scanner;
}

/** Like `openQueue`, but does not listen for peers. For servers, which answer peers on their own port. */
export async function openLocalQueue(options: OpenOptions): Promise<EngineQueue | ClusterQueue> {
  const example = '{"store": "sqlite:./ebbmark.db"}';
  if (typeof options !== 'object' || options === null) {
    throw invalid('options', options, 'an object with the address of the store', example);
  }
  checkFields(options, 'options', 'the options of a queue', OPEN_FIELDS, example);
  const { log = silentLogger, environment = systemEnvironment(log), migrate } = options;
  const maxBytes = optionalInteger(options.maxStoreBytes, 'maxStoreBytes', MAX_STORE_BYTES.min, MAX_STORE_BYTES.max);
  const [least, most] = [MAX_PAYLOAD_BYTES.min, MAX_PAYLOAD_BYTES.max];
  const maxPayloadBytes = optionalInteger(options.maxPayloadBytes, 'maxPayloadBytes', least, most);
  const heapBytes = heapSize();
  warnOfSmallHeap(log, heapBytes, maxPayloadBytes);
  const memory = memoryLimitsOf(heapBytes);
  const context = {
    ...environment,
    ...memory,
    maxPayloadBytes,
    scanner: checkScanner(options.scanner),
    recordsHistory: true,
    soon: setImmediate,
  };
  if (isCassandra(options.store)) {
    if (maxBytes !== null) {
      throw invalid('maxStoreBytes', maxBytes, 'supported by this store: only SQLite stores have a limit', 'none');
    }
    const [{ openKeyspace }, { ClusterQueue }, { HttpPeerTransport }] = await Promise.all([
      cassandraDriver(),
      import('./cluster/cluster-queue.ts'),
      import('./cluster/http-peer-transport.ts'),
    ]);
    const transport = new HttpPeerTransport(options.tls ?? {}, log);
    const open = async () => {
      const keyspace = await openKeyspace(cassandraOptions(options));
      await refuseSealed(keyspace.database.name, keyspace.reader, keyspace.close);
      return keyspace;
    };
    return ClusterQueue.start(open, { env: context, log, transport }, options.reachMs);
  }
  const store = new SqliteStore(pathOf(options.store), {
    now: environment.now,
    log,
    ...(migrate === undefined ? {} : { migrate }),
    ...(maxBytes === null ? {} : { maxBytes }),
  });
  await refuseSealed(store.description, store, () => store.close());
  return EngineQueue.start(store, context, log);
}

/** Closes the store if it fails. @throws StoreSealedError */
async function refuseSealed(name: string, tables: SealReader, close: () => Promise<void>): Promise<void> {
  try {
    await assertUnsealed(name, tables);
  } catch (error) {
    await close();
    throw error;
  }
}

const isCassandra = (address: string): boolean => address.startsWith('cassandra:');

/** Opens the tables of a store that no queue uses, for an audit. @throws StoreInUseError */
export async function openTables(options: OpenOptions): Promise<AuditableStore> {
  if (isCassandra(options.store)) {
    const { takeIdleKeyspace } = await import('./storage/cassandra/open-store.ts');
    return takeIdleKeyspace(await (await cassandraDriver()).openKeyspace(cassandraOptions(options)));
  }
  return new SqliteStore(pathOf(options.store), options.migrate === undefined ? {} : { migrate: options.migrate });
}

/** API keys of a store that this process has opened. */
export interface OpenKeys {
  readonly keys: Keyring;
  close(): Promise<void>;
}

/** Opens a store only for its API keys. @throws the errors of `openQueue` */
export async function openKeys(options: OpenOptions): Promise<OpenKeys> {
  if (isCassandra(options.store)) {
    // Another server may hold the shard of the keys.
    const queue = await openLocalQueue(options);
    return { keys: queue.keys, close: () => queue.stop() };
  }
  const store = await openTables(options);
  await refuseSealed(store.description, store, () => store.close());
  const environment = options.environment ?? systemEnvironment();
  return { keys: new Keyring(apiKeys(offlineEngine(store, environment)), environment), close: () => store.close() };
}

/**
 * Creates a store if it is missing. It is safe to repeat, even at the same time.
 * @throws the errors of `openQueue`; StoreUnavailableError if a cluster cannot be reached
 */
export async function migrateStore(options: Pick<OpenOptions, 'store' | 'cassandra' | 'log'>): Promise<Migration> {
  const { migration, close } = isCassandra(options.store)
    ? await (await cassandraDriver()).openKeyspace(cassandraOptions(options))
    : openFile(pathOf(options.store));
  await close();
  return migration;
}

/**
 * Saves a backup to a file, and checks it. The file gets its name when it is complete and on disk. If the process is
 * killed before, it leaves a file that ends with `.partial`.
 *
 * @param queue a queue in this process, or an `HttpQueue`
 * @param path the new file. An existing one is replaced only with `overwrite`
 * @throws the errors of `backup`; StoreDamagedError; StoreUnavailableError if the file exists or cannot be written
 */
export async function saveBackup(
  queue: Pick<Queue, 'backup'>,
  path: string,
  options: CopyOptions = {},
): Promise<SavedCopy> {
  return saveSnapshot(await queue.backup(), path, options);
}

/**
 * Backs up a SQLite store that no queue has open.
 * @throws QueueError `unsupported` if the store is not a file; StoreInUseError; the errors of `saveBackup`
 * @throws StoreSealedError if the store is part of an unfinished copy. No restore would accept its backup
 */
export async function backupStore(store: string, path: string, options: CopyOptions = {}): Promise<SavedCopy> {
  const file = filePathOf(store);
  assertNotCopying(store, await sealOfFile(file));
  return saveSnapshot(snapshotOfFile(file), path, options);
}

/** Reads the seal of a SQLite store that no queue has open. Null: it has none. @throws the errors of `openTables` */
export async function sealOfFile(path: string): Promise<SealRow | null> {
  const store = await openTables({ store: `sqlite:${path}`, migrate: false });
  return readSeal(store).finally(() => store.close());
}

/**
 * Copies a backup next to the path of a store, and checks it. `install` then makes it the store.
 * @throws the errors of `backupStore`; StoreUnavailableError if there is a store, and `overwrite` is off
 */
export const stageRestore = async (backup: string, store: string, options: CopyOptions = {}): Promise<StagedStore> =>
  stageSqliteStore(backup, filePathOf(store), options);

/**
 * Rewrites the file of a store without its free space. No queue may have it open.
 * @throws the errors of `backupStore`
 */
export const compactStore = async (store: string): Promise<Compaction> => compactSqliteStore(filePathOf(store));

/** Loaded only if needed, because the driver takes as long to load as everything else. */
const cassandraDriver = () => import('./storage/cassandra/cql/connect.ts');

const cassandraOptions = ({ store, cassandra, migrate, log }: OpenOptions) => ({
  address: store,
  ...cassandra,
  ...(migrate === undefined ? {} : { migrate }),
  ...(log === undefined ? {} : { log }),
});

function filePathOf(address: string): string {
  if (isCassandra(address)) throw new QueueError('unsupported', NO_FILE);
  return pathOf(address);
}

function pathOf(address: string): string {
  if (address.startsWith('sqlite:') && address !== 'sqlite:') return address.slice('sqlite:'.length);
  throw invalid('store', address, 'the address of a store (sqlite:PATH or cassandra://…)', 'sqlite:./ebbmark.db');
}
