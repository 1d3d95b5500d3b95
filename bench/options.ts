/** The command line of `npm run bench`: the list of scenarios, the help text, and the validation of options. */
import { parseArgs } from 'node:util';
import { LEASE_TASKS } from '../src/core/bounds.ts';
import { oneOf } from '../test/support/arguments.ts';
import { ATTACKS } from './support/attacks.ts';

type StoreKind = 'sqlite' | 'cassandra';

/** The stores and the help text of each scenario. After you add one here, the compiler asks for it in main.ts. */
const SCENARIOS = {
  cpu: { on: ['sqlite'], about: 'processor time of a task from enqueue to ack' },
  http: { on: ['sqlite', 'cassandra'], about: 'throughput and latency, beside a route that only validates' },
  'large-payloads': { on: ['sqlite', 'cassandra'], about: 'how long a large payload delays small enqueues' },
  scale: {
    on: ['sqlite', 'cassandra'],
    about: '30,000,000 topics in 20 GB of disk; on Cassandra, 2,000,000 and a crawl',
  },
  scanner: { on: ['sqlite', 'cassandra'], about: 'processor time of the completion scanner' },
  dashboard: { on: ['sqlite'], about: 'page load and search with 1,000,000 topics; needs Chromium' },
  hostile: { on: ['sqlite', 'cassandra'], about: "a tenant's latency while another API key attacks the server" },
  'each-attack': { on: ['sqlite', 'cassandra'], about: 'the same for each attack alone' },
  stalls: { on: ['sqlite'], about: 'the longest stall and the memory of a small server under five heavy loads' },
  soak: { on: ['sqlite'], about: 'a steady load through the client, for any length of time' },
  'many-topics': { on: ['cassandra'], about: 'throughput of 16 and of 10,000 topics, beside plain INSERTs' },
  'hand-over': { on: ['cassandra'], about: 'latency from enqueue to a waiting worker, beside a conditional write' },
  'fan-out': { on: ['cassandra'], about: 'calls between eight servers for one task' },
  failover: { on: ['cassandra'], about: '100,000 topics through a rolling restart of three servers, and a kill' },
} as const satisfies Record<string, { on: readonly StoreKind[]; about: string }>;
type ScenarioName = keyof typeof SCENARIOS;

/** The names of the scenarios that run on one kind of store. */
export type ScenarioOn<Kind extends StoreKind> = {
  [Name in ScenarioName]: Kind extends (typeof SCENARIOS)[Name]['on'][number] ? Name : never;
}[ScenarioName];

const DEFAULT_SCENARIOS = { sqlite: ['cpu', 'http'], cassandra: ['many-topics', 'hand-over'] } as const;
const DEFAULT_ROUNDS = { sqlite: 7, cassandra: 5 } as const;

/** Options that only some scenarios accept. */
const ONLY_FOR = {
  topics: ['scale', 'scanner', 'dashboard', 'many-topics', 'failover'],
  slower: ['dashboard'],
  seconds: ['scale', 'soak', 'hostile', 'each-attack'],
  attack: ['hostile', 'each-attack'],
  window: ['soak'],
  publishers: ['soak'],
  rate: ['soak'],
  workers: ['soak'],
  disturb: ['soak'],
  csv: ['soak'],
} as const satisfies Record<string, readonly ScenarioName[]>;

interface SoakOptions {
  readonly seconds: number;
  /** The length of a reporting window. `seconds` must be a multiple of it. */
  readonly windowSeconds: number;
  /**
   * Open-loop load: the tasks to publish each second. Null: closed loop, in which each publisher waits for its result.
   */
  readonly rate: number | null;
  readonly publishers: number;
  readonly workers: number;
  /** Kills and restarts the server halfway through. */
  readonly disturb: boolean;
}

