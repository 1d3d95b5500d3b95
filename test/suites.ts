/**
 * Runs the test suites, and counts what passed and failed.
 *
 *   npm run test:all                  all suites, each in full
 *   npm run test:all -- fast package  these suites
 *   npm run test:all -- --short       all suites as CI runs them
 */
import { spawn } from 'node:child_process';
import { resolve } from 'node:path';
import { parseArgs, stripVTControlCharacters } from 'node:util';

interface Suite {
  readonly name: string;
  /** How long the short form takes at most on two idle cores. It is killed after three times as long. */
  readonly minutes: number;
  /** What CI runs. Null: nothing. */
  readonly short: string | null;
  /** What `npm run test:all` runs, if that is more. */
  readonly full?: string;
  /**
   * In CI, the next suites do not wait for this one, because they leave a core idle. Background suites run one at a
   * time. Only a suite that does not depend on timing may be one.
   */
  readonly background?: true;
}

/**
 * The slow tests of CI. They are in one run of vitest, so that they share a Cassandra node. They cover the driver and real
 * sockets. The simulator covers the protocols above them.
 */
const SLOW_IN_CI = [
  ...['storage', 'differential', 'servers', 'mixed-load', 'replication', 'reconnection'].map(
    (name) => `test/slow/cassandra/${name}.test.ts`,
  ),
  'test/slow/faults/sqlite.test.ts',
];

const FAST = '--project fast --project fast-isolated --project thorough';

/** The mutants of CI: one for each kind of checker. */
const MUTANTS_IN_CI = [
  ...['answer-before-commit', 'refusal-not-undone', 'any-lease-settles', 'completion-passes-leases'],
  ...['retention-begins-anew', 'payload-changed', 'journal-not-read'],
];

/** CI runs the same tests each time: lists and seeds are fixed. To add a suite, add a line. A command that exits with 77 counts as skipped. */
export const SUITES: readonly Suite[] = [
  { name: 'check', minutes: 1.5, short: 'npm run check' },
  { name: 'fast', minutes: 12, short: `vitest run ${FAST} --project aws --project dashboard` },
  { name: 'cli', minutes: 3, short: 'vitest run --project cli' },
  {
    name: 'package',
    minutes: 7,
    background: true,
    // CI has no time to install the web frameworks of the examples.
    short: 'vitest run --project package package/install package/client-alone package/crawlee',
    full: 'vitest run --project package',
  },
  {
    name: 'simulator',
    minutes: 4,
    background: true,
    // Only one core is free, and a second process would compile the same code again.
    short: 'npm run sim -- --jobs 1 --store sqlite --seeds 150 && npm run sim -- --jobs 1 --store cassandra --seeds 60',
    full: 'npm run sim -- --seeds 1000000 --seconds 600',
  },
  {
    name: 'ingestion',
    minutes: 0,
    short: null,
    full: 'npm run sim:ingest -- --mutants && npm run sim:ingest',
  },
  {
    name: 'mutants',
    minutes: 1.5,
    background: true,
    short: `npm run sim:mutants -- --only ${MUTANTS_IN_CI.join(',')}`,
    full: 'npm run sim:mutants',
  },
  {
    name: 'slow',
    minutes: 9.5,
    short: `vitest run --project slow ${SLOW_IN_CI.join(' ')}`,
    full: 'vitest run --project slow',
  },
  { name: 'cluster', minutes: 0, short: null, full: 'vitest run --project cluster' },
  {
    name: 'fuzzing',
    minutes: 2.5,
    background: true,
    short: 'test/http/schemathesis.sh --max-examples 10 --seed 1',
    full: 'test/http/schemathesis.sh',
  },
  { name: 'site', minutes: 0, short: null, full: 'npm run build:site' },
  { name: 'python', minutes: 6, short: 'clients/python/test.sh', full: 'clients/python/test.sh --long' },
];

interface Counts {
  passed: number;
  failed: number;
  skipped: number;
}

const root = resolve(import.meta.dirname, '..');
const SKIPPED = 77;
/** For a suite in full. */
const MOST_MINUTES = 120;

/** Reads the closing line of vitest, of pytest, or of any program that ends with «3 passed, 1 failed». */
export function countsIn(output: string): Counts | null {
  const closing = /^(?:=+ | *Tests +)?\d+ (?:passed|failed|skipped)\b.*$/gm;
  const line = stripVTControlCharacters(output).match(closing)?.at(-1);
  if (line === undefined) return null;
  const count = (word: string): number => Number(new RegExp(`(\\d+) ${word}\\b`).exec(line)?.[1] ?? 0);
  return { passed: count('passed'), failed: count('failed') + count('errors?'), skipped: count('skipped') };
}

