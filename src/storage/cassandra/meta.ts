/** The table `meta` holds the values that all servers of a keyspace must agree on. No server changes them. */
import { KEYSPACE_SHARDS } from '../../core/bounds.ts';
import { invalid, refused } from '../../core/errors.ts';
import { StoreDamagedError } from '../store.ts';
import { writeIf } from './conditional.ts';
import type { Connection } from './wide-column.ts';
import { META, SHARD } from './wide-tables.ts';

/** The schema version. It rises only if older servers must not use the keyspace. */
export const SCHEMA = 1;

export interface Format {
  /** The number of shards. Null: the keyspace's own number, or the default for a new keyspace. */
  readonly shards: number | null;
  /** `global`, or `local` and the name of a datacenter. */
  readonly consistency: string;
}

/**
 * Checks that `format` matches the keyspace's stored format. A new keyspace has none, so the first server stores its
 * own.
 * @returns the number of shards
 * @throws StoreDamagedError if the schema is too new, or the number of shards is missing or contradicts stored rows
 * @throws QueueError `invalid-input` if the keyspace has another consistency, or another number of shards
 */
export async function agreeOnFormat(connection: Connection, format: Format): Promise<number> {
  const { name } = connection.database;
  const newShards = String(format.shards ?? KEYSPACE_SHARDS.default);
  const own = { consistency: format.consistency, schema: String(SCHEMA), shards: newShards };
  const stored = await readOrCreate(connection, own);
  if (Number(stored.schema) > SCHEMA) {
    const versions = `schema ${stored.schema}; this version knows up to ${SCHEMA}`;
    throw new StoreDamagedError(`${name} was written by a newer Ebbmark (${versions})`);
  }
  if (stored.consistency !== undefined && stored.consistency !== own.consistency) {
    const options = stored.consistency.startsWith('local ')
      ? `dc=${stored.consistency.slice(6)}&consistency=local`
      : 'consistency=global';
    throw refused('consistency', `${name} uses ${options}. Write that in its address, after a "?"`);
  }
  const shards = Number(stored.shards);
  if (!Number.isSafeInteger(shards) || shards < 1)
    throw new StoreDamagedError(`${name} is damaged: meta has no shards`);
  await checkOneCount(connection, shards);
  if (format.shards !== null && format.shards !== shards) {
    const rule = 'the number of shards that this keyspace was created with; it cannot change';
    throw invalid('shards', format.shards, rule, `shards=${shards}`);
  }
  return shards;
}

/**
 * Refuses a keyspace that was restored from a snapshot with a different number of shards, because servers would not
 * find most of its topics.
 *
 * Each keyspace stores its shard count as the key of a row in the table `shard`. Restoring a snapshot with 16 shards
 * into a keyspace with 32 leaves two such rows.
 */
async function checkOneCount(connection: Connection, shards: number): Promise<void> {
  const { database } = connection;
  const rows = await database.read({ table: SHARD, key: { part: 'count' } });
  const other = rows.find(({ shard }) => shard !== shards);
  if (other !== undefined) {
    throw new StoreDamagedError(
      `${database.name} has ${shards} shards, but also rows of a keyspace with ${other.shard}, probably from a snapshot. Drop it, create it with the snapshot's number, such as shards=${other.shard} in the address, and load the snapshot again`,
    );
  }
  if (rows.length > 0) return;
  const cells = { part: 'count', shard: shards, since: 0 };
  await writeIf(connection, [{ kind: 'put', table: SHARD, cells, expect: { since: null } }]);
}

type Values = Readonly<Record<string, string | undefined>>;

async function readOrCreate(connection: Connection, own: Readonly<Record<string, string>>): Promise<Values> {
  const { database } = connection;
  const read = async (): Promise<Values> => {
    const rows = await database.read({ table: META, key: { name: Object.keys(own) } });
    return Object.fromEntries(rows.map(({ name, value }) => [name, value]));
  };
  const stored = await read();
  if (stored.shards !== undefined) return stored;
  // Stores the format only in an unused keyspace, whose table `shard` is empty. A used keyspace may have another number
  // of shards than `own.shards`. With the wrong number, servers would not find its tasks.
  const isUsed = (await database.scan({ table: SHARD, after: null, limit: 1 })).length > 0;
  for (const [name, value] of isUsed ? [] : Object.entries(own)) {
    await writeIf(connection, [{ kind: 'put', table: META, cells: { name, value }, expect: { value: null } }]);
  }
  return read();
}
