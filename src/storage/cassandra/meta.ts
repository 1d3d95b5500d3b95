/** Values that are fixed when a keyspace is created. The table `meta` has them. */
import { invalid } from '../../core/errors.ts';
import { StoreDamagedError } from '../store.ts';
import type { CassandraAddress } from './address.ts';
import type { Cluster } from './client.ts';
import { definite } from './conditional.ts';

/** New tables and columns leave this version as it is. It rises only if older servers must not use the keyspace. */
export const SCHEMA = 1;

const VERSION = 'schema';
const SHARDS = 'shards';
/** All servers must use the same consistency. */
const CONSISTENCY = 'consistency';

/** Writes the values that are missing. */
export async function initialise(cluster: Cluster, address: CassandraAddress, shards: number): Promise<void> {
  const query = `INSERT INTO ${cluster.keyspace}.meta (name, value) VALUES (?, ?) IF NOT EXISTS`;
  for (const params of [
    [CONSISTENCY, consistencyOf(cluster, address)],
    [VERSION, String(SCHEMA)],
    [SHARDS, String(shards)],
  ]) {
    await definite(cluster, [{ query, params }]);
  }
}

/**
 * With local quorums, the datacenter is part of the value. Servers in two datacenters would not see each other's writes
 * in time.
 */
const consistencyOf = (cluster: Cluster, { consistency }: CassandraAddress): string =>
  consistency === 'local' ? `local ${cluster.dc}` : 'global';

/**
 * @returns the number of shards
 * @throws StoreDamagedError if a value is missing, or the schema is too new
 * @throws QueueError `invalid-input` if the address has another consistency
 */
export async function readShardCount(cluster: Cluster, address: CassandraAddress): Promise<number> {
  const rows = await cluster.rows(`SELECT name, value FROM ${cluster.keyspace}.meta`, []);
  const found = new Map(rows.map((row) => [row.name as string, row.value as string]));
  if (Number(found.get(VERSION)) > SCHEMA) {
    const versions = `schema ${found.get(VERSION)}; this version knows up to ${SCHEMA}`;
    throw new StoreDamagedError(`${cluster.name} was written by a newer Ebbmark (${versions})`);
  }
  const [asked, agreed] = [consistencyOf(cluster, address), found.get(CONSISTENCY)];
  if (agreed !== undefined && agreed !== asked) {
    const how = 'the consistency and datacenter that this keyspace was created with; all servers must use the same';
    const example = agreed.startsWith('local ') ? `dc=${agreed.slice(6)}` : 'consistency=global';
    throw invalid('consistency', asked, how, example);
  }
  const shards = Number(found.get(SHARDS));
  if (!Number.isSafeInteger(shards) || shards < 1) {
    throw new StoreDamagedError(`${cluster.name} is damaged: meta has no ${SHARDS}`);
  }
  return shards;
}
