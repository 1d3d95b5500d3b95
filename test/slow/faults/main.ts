/**
 * `npm run faults`: injects faults into real processes under load, and checks the history of the clients. It prints a
 * table, and exits with 1 if a promise was broken.
 */
import { cpus } from 'node:os';
import { parseArgs } from 'node:util';
import { jarsFault } from '../../support/cassandra/jars.ts';
import { CASSANDRA_SCENARIOS } from './support/cassandra-scenarios.ts';
import { asTable, faultsIn } from './support/report.ts';
import { type CassandraScenario, Rig, setupOf } from './support/rig.ts';
import type { Measure, Result, Scenario } from './support/scenario.ts';
import { SQLITE_SCENARIOS } from './support/sqlite-scenarios.ts';

const SHORT: Measure = { tasksPerSecond: 60, tasksPerPhase: 200, pauseMs: 20_000, kills: 3 };
const LONG: Measure = { tasksPerSecond: 60, tasksPerPhase: 600, pauseMs: 40_000, kills: 20 };
const LIMIT_S = { short: 1_800, long: 7_200 } as const;

const listOf = (scenarios: readonly Scenario[]): string =>
  scenarios.map(({ name, about }) => `  ${name.padEnd(24)} ${about}`).join('\n');

const HELP = `Usage: npm run faults -- [options]

Runs servers, workers and the database as processes, and injects faults under load. Clients record their calls. The check
fails for a lost task, a phantom task, a task that was settled twice, or an error that is not retryable.

  --short, --long    a round of minutes (the default), or of one to two hours: 20 kills, pauses of 40 s
  --store NAME       sqlite or cassandra; default: both
  --only NAME        one of the names below; several with commas
  --rate N           tasks to enqueue each second
  --phase N          tasks acknowledged before, during and after each fault
  --pause S          how long a node or a server is paused, in seconds
  --kills N          how often a server or a worker is killed
  --topics N         the number of topics in many-topics (20000)
  --minutes N        how long random-faults goes on (30)
  --limit S          start no scenario after S seconds (${LIMIT_S.short}, or ${LIMIT_S.long} with --long)
  --json             print JSON instead of a table

On SQLite:
${listOf(SQLITE_SCENARIOS)}

On Cassandra (Java 17 and Maven; up to three nodes of 512 MB):
${listOf(CASSANDRA_SCENARIOS)}
`;

const { values } = parseArgs({
  options: {
    short: { type: 'boolean', default: false },
    long: { type: 'boolean', default: false },
    store: { type: 'string' },
    only: { type: 'string' },
    rate: { type: 'string' },
    phase: { type: 'string' },
    pause: { type: 'string' },
    kills: { type: 'string' },
    topics: { type: 'string' },
    minutes: { type: 'string' },
    limit: { type: 'string' },
    json: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
});

function refuse(text: string): never {
  console.error(text);
  process.exit(2);
}

function positive(
  name: 'rate' | 'phase' | 'pause' | 'kills' | 'topics' | 'minutes' | 'limit',
  fallback: number,
): number {
  if (values[name] === undefined) return fallback;
  const value = Number(values[name]);
  if (Number.isFinite(value) && value > 0) return value;
  return refuse(`--${name}: ${JSON.stringify(values[name])} is not a positive number; for example: 60`);
}

function measureOf(): Measure {
  const base = values.long ? LONG : SHORT;
  return {
    tasksPerSecond: positive('rate', base.tasksPerSecond),
    tasksPerPhase: positive('phase', base.tasksPerPhase),
    pauseMs: positive('pause', base.pauseMs / 1_000) * 1_000,
    kills: positive('kills', base.kills),
    topics: positive('topics', 20_000),
    minutes: positive('minutes', 30),
  };
}

/** Returns a filter for the scenarios that the options select. */
function wanted(store: 'sqlite' | 'cassandra'): (scenario: Scenario) => boolean {
  const { only } = values;
  if (values.store !== undefined && !['sqlite', 'cassandra'].includes(values.store))
    refuse(`--store: ${JSON.stringify(values.store)} is neither sqlite nor cassandra`);
  const names = only?.split(',');
  const known = [...SQLITE_SCENARIOS, ...CASSANDRA_SCENARIOS].map(({ name }) => name);
  const unknown = names?.find((name) => !known.includes(name));
  if (unknown !== undefined) refuse(`--only: ${JSON.stringify(unknown)} is none of ${known.join(', ')}`);
  return ({ name }) => (values.store ?? store) === store && (names?.includes(name) ?? true);
}

interface Outcome {
  readonly results: Result[];
  /** The error of each scenario that did not finish. */
  readonly failures: string[];
}

async function attempt(outcome: Outcome, { about }: Scenario, run: () => Promise<Result>): Promise<void> {
  try {
    const result = await run();
    outcome.results.push(result);
    console.error(JSON.stringify(result));
  } catch (error) {
    const failure = `${about}: ${(error as Error).message}`;
    outcome.failures.push(failure);
    console.error(failure);
  }
}

/** Groups the scenarios by their numbers of nodes and servers, so that each group can share one cluster. */
function bySetup(scenarios: readonly CassandraScenario[]): readonly (readonly CassandraScenario[])[] {
  const groups = new Map<string, CassandraScenario[]>();
  for (const scenario of scenarios) {
    const setup = setupOf(scenario);
    groups.set(setup, [...(groups.get(setup) ?? []), scenario]);
  }
  return [...groups.values()];
}

async function runAll(measure: Measure): Promise<Outcome> {
  const outcome: Outcome = { results: [], failures: [] };
  const deadline = performance.now() + positive('limit', values.long ? LIMIT_S.long : LIMIT_S.short) * 1_000;
  const hasTimeLeft = (): boolean => performance.now() < deadline;
  for (const scenario of SQLITE_SCENARIOS.filter(wanted('sqlite'))) {
    if (hasTimeLeft()) await attempt(outcome, scenario, () => scenario.run(measure));
  }
  const onCassandra = CASSANDRA_SCENARIOS.filter(wanted('cassandra'));
  const fault = onCassandra.length === 0 ? null : await jarsFault();
  if (fault !== null) console.error(`skipping Cassandra, which needs Java 17 and Maven: ${fault}`);
  for (const group of fault === null ? bySetup(onCassandra) : []) {
    if (!hasTimeLeft()) break;
    const rig = await Rig.start(group[0]!);
    try {
      for (const scenario of group)
        if (hasTimeLeft()) await attempt(outcome, scenario, () => scenario.run(rig, measure));
    } finally {
      await rig.stop();
    }
  }
  return outcome;
}

if (values.help) {
  console.log(HELP);
} else {
  const { results, failures } = await runAll(measureOf());
  console.log(values.json ? JSON.stringify(results, null, 2) : `${cpus().length} cores\n\n${asTable(results)}`);
  const bad = [...failures, ...faultsIn(results)];
  for (const one of bad) console.error(`FAILED: ${one}`);
  process.exit(bad.length > 0 || results.length === 0 ? 1 : 0);
}