/** The first lines of each failure that vitest reports, or else the end of the output. */
function failuresIn(output: string): string {
  const text = stripVTControlCharacters(output);
  const failures = text.match(/^ FAIL (?:.*\n){1,14}/gm);
  return failures?.join('\n') ?? text.slice(-3_000);
}

interface Ended {
  /** Null: the command was killed. */
  readonly code: number | null;
  readonly output: string;
}

/** What a command that runs tests has shown. */
function countsOf({ code, output }: Ended): Counts {
  if (code === SKIPPED) return { passed: 0, failed: 0, skipped: 1 };
  const counts = countsIn(output);
  if (code === 0) return counts ?? { passed: 1, failed: 0, skipped: 0 };
  // Tests can fail without a failed test: they cannot start, were killed, or an error came outside of all of them.
  return { passed: 0, skipped: 0, ...counts, failed: Math.max(1, counts?.failed ?? 0) };
}

function add(total: Counts, counts: Counts): void {
  for (const key of ['passed', 'failed', 'skipped'] as const) total[key] += counts[key];
}

function run(command: string, minutes: number, onOutput: (text: string) => void): Promise<Ended> {
  return new Promise((resolve, reject) => {
    // In a process group of its own, so that what it started ends with it.
    const env = { ...process.env, PATH: `${root}/node_modules/.bin:${process.env.PATH}` };
    const child = spawn(command, { shell: true, cwd: root, env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
    const kill = (): void => {
      try {
        process.kill(-child.pid!, 'SIGKILL');
      } catch {
        // All of it has ended.
      }
    };
    const interrupt = (): void => {
      kill();
      // A background suite has a listener too, which must run before the exit.
      setImmediate(() => process.exit(130));
    };
    const timer = setTimeout(kill, minutes * 60_000);
    process.once('SIGINT', interrupt).once('SIGTERM', interrupt);
    let output = '';
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding('utf8').on('data', (text: string) => {
        onOutput(text);
        output += text;
      });
    }
    child.on('error', reject).on('close', (code) => {
      clearTimeout(timer);
      process.off('SIGINT', interrupt).off('SIGTERM', interrupt);
      kill();
      resolve({ code, output });
    });
  });
}

async function main(): Promise<void> {
  const { values, positionals } = parseArgs({
    options: { short: { type: 'boolean', default: false } },
    allowPositionals: true,
  });
  const names = SUITES.map(({ name }) => name);
  const unknown = positionals.find((name) => !names.includes(name));
  if (unknown !== undefined) throw new Error(`There is no suite «${unknown}». Suites: ${names.join(', ')}`);
  const total: Counts = { passed: 0, failed: 0, skipped: 0 };
  const table: string[] = [];
  const failures: string[] = [];
  const runSuite = async (suite: Suite, command: string, print: (text: string) => void): Promise<void> => {
    print(`\n=== ${suite.name}: ${command}\n`);
    const start = performance.now();
    const ended = await run(command, values.short ? 3 * suite.minutes : MOST_MINUTES, print);
    const counts = countsOf(ended);
    if (counts.failed > 0) failures.push(`\n=== ${suite.name} failed:\n${failuresIn(ended.output)}`);
    const minutes = (performance.now() - start) / 60_000;
    add(total, counts);
    const late = values.short && minutes > suite.minutes ? ` (more than its ${suite.minutes})` : '';
    table.push(`${suite.name.padEnd(12)}${minutes.toFixed(1).padStart(5)} min${late}  ${sentence(counts)}`);
  };
  let background = Promise.resolve();
  const backgroundOutput: string[] = [];
  for (const suite of SUITES) {
    const command = values.short ? suite.short : (suite.full ?? suite.short);
    if (command === null || (positionals.length > 0 && !positionals.includes(suite.name))) continue;
    if (values.short && suite.background)
      background = background.then(() => runSuite(suite, command, (text) => backgroundOutput.push(text)));
    else await runSuite(suite, command, (text) => process.stdout.write(text));
  }
  await background;
  process.stdout.write(backgroundOutput.join(''));
  // Viewers of CI logs often show only the end.
  for (const failure of failures) console.log(failure);
  console.log(`\n${table.join('\n')}\n\n${sentence(total)}`);
  if (total.failed > 0 || total.passed === 0) process.exitCode = 1;
}

const sentence = ({ passed, failed, skipped }: Counts): string =>
  `${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ''}`;

if (process.argv[1] === import.meta.filename) await main();
