/**
 * A keyspace's replication is its number of copies in each datacenter. It must not change while a server runs.
 *
 * When `ALTER KEYSPACE` adds copies, the new copies lack rows until a repair has ended. A read whose quorum consists of
 * new copies can miss a checkpoint. The server would then give new tasks the ids of existing ones. No query tells
 * whether the repair has ended. So a server halts when the replication changes. After the repair, the operator writes
 * the new number of copies into the store's address, and starts the servers again.
 */
import type { Host } from 'cassandra-driver';
import { refused } from '../../../core/errors.ts';
import { StoreUnavailableError } from '../../store.ts';
import type { StoreLog } from '../wide-column.ts';
import type { CassandraAddress } from './address.ts';
import type { CqlClient, Row } from './client.ts';
import { MORE_COPIES, queryEach } from './node-checks.ts';

/** How often to poll the replication, in case the driver has missed an `ALTER KEYSPACE` event. */
const CHECK_MS = 1_000;

/** The number of copies in each datacenter, sorted by its name. */
type Replication = ReadonlyMap<string, number>;

const queryOf = ({ keyspace }: CqlClient): string =>
  `SELECT replication FROM system_schema.keyspaces WHERE keyspace_name = '${keyspace}'`;

export const hasKeyspace = async (client: CqlClient): Promise<boolean> =>
  (await client.rows(queryOf(client), [])).length > 0;

/**
 * Parses the number of copies in each datacenter. With `local` consistency it omits other datacenters, because this
 * server's quorums do not use them.
 */
function replicationIn(row: Row, client: CqlClient, { consistency }: CassandraAddress): Replication {
  const { class: _, ...factors } = row.replication as Readonly<Record<string, string>>;
  const copies = Object.entries(factors)
    // SimpleStrategy has one number for all datacenters.
    .map(([dc, count]) => [dc === 'replication_factor' ? client.dc : dc, Number.parseInt(count, 10)] as const)
    .filter(([dc, count]) => count > 0 && (consistency === 'global' || dc === client.dc));
  return new Map(copies.sort(([a], [b]) => (a < b ? -1 : 1)));
}

const textOf = (replication: Replication): string =>
  [...replication].map(([dc, count]) => `${dc}:${count}`).join(',') || 'no copies';

/**
 * Checks the keyspace's replication against the `replication` option in the store's address. Then keeps watching the
 * keyspace, and halts the client if its replication changes.
 * @returns the number of copies in this server's datacenter
 * @throws QueueError `invalid-input` if the keyspace has more copies than the address says
 */
export async function guardReplication(client: CqlClient, address: CassandraAddress, log: StoreLog): Promise<number> {
  const [row] = await client.rows(queryOf(client), []);
  if (row === undefined) throw new StoreUnavailableError(`${client.name}: a node does not know the keyspace yet`);
  const atStart = replicationIn(row, client, address);
  checkAddress(client, address.replication, atStart, log);
  const check = async (hosts: readonly Host[]): Promise<void> => {
    // If no node answers, the next periodic check tries again.
    const answers = await queryEach(client, hosts, queryOf(client)).catch(() => []);
    const found = answers.flatMap(({ rows }) => rows.map((one) => textOf(replicationIn(one, client, address))));
    const changed = found.find((text) => text !== textOf(atStart));
    if (changed === undefined) return;
    client.halt(
      `stopped using the keyspace, because its replication changed from ${textOf(atStart)} to ${changed}. Stop all servers, and let nodetool repair --full finish on each node. Then run ebbmark audit, and start the servers, both with the new replication in the address`,
    );
  };
  // Asks all nodes after an `ALTER KEYSPACE`, because the change may have reached only one node so far.
  client.onAltered(() => check(client.hosts));
  const checkLater = (): void => {
    if (client.isClosed) return;
    setTimeout(() => void check(client.hosts.slice(0, 1)).then(checkLater), CHECK_MS).unref();
  };
  checkLater();
  return atStart.get(client.dc) ?? 0;
}

/**
 * Throws if the keyspace has more replicas than the store's address specifies. The extra replicas may be new, and lack
 * data until `nodetool repair` has run.
 */
function checkAddress(client: CqlClient, asked: CassandraAddress['replication'], found: Replication, log: StoreLog) {
  if (asked === null) return;
  const wanted = typeof asked === 'number' ? { ...Object.fromEntries(found), [client.dc]: asked } : asked;
  if ([...found].some(([dc, count]) => count > (wanted[dc] ?? 0))) {
    throw refused(
      'replication',
      `${client.name} has more copies than its address says. If they are new, let nodetool repair --full finish on each node first, or tasks are lost. Then write replication=${textOf(found)}`,
    );
  }
  const copies = found.get(client.dc) ?? 0;
  if (copies < (wanted[client.dc] ?? 0)) {
    log.warn(
      { keyspace: client.keyspace, copies, asked: wanted[client.dc] },
      `found fewer copies than the address of the store says. ${MORE_COPIES}`,
    );
  }
}
