/** Opens a keyspace: connects, creates missing tables, and starts the clock. All stores in a keyspace share these. */

import { type Migration, StoreDamagedError, StoreOutdatedError } from '../store.ts';
import { type CassandraCredentials, parseCassandraAddress, readAccess } from './address.ts';
import { checkSettings, checkVersions, clockOf, type StoreLog, silentLog } from './checks.ts';
import { Cluster } from './client.ts';
import type { DatabaseClock } from './clock.ts';
import { createKeyspace } from './create.ts';
import { LAYOUT } from './layout.ts';
import { initialise, readShardCount, SCHEMA } from './meta.ts';
import { additions, definitions, STORED, Tables } from './tables.ts';

/**
 * Enough to spread topics evenly over a dozen servers. Few enough that index rows of one shard are often written
 * together.
 */
const SHARDS = 32;

export interface CassandraOptions extends CassandraCredentials {
  /** `cassandra://host1,host2:9042/keyspace?dc=…&replication=…&consistency=local|global` */
  readonly address: string;
  /** `false`: refuse a keyspace that lacks tables or columns. Default: create them. */
  readonly migrate?: boolean;
  readonly log?: StoreLog;
}

export interface Keyspace {
  readonly cluster: Cluster;
  readonly clock: DatabaseClock;
  readonly tables: Tables;
  readonly log: StoreLog;
  /** How many shards there are. */
  readonly shards: number;
  /** The changes that brought the tables up to date. */
  readonly migration: Migration;
  close(): Promise<void>;
}

/**
 * @throws StoreUnavailableError if too few nodes can be reached. Another attempt may succeed
 * @throws StoreOutdatedError if tables or columns are missing, and `migrate` is off
 * @throws StoreDamagedError if the keyspace belongs to another application
 * @throws QueueError `invalid-input` if the address or a setting is wrong, or the cluster is too old
 */
export async function openKeyspace(options: CassandraOptions): Promise<Keyspace> {
  const { log = silentLog } = options;
  const address = parseCassandraAddress(options.address);
  const cluster = await Cluster.connect(address, readAccess(options), log);
  try {
    await checkVersions(cluster);
    const { from, missing } = await missingIn(cluster);
    if (missing.length > 0) {
      if (options.migrate === false) {
        throw new StoreOutdatedError(`${cluster.name} lacks tables or columns, and migrations are off`);
      }
      await createKeyspace(cluster, address, log);
      for (const statement of missing.slice(0, -1)) await cluster.define(statement);
      await initialise(cluster, address, SHARDS);
      // With its last table, the keyspace looks complete to other servers.
      await cluster.define(missing.at(-1)!);
    }
    await cluster.learnReplicas();
    const shards = await readShardCount(cluster, address);
    await checkSettings(cluster, address.replication, log);
    const clock = clockOf(cluster, log);
    await clock.start();
    const close = (): Promise<void> => {
      clock.stop();
      return cluster.close();
    };
    const applied = missing.map((statement) => /^.*?\.(\w+(?: ADD.*)?)/.exec(statement)![1]!);
    const migration = { from, to: SCHEMA, applied };
    const tables = new Tables(cluster, shards, () => clock.now());
    return { cluster, clock, tables, log, shards, migration, close };
  } catch (error) {
    await cluster.close();
    throw error;
  }
}

/** Statements that create the missing tables and columns. @throws StoreDamagedError */
async function missingIn(cluster: Cluster): Promise<{ readonly from: number; readonly missing: readonly string[] }> {
  const query = 'SELECT table_name, column_name FROM system_schema.columns WHERE keyspace_name = ?';
  const found = new Map<string, Set<string>>();
  for (const { table_name, column_name } of await cluster.rows(query, [cluster.keyspace])) {
    const columns = found.get(table_name as string) ?? new Set();
    found.set(table_name as string, columns.add(column_name as string));
  }
  if (found.has('log') || found.get('journal')?.has('number') === false) {
    throw new StoreDamagedError(`${cluster.name} has a format that this version cannot read. Choose another keyspace`);
  }
  if (!found.has('journal')) return { from: 0, missing: definitions(cluster.keyspace) };
  const missing = STORED.flatMap((table) =>
    additions(cluster.keyspace, table, found.get(LAYOUT[table].name) ?? new Set()),
  );
  return { from: SCHEMA, missing };
}
