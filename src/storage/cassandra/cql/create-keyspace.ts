/** Creates a missing keyspace, with the replication that the address asks for. */
import { invalid, refused } from '../../../core/errors.ts';
import type { StoreLog } from '../wide-column.ts';
import type { CassandraAddress } from './address.ts';
import type { CqlClient } from './client.ts';
import { MORE_COPIES } from './node-checks.ts';
import { hasKeyspace } from './replication.ts';

/** The default replication factor. */
const COPIES = 3;

export async function createKeyspace(client: CqlClient, address: CassandraAddress, log: StoreLog): Promise<void> {
  if (await hasKeyspace(client)) return;
  const factors = factorsFor(client, address);
  const options = Object.entries(factors).map(([dc, count]) => `, '${dc}': ${count}`);
  log.info({ keyspace: client.keyspace, replication: factors }, 'creating the keyspace');
  if (address.replication === null && Object.values(factors).some((count) => count < COPIES)) {
    log.warn(
      { keyspace: client.keyspace, replication: factors },
      `using fewer than three copies of each task, because there are fewer than three nodes. ${MORE_COPIES}`,
    );
  }
  await client.define(
    `CREATE KEYSPACE IF NOT EXISTS ${client.keyspace} WITH replication = {'class': 'NetworkTopologyStrategy'${options.join('')}}`,
  );
}

/** The replication factor of each datacenter. @throws QueueError if a datacenter is unknown, or has too few nodes */
function factorsFor(client: CqlClient, { replication }: CassandraAddress): Readonly<Record<string, number>> {
  if (replication === null) return { [client.dc]: Math.min(COPIES, client.nodesIn(client.dc)) };
  const factors = typeof replication === 'number' ? { [client.dc]: replication } : replication;
  for (const [dc, count] of Object.entries(factors)) {
    if (!client.datacenters.includes(dc)) {
      throw invalid('replication', dc, 'one of the datacenters that are there', client.datacenters.join(' or '));
    }
    const available = client.nodesIn(dc);
    if (count > available) {
      const message = `${count} copies need ${count} nodes, but ${dc} has only ${available}. Add nodes, or write replication=${available}`;
      throw refused('replication', message);
    }
  }
  return factors;
}
