/** Checks the version, settings and clocks of a Cassandra cluster, and warns the operator about problems. */
import type { Host } from 'cassandra-driver';
import { invalid } from '../../../core/errors.ts';
import type { ClockReading, StoreLog } from '../wide-column.ts';
import type { CqlClient, Row } from './client.ts';

/** The oldest major version of Cassandra on which the tests run. */
const OLDEST_MAJOR = 5;
/** One measurement reads the clocks of at most this many nodes. */
const CLOCK_NODES = 9;
/** How long a clock measurement waits for slow nodes. Kept short, because commits may depend on the measurement. */
const CLOCK_STRAGGLER_MS = 200;

/** The advice that goes with each warning about too few copies. `replication.ts` gives the reason. */
export const MORE_COPIES =
  'To add copies, stop all servers first, or tasks are lost. Then use ALTER KEYSPACE, and let nodetool repair --full finish on each node';

interface NodeAnswer extends Omit<ClockReading, 'theirs'> {
  readonly host: Host;
  readonly rows: readonly Row[];
}

/**
 * Queries each node separately. It skips nodes that fail, so one dead node cannot block the start of a server.
 * @param stragglerMs once half of the nodes have answered, how long to wait for the others. Default: until they time
 *   out
 * @throws the first error if all nodes fail
 */
export async function queryEach(
  client: Pick<CqlClient, 'rowsOf'>,
  hosts: readonly Host[],
  query: string,
  stragglerMs?: number,
): Promise<readonly NodeAnswer[]> {
  const [answers, errors]: [(NodeAnswer | undefined)[], unknown[]] = [[], []];
  const answered = () => answers.filter((answer) => answer !== undefined);
  let timer: NodeJS.Timeout | undefined;
  await new Promise((resolve) => {
    const ask = async (host: Host, index: number): Promise<void> => {
      const sentAt = performance.now();
      const rows = await client.rowsOf(host, query);
      answers[index] = { host, rows, sentAt, answeredAt: performance.now() };
      if (stragglerMs !== undefined && 2 * answered().length >= hosts.length)
        timer ??= setTimeout(resolve, stragglerMs);
    };
    void Promise.all(hosts.map((host, index) => ask(host, index).catch((error) => errors.push(error)))).then(resolve);
  });
  clearTimeout(timer);
  if (answered().length === 0 && errors.length > 0) throw errors[0];
  return answered();
}

/** Checks the Cassandra version of each node. @throws QueueError `invalid-input` if a node is too old */
export async function checkVersions(client: CqlClient): Promise<void> {
  for (const { host, rows } of await queryEach(client, client.hosts, 'SELECT release_version FROM system.local')) {
    const version = String(rows[0]?.release_version ?? '');
    if (Number.parseInt(version, 10) >= OLDEST_MAJOR) continue;
    throw invalid('store', `Cassandra ${version} (${host.address})`, 'Cassandra 5.0 or newer', 'Cassandra 5.0.4');
  }
}

/** Warns about settings that cost speed, or could lose tasks. @param copies the number of copies in this datacenter */
export async function checkSettings(client: CqlClient, copies: number, log: StoreLog): Promise<void> {
  for (const { host, rows } of await settingsOf(client, log)) {
    const settings = new Map(rows.map((row) => [String(row.name), String(row.value)]));
    const node = host.address;
    const paxos = settings.get('paxos_variant');
    if (paxos !== undefined && !paxos.startsWith('v2')) {
      log.warn(
        { node, paxos_variant: paxos },
        'found Paxos v2 switched off: each conditional write takes four round trips instead of two. Set paxos_variant: v2 in cassandra.yaml',
      );
    }
    if (copies === 1 && settings.get('commitlog_sync') === 'periodic') {
      log.warn(
        { node, keyspace: client.keyspace },
        `found ONE copy of each task and a commit log that is synced periodically. If this node crashes, tasks acknowledged in the last seconds are lost. Set commitlog_sync: group, or add copies. ${MORE_COPIES}`,
      );
    }
  }
}

async function settingsOf(client: CqlClient, log: StoreLog): Promise<readonly NodeAnswer[]> {
  const query = "SELECT name, value FROM system_views.settings WHERE name IN ('paxos_variant', 'commitlog_sync')";
  try {
    return await queryEach(client, client.hosts, query);
  } catch (error) {
    log.warn({ err: error }, 'failed to read system_views.settings, so the settings of the nodes were not checked');
    return [];
  }
}

/** Reads the clocks of up to `CLOCK_NODES` nodes. @throws the first error if all nodes fail */
export async function readClocks(client: CqlClient): Promise<readonly ClockReading[]> {
  // Uses `currentTimestamp()`, because CQL's `now()` never goes back. If a node's clock is set back by a minute,
  // `now()` stands still for that minute.
  const query = 'SELECT toUnixTimestamp(currentTimestamp()) AS now FROM system.local';
  const answered = await queryEach(client, client.hosts.slice(0, CLOCK_NODES), query, CLOCK_STRAGGLER_MS);
  return answered.map(({ rows, sentAt, answeredAt }) => ({ theirs: Number(String(rows[0]?.now)), sentAt, answeredAt }));
}
