/** The table `meta` holds the values that all servers of a keyspace must agree on. They never change. */
import { invalid } from '../../core/errors.ts';
import { StoreDamagedError } from '../store.ts';
import type { CassandraAddress } from './address.ts';
import type { Cluster } from './client.ts';
import { writeIf } from './conditional.ts';

/** The schema version. It rises only if older servers must not use the keyspace. */
export const SCHEMA = 1;

const VERSION = 'schema';
const SHARDS = 'shards';
const CONSISTENCY = 'consistency';

/** Writes each value, unless another server has written it first. */
export async function initialise(cluster: Cluster, address: CassandraAddress, shards: number): Promise<void> {
  const query = `INSERT INTO ${cluster.keyspace}.meta (name, value) VALUES (?, ?) IF NOT EXISTS`;
  for (const params of [
    [CONSISTENCY, consistencyOf(cluster, address)],
    [VERSION, String(SCHEMA)],
    [SHARDS, String(shards)],
  ]) {
    await writeIf(cluster, [{ query, params }]);
  }
}

/**
 * The consistency as `meta` stores it. `local` includes the datacenter, because servers elsewhere could miss the latest writes.
 */
const consistencyOf = (cluster: Cluster, { consistency }: CassandraAddress): string =>
  consistency === 'local' ? `local ${cluster.dc}` : 'global';

/**
 * Checks the table `meta` against this server's version and address, and returns the number of shards.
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
