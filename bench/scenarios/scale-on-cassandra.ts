/** The scenario `scale` on Cassandra. With very many topics, it measures idle writes, a failover and a crawl. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { CqlClient } from '../../src/storage/cassandra/cql/client.ts';
import type { ServerProcess } from '../../test/support/server-process.ts';
import type { BenchOptions } from '../options.ts';
import type { CassandraStores } from '../support/cassandra.ts';
import { type RoundTimes, runCrawl } from '../support/crawl-load.ts';
import { atMost, type Row, ratioAtMost, ratioRow, valueRow } from '../support/report.ts';
import { fill, killFirst, replace, withThreeServers } from '../support/three-servers.ts';

const FEW_TOPICS = 1_000;
/**
 * The wait between `fill` and the count of idle writes. In this time, the servers write all pending rows to their
 * tables, including the rows of the table `history`.
 */
const SETTLE_S = 70;
const IDLE_S = 60;
const WARM_UP_ROUNDS = 30;
/** The tables that an idle server may write: `journal` for heartbeats, and `scanner` for the scanner's position. */
const IDLE_TABLES = ['journal', 'scanner'];

export async function scaleOnCassandra(stores: CassandraStores, options: BenchOptions): Promise<readonly Row[]> {
  const { quick, progress } = options;
  const topics = options.topics ?? 2_000_000;
  const few = await withThreeServers(stores.fresh(), async (servers) => {
    await fill(servers, FEW_TOPICS, progress);
    return killFirst(servers, FEW_TOPICS);
  });
  const store = stores.fresh();
  const client = await stores.connect(store);
  const measure = async (servers: ServerProcess[]): Promise<readonly Row[]> => {
    await fill(servers, topics, progress);
    progress('idle');
    const idle = await idleRow(client, quick);
    progress('kill -9');
    const [killed, many] = [servers[0]!, await killFirst(servers, topics)];
    await replace(servers, 0, store);
    const control = () => client.rows(`SELECT * FROM ${client.keyspace}.meta WHERE name = ?`, ['schema']);
    const queues = servers.map(({ queue }) => queue);
    const crawl = { queues, topics, control, progress };
    const rounds = await runCrawl({
      ...crawl,
      seconds: options.soak.seconds,
      warmUpRounds: quick ? 1 : WARM_UP_ROUNDS,
    });
    const warnings = [killed, ...servers].flatMap(({ out }) => out().match(/Cassandra has sent a warning/g) ?? []);
    return [
      ratioRow(
        'scale',
        `kill -9 until topics are leased, ${topics.toLocaleString('en')} topics`,
        { unit: 's', values: [many.leased] },
        { name: '1,000 topics', values: [few.leased] },
        atMost(10),
      ),
      valueRow('scale', 'kill -9 until all topics are counted', many.counted, 's', atMost(10)),
      idle,
      valueRow('scale', 'rounds of the crawl', rounds.length, 'rounds'),
      valueRow('scale', 'warnings of Cassandra', warnings.length, 'log lines', atMost(0)),
      ...agingRows(rounds),
    ];
  };
  return withThreeServers(store, measure).finally(() => client.close());
}

/** Counts the writes to one Cassandra node while all servers are idle. It leaves out `IDLE_TABLES`. */
async function idleRow(client: CqlClient, quick: boolean): Promise<Row> {
  const query = `SELECT table_name, count FROM system_views.local_write_latency WHERE keyspace_name = '${client.keyspace}'`;
  const writesAfter = async (seconds: number): Promise<number> => {
    await sleep(quick ? 1_000 : seconds * 1_000);
    const tables = await client.rowsOf(client.hosts[0]!, `${query} ALLOW FILTERING`);
    if (tables.length === 0) throw new Error('the node has no counts of writes');
    return tables.reduce((sum, row) => sum + (IDLE_TABLES.includes(String(row.table_name)) ? 0 : Number(row.count)), 0);
  };
  const before = await writesAfter(SETTLE_S);
  const writes = (await writesAfter(IDLE_S)) - before;
  return valueRow('scale', 'an idle minute, without heartbeats and the scanner', writes, 'writes', atMost(0));
}

/** Shows whether reads slow down: compares their times in the last tenth of the crawl with the first tenth. */
function agingRows(rounds: readonly RoundTimes[]): readonly Row[] {
  const tenth = Math.ceil(rounds.length / 10);
  return Object.keys(rounds[0]!).map((read) =>
    ratioRow(
      'scale',
      `end of the crawl: ${read}`,
      { unit: 'ms', values: rounds.slice(-tenth).map((times) => times[read]!) },
      { name: 'start', values: rounds.slice(0, tenth).map((times) => times[read]!) },
      read === 'control' ? null : ratioAtMost(1.2),
    ),
  );
}
