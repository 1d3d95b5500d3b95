/** `npm run bench`: runs the scenarios that options.ts lists, and prints their results. */
import { cpus, loadavg, totalmem } from 'node:os';
import { type BenchOptions, readOptions, type ScenarioOn } from './options.ts';
import { cpu } from './scenarios/cpu.ts';
import { dashboard } from './scenarios/dashboard.ts';
import { failover } from './scenarios/failover.ts';
import { fanOut } from './scenarios/fan-out.ts';
import { handOver } from './scenarios/hand-over.ts';
import { eachAttack, hostile } from './scenarios/hostile.ts';
import { http } from './scenarios/http.ts';
import { largePayloads } from './scenarios/large-payloads.ts';
import { manyTopics } from './scenarios/many-topics.ts';
import { scaleOnCassandra } from './scenarios/scale-on-cassandra.ts';
import { scaleOnSqlite } from './scenarios/scale-on-sqlite.ts';
import { scanner } from './scenarios/scanner.ts';
import { soak } from './scenarios/soak.ts';
import { stalls } from './scenarios/stalls.ts';
import { type CassandraStores, cassandraStores } from './support/cassandra.ts';
import { asTable, type Row } from './support/report.ts';
import { type Stores, sqliteStores } from './support/stores.ts';

type Scenario<S extends Stores> = (stores: S, options: BenchOptions) => Promise<readonly Row[]>;

const ON_SQLITE: Record<ScenarioOn<'sqlite'>, Scenario<Stores>> = {
  cpu,
  http,
  'large-payloads': largePayloads,
  scale: scaleOnSqlite,
  scanner,
  dashboard,
  hostile,
  'each-attack': eachAttack,
  soak,
  stalls,
};
const ON_CASSANDRA: Record<ScenarioOn<'cassandra'>, Scenario<CassandraStores>> = {
  http,
  'large-payloads': largePayloads,
  'many-topics': manyTopics,
  'hand-over': handOver,
  'fan-out': fanOut,
  failover,
  scale: scaleOnCassandra,
  scanner,
  hostile,
  'each-attack': eachAttack,
};

async function measure<S extends Stores>(
  stores: S,
  scenarios: Readonly<Record<string, Scenario<S>>>,
  options: BenchOptions,
): Promise<readonly Row[]> {
  // Remove the temporary stores after Ctrl-C, too.
  for (const signal of ['SIGINT', 'SIGTERM'] as const) {
    process.once(signal, () => void stores.clear().finally(() => process.exit(1)));
  }
  const rows: Row[] = [];
  try {
    for (const name of options.scenarios) rows.push(...(await scenarios[name]!(stores, options)));
  } finally {
    await stores.clear();
  }
  return rows;
}

const load = (): string => loadavg()[0]!.toFixed(1);

async function main(): Promise<void> {
  const options = readOptions(process.argv.slice(2));
  if (options === null) return;
  const loadBefore = load();
  const rows =
    options.kind === 'sqlite'
      ? await measure(sqliteStores(), ON_SQLITE, options)
      : await measure(await cassandraStores(options.store, options.progress), ON_CASSANDRA, options);
  const about = {
    node: process.version,
    cpus: cpus().length,
    cpu: cpus()[0]?.model ?? 'unknown',
    memoryMb: Math.round(totalmem() / 1024 / 1024),
    load: `${loadBefore} to ${load()}`,
    store: options.kind,
    rounds: options.rounds,
    quick: options.quick,
  };
  options.progress('');
  if (options.output === 'json') console.log(JSON.stringify({ ...about, rows }, null, 2));
  if (options.output === 'table') {
    const machine = `Node ${about.node}, ${about.cpus} × ${about.cpu}, load ${about.load}`;
    console.log(`${asTable(rows)}\n\n${machine}, ${about.rounds} rounds`);
  }
  if (!options.quick && rows.some((row) => row.reached === false)) process.exitCode = 1;
}

main().catch((error: unknown) => {
  process.stderr.write(`${error instanceof Error ? error.message : String(error)}\n`);
  process.exitCode = 1;
});