export interface BenchOptions {
  /** `sqlite`, `cassandra`, or the address of running Cassandra nodes. */
  readonly store: string;
  readonly kind: StoreKind;
  readonly scenarios: readonly ScenarioName[];
  readonly output: 'table' | 'json' | 'csv';
  readonly quick: boolean;
  /** The number of measured rounds, without the warm-up. */
  readonly rounds: number;
  /** Null: the scenario chooses the number of topics. */
  readonly topics: number | null;
  /** The factor by which `dashboard` throttles the browser. */
  readonly slower: number;
  /** The names of the attacks to run. */
  readonly attacks: readonly string[];
  readonly soak: SoakOptions;
  /** Reports progress on stderr, so that stdout contains only results. */
  readonly progress: (text: string) => void;
}

const HELP = `Usage: npm run bench -- [options]

Builds Ebbmark and measures it, with payloads of 200 bytes. docs/performance.md has results.

Scenarios:
${Object.entries(SCENARIOS)
  .map(([name, { on, about }]) => `  ${name.padEnd(17)}${on.join(', ').padEnd(19)}${about}`)
  .join('\n')}

Options:
  --scenario NAME  may be repeated (default: ${DEFAULT_SCENARIOS.sqlite.join(', ')}; on Cassandra ${DEFAULT_SCENARIOS.cassandra.join(', ')})
  --store STORE    sqlite (default): temporary files in TMPDIR; TMPDIR=/dev/shm leaves out the disk
                   cassandra: starts a temporary node (needs Docker, or Java 17 and Maven)
                   cassandra://HOST[,HOST…][:PORT][?dc=…&replication=…]: a temporary keyspace on running nodes
  --rounds N       measured rounds (default: ${DEFAULT_ROUNDS.sqlite}; on Cassandra ${DEFAULT_ROUNDS.cassandra})
  --quick          a small load that only shows whether a scenario works: 3 rounds, 1,000 topics, 10 seconds
  --topics N       for ${ONLY_FOR.topics.join(', ')}: the number of topics
  --slower N       for dashboard: throttles the browser by this factor (default: 4)
  --seconds N      for ${ONLY_FOR.seconds.join(', ')}: the duration, after a warm-up (default: 60)
  --attack NAME    for ${ONLY_FOR.attack.join(', ')}: an attack of bench/support/attacks.ts; may be repeated (default: all)
  --json           prints JSON instead of a table

Options for soak:
  --publishers N   callers that publish a task and wait for its result, in a loop (default: 8)
  --rate N         publishes N tasks a second instead, with at most 1,000 in flight
  --workers N      concurrent handlers (default: 8)
  --disturb        kills the server halfway through (kill -9), and restarts it
  --window N       seconds for each line of --csv (default: 5)
  --csv            prints a line after each window, with these columns:
    time, second       the start of the window, as a date and in seconds since the first window
    rate, p50, p99     round trips from publish to result: the number a second, and their latency in ms
    errors             failed calls of publishers, even if a retry succeeded; the sum of the next five columns
    connection_lost    the connection failed or broke
    unavailable        the server had no store, did not own the topic, was stopping, or did not know the outcome
    broker_busy        the server was overloaded
    timeouts, other    no answer in time; any other error
    pull_errors        failed lease calls of workers
    completion_errors  failed or refused settlements and extensions

A ratio is the median of value ÷ baseline over all rounds. Without --quick, a row outside its target fails the command.`;

