/** Creates a missing keyspace, with the replication that the address asks for. */
import { invalid } from '../../core/errors.ts';
import type { CassandraAddress } from './address.ts';
import type { Cluster } from './client.ts';
import { replicationOf, type StoreLog } from './node-checks.ts';

/** The default replication factor. */
const REPLICAS = 3;

export async function createKeyspace(cluster: Cluster, address: CassandraAddress, log: StoreLog): Promise<void> {
  if ((await replicationOf(cluster)) !== null) return;
  const factors = factorsFor(cluster, address);
  const options = Object.entries(factors).map(([dc, count]) => `, '${dc}': ${count}`);
  log.info({ keyspace: cluster.keyspace, replication: factors }, 'creating the keyspace');
  if (address.replication === null && Object.values(factors).some((count) => count < REPLICAS)) {
    log.warn(
      { keyspace: cluster.keyspace, replication: factors },
      'using fewer than three replicas of each task, because there are fewer than three nodes. Set the number (replication=3), or change it later (ALTER KEYSPACE, then nodetool repair --full)',
    );
  }
  await cluster.define(
    `CREATE KEYSPACE IF NOT EXISTS ${cluster.keyspace} WITH replication = {'class': 'NetworkTopologyStrategy'${options.join('')}}`,
  );
}

/** The replication factor of each datacenter. @throws QueueError if it exceeds the number of local nodes */
function factorsFor(cluster: Cluster, { replication }: CassandraAddress): Readonly<Record<string, number>> {
  const nodes = (dc: string): number => cluster.hosts.filter((host) => host.datacenter === dc).length;
  if (replication === null) return { [cluster.dc]: Math.min(REPLICAS, nodes(cluster.dc)) };
  const factors = typeof replication === 'number' ? { [cluster.dc]: replication } : replication;
  for (const [dc, count] of Object.entries(factors)) {
    const available = nodes(dc);
    // With local consistency, the driver may not see the nodes of other datacenters.
    if (dc === cluster.dc && count > available) {
      throw invalid(
        'replication',
        count,
        `at most the number of nodes in ${dc} that are up`,
        `replication=${available}`,
      );
    }
  }
  return factors;
}
