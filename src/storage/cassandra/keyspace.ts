/**
 * A `Keyspace` is an open connection with its clock and table access. It outlives a store: a fenced server opens a new
 * store on the same keyspace.
 */

import { createTable } from '../create-table.ts';
import { type Migration, StoreDamagedError, StoreOutdatedError } from '../store.ts';
import { ActiveLogs } from './active-logs.ts';
import { type CassandraCredentials, parseCassandraAddress, readAccess } from './address.ts';
import { Cluster } from './client.ts';
import { CQL_TABLES } from './cql-tables.ts';
import { createKeyspace } from './create-keyspace.ts';
import type { DatabaseClock } from './database-clock.ts';
import { initialise, readShardCount, SCHEMA } from './meta.ts';
import { checkSettings, checkVersions, clockOf, type StoreLog, silentLog } from './node-checks.ts';
import { TableReader } from './table-reader.ts';
import { TableWriter } from './table-writer.ts';

/**
 * The number of shards of a new keyspace. 32 spread evenly over a dozen servers. With more, fewer index entries share a batch.
 */
const SHARDS = 32;

export interface CassandraOptions extends CassandraCredentials {
  /** `cassandra://host1,host2:9042/keyspace?dc=…&replication=…&consistency=local|global` */
  readonly address: string;
  /** `false`: refuse a keyspace without tables. Default: create them. */
  readonly migrate?: boolean;
  readonly log?: StoreLog;
}

export interface Keyspace {
  readonly cluster: Cluster;
  readonly clock: DatabaseClock;
  readonly reader: TableReader;
  readonly writer: TableWriter;
  readonly activeLogs: ActiveLogs;
  readonly log: StoreLog;
  /** The number of shards. */
  readonly shards: number;
  readonly migration: Migration;
  close(): Promise<void>;
}

/**
 * Connects, creates the tables if they are missing, and starts the clock.
 * @throws StoreUnavailableError if too few nodes are reachable. A retry may succeed
 * @throws StoreOutdatedError if the tables are missing, and `migrate` is false
 * @throws StoreDamagedError if the keyspace has another format
 * @throws QueueError `invalid-input` if the address or a setting is wrong, or Cassandra is too old
 */
export async function openKeyspace(options: CassandraOptions): Promise<Keyspace> {
  const { log = silentLog } = options;
  const address = parseCassandraAddress(options.address);
  const cluster = await Cluster.connect(address, readAccess(options), log);
  try {
    await checkVersions(cluster);
    const isMissing = !(await isComplete(cluster));
    if (isMissing) {
      if (options.migrate === false) {
        throw new StoreOutdatedError(`${cluster.name} has no tables yet, and migrations are off`);
      }
      await createKeyspace(cluster, address, log);
      for (const table of CQL_TABLES) {
        // Other servers use the keyspace as soon as its last table exists.
        if (table === CQL_TABLES.at(-1)) await initialise(cluster, address, SHARDS);
        await cluster.define(createTable(`IF NOT EXISTS ${cluster.keyspace}.${table.name}`, table));
      }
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
    const migration = { schema: SCHEMA, created: isMissing };
    const activeLogs = new ActiveLogs(cluster, shards);
    const writer = new TableWriter(cluster, activeLogs, () => clock.now());
    return { cluster, clock, reader: new TableReader(cluster), writer, activeLogs, log, shards, migration, close };
  } catch (error) {
    await cluster.close();
    throw error;
  }
}

/**
 * Whether the keyspace has all tables. Further tables and columns do no harm: a later version may have added them.
 * @throws StoreDamagedError if the keyspace has another format
 */
async function isComplete(cluster: Cluster): Promise<boolean> {
  const query = 'SELECT table_name, column_name, type FROM system_schema.columns WHERE keyspace_name = ?';
  const rows = await cluster.rows(query, [cluster.keyspace]);
  const tables = new Set(rows.map((row) => row.table_name));
  const found = new Set(rows.map((row) => `${row.table_name}.${row.column_name} ${row.type}`));
  const hasLastTable = tables.has(CQL_TABLES.at(-1)!.name);
  for (const { name, columns } of CQL_TABLES) {
    // Another server may be creating the tables, or may have died while it did.
    if (!tables.has(name) && !hasLastTable) continue;
    const missing = columns.find(([column, type]) => !found.has(`${name}.${column} ${type}`));
    if (missing === undefined) continue;
    throw new StoreDamagedError(
      `${cluster.name} has a format that this version cannot read: it lacks ${name}.${missing[0]} of type ${missing[1]}. ` +
        'The keyspace was not changed. Choose another keyspace',
    );
  }
  return hasLastTable;
}
