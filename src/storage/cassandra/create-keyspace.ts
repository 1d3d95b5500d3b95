import { invalid } from '../../core/errors.ts';
import type { CassandraAddress } from './address.ts';
import type { Cluster } from './client.ts';
import { replicationOf, type StoreLog } from './node-checks.ts';

/** The default number of replicas. */
const REPLICAS = 3;

/** Creates the keyspace if it does not exist. */
export async function createKeyspace(cluster: Cluster, address: CassandraAddress, log: StoreLog): Promise<void> {
  if ((await replicationOf(cluster)) !== null) return;
  const copies = copiesFor(cluster, address);
  const options = Object.entries(copies).map(([dc, count]) => `, '${dc}': ${count}`);
  log.info({ keyspace: cluster.keyspace, replication: copies }, 'creating the keyspace');
  if (address.replication === null && Object.values(copies).some((count) => count < REPLICAS)) {
    log.warn(
      { keyspace: cluster.keyspace, replication: copies },
      'using fewer than three replicas of each task, because there are fewer than three nodes. Set the number (replication=3), or change it later (ALTER KEYSPACE, then nodetool repair --full)',
    );
  }
  await cluster.define(
    `CREATE KEYSPACE IF NOT EXISTS ${cluster.keyspace} WITH replication = {'class': 'NetworkTopologyStrategy'${options.join('')}}`,
  );
}

/** The number of replicas in each datacenter. With more replicas than nodes, no write would ever reach a quorum. */
function copiesFor(cluster: Cluster, { replication }: CassandraAddress): Readonly<Record<string, number>> {
  const nodes = (dc: string): number => cluster.hosts.filter((host) => host.datacenter === dc).length;
  if (replication === null) return { [cluster.dc]: Math.min(REPLICAS, nodes(cluster.dc)) };
  const copies = typeof replication === 'number' ? { [cluster.dc]: replication } : replication;
  for (const [dc, count] of Object.entries(copies)) {
    const most = nodes(dc);
    // With local consistency, the driver may not see the nodes of other datacenters.
    if (dc === cluster.dc && count > most) {
      throw invalid('replication', count, `at most the number of nodes in ${dc} that are up`, `replication=${most}`);
    }
  }
  return copies;
}