/** Parses and validates the command line. @returns null after it has printed the help */
export function readOptions(args: readonly string[]): BenchOptions | null {
  const { values } = parseArgs({
    args: [...args],
    options: {
      scenario: { type: 'string', multiple: true },
      attack: { type: 'string', multiple: true },
      store: { type: 'string', default: 'sqlite' },
      topics: { type: 'string' },
      slower: { type: 'string' },
      quick: { type: 'boolean', default: false },
      rounds: { type: 'string' },
      seconds: { type: 'string' },
      window: { type: 'string' },
      publishers: { type: 'string' },
      rate: { type: 'string' },
      workers: { type: 'string' },
      disturb: { type: 'boolean', default: false },
      json: { type: 'boolean', default: false },
      csv: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    console.log(HELP);
    return null;
  }
  const kind = kindOf(values.store);
  const scenarios = (values.scenario ?? DEFAULT_SCENARIOS[kind]).map((name) => checkScenario(name, kind));
  for (const [option, accepting] of Object.entries(ONLY_FOR)) {
    if (!values[option as keyof typeof ONLY_FOR] || accepting.some((name) => scenarios.includes(name))) continue;
    throw new Error(
      `--${option}: is for ${accepting.join(', ')}, not for ${scenarios.join(', ')}; for example: --scenario ${accepting[0]}`,
    );
  }
  if (values.csv && scenarios.length > 1) {
    throw new Error('--csv: prints only the windows of soak; for example: --scenario soak --csv');
  }
  return {
    store: values.store,
    kind,
    scenarios,
    output: values.json ? 'json' : values.csv ? 'csv' : 'table',
    quick: values.quick,
    rounds: wholeNumber('rounds', values.rounds, values.quick ? 3 : DEFAULT_ROUNDS[kind], 1, 100),
    topics: values.topics || values.quick ? wholeNumber('topics', values.topics, 1_000, 1_000, 100_000_000) : null,
    slower: wholeNumber('slower', values.slower, 4, 1, 100),
    attacks: values.attack?.map((name) => oneOf('--attack', name, Object.keys(ATTACKS))) ?? Object.keys(ATTACKS),
    soak: soakOptions(values),
    progress: showProgress,
  };
}

type SoakValues = Readonly<Partial<Record<'seconds' | 'window' | 'publishers' | 'rate' | 'workers', string>>> & {
  readonly quick: boolean;
  readonly disturb: boolean;
};

function soakOptions({ quick, disturb, rate, ...values }: SoakValues): SoakOptions {
  const seconds = wholeNumber('seconds', values.seconds, quick ? 10 : 60, 1, 30 * 86_400);
  const windowSeconds = wholeNumber('window', values.window, quick ? 1 : 5, 1, 3_600);
  if (seconds % windowSeconds !== 0) {
    throw new Error(
      `--window: "${windowSeconds}" does not divide the ${seconds} seconds that are measured; for example: --seconds 60 --window 5`,
    );
  }
  if (rate !== undefined && values.publishers !== undefined) {
    throw new Error(`--rate: "${rate}" cannot be combined with --publishers; for example: --rate 100`);
  }
  return {
    seconds,
    windowSeconds,
    rate: rate === undefined ? null : wholeNumber('rate', rate, 100, 1, 100_000),
    publishers: wholeNumber('publishers', values.publishers, 8, 1, 1_000),
    workers: wholeNumber('workers', values.workers, 8, 1, LEASE_TASKS),
    disturb,
  };
}

function kindOf(store: string): StoreKind {
  if (store === 'sqlite') return 'sqlite';
  if (store === 'cassandra' || store.startsWith('cassandra://')) return 'cassandra';
  throw new Error(
    `--store: "${store}" is not a known store; for example: sqlite, cassandra, cassandra://127.0.0.1:9042`,
  );
}

function checkScenario(name: string, kind: StoreKind): ScenarioName {
  const available = (Object.keys(SCENARIOS) as ScenarioName[]).filter((one) =>
    SCENARIOS[one].on.some((on) => on === kind),
  );
  const known = available.find((one) => one === name);
  if (known === undefined) {
    throw new Error(`--scenario: "${name}" is not one of ${available.join(', ')}; for example: --scenario http`);
  }
  return known;
}

function wholeNumber(name: string, text: string | undefined, fallback: number, min: number, max: number): number {
  const value = text === undefined ? fallback : Number(text);
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw new Error(
    `--${name}: "${text}" is not a whole number from ${min} to ${max}; for example: --${name} ${fallback}`,
  );
}

/** On a terminal, each message overwrites the previous one. */
function showProgress(text: string): void {
  process.stderr.write(process.stderr.isTTY ? `\r\u001b[K${text}` : `${text}\n`);
}
