/** Opens a keyspace on a Cassandra cluster: connects, checks the nodes, and creates missing tables. */
import { createTable } from '../../create-table.ts';
import { StoreMissingError } from '../../store.ts';
import { type Keyspace, startKeyspace } from '../keyspace.ts';
import type { StoreLog } from '../wide-column.ts';
import { type CassandraCredentials, parseCassandraAddress, readAccess } from './address.ts';
import { CqlClient } from './client.ts';
import { createKeyspace } from './create-keyspace.ts';
import { CqlDatabase } from './database.ts';
import { checkSettings, checkVersions } from './node-checks.ts';
import { guardReplication } from './replication.ts';
import { CQL_TABLES, hasAllTables } from './schema.ts';
import { systemRuntime } from './system-runtime.ts';

export interface CassandraOptions extends CassandraCredentials {
  /** `cassandra://host1,host2:9042/keyspace?dc=…&replication=…&consistency=local|global&shards=…` */
  readonly address: string;
  /** `false`: refuse a keyspace without tables. Default: create them. */
  readonly migrate?: boolean;
  readonly log?: StoreLog;
}

/**
 * Opens the keyspace at an address.
 * @throws StoreUnavailableError if too few nodes are reachable. A retry may succeed
 * @throws StoreMissingError if the tables are missing, and `migrate` is false
 * @throws StoreDamagedError if the keyspace has another format
 * @throws QueueError `invalid-input` if the address or a setting is wrong, or Cassandra is too old
 */
export async function openKeyspace(options: CassandraOptions): Promise<Keyspace> {
  const { log = { info() {}, warn() {} } } = options;
  const address = parseCassandraAddress(options.address);
  const client = await CqlClient.connect(address, readAccess(options), log);
  try {
    await checkVersions(client);
    const isNew = !(await hasAllTables(client));
    if (isNew) {
      if (options.migrate === false) {
        throw new StoreMissingError(`${client.name} has no tables yet, and migrations are off`);
      }
      await createKeyspace(client, address, log);
      for (const table of CQL_TABLES) {
        await client.define(createTable(`IF NOT EXISTS ${client.keyspace}.${table.name}`, table));
      }
    }
    await client.learnReplicas();
    await checkSettings(client, await guardReplication(client, address, log), log);
    // For `local` consistency, the stored format includes the datacenter's name, so that the keyspace refuses servers
    // in other datacenters. A local quorum there could miss the latest writes.
    const consistency = address.consistency === 'local' ? `local ${client.dc}` : 'global';
    const database = new CqlDatabase(client);
    const format = { shards: address.shards, consistency, isNew };
    return await startKeyspace({ database, runtime: systemRuntime, log }, format);
  } catch (error) {
    await client.close();
    throw error;
  }
}
