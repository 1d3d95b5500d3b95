#!/usr/bin/env node
/** The command line of the simulator. A seed determines the whole run, so a failure can be replayed on any machine. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { availableParallelism } from 'node:os';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { oneOf, whole } from '../support/arguments.ts';
import { PROFILES, STORES } from './scenario.ts';
import { type SimulationOptions, simulate } from './simulate.ts';
import { Summary, type SummaryNumbers } from './summary.ts';

const HELP = `Simulates servers, producers, workers and operators on a virtual clock, and checks the promises Q1 to Q10.
Half of the seeds run one server on a SQLite-like store. The others run one to five servers on a simulated Cassandra.

  npm run sim -- --seeds 2000             seeds 1 to 2000
  npm run sim -- --seeds 500 --from 7000  500 seeds, starting at 7000
  npm run sim -- --seed 42                one seed
  npm run sim -- --seed 42 --trace        one seed, with a line for each event

  --store NAME     only one kind of store: ${STORES.join(', ')}
  --profile NAME   only one kind of fault: ${PROFILES.join(', ')}
  --seconds N      stop after N seconds of real time
  --jobs N         parallel processes (default: one for each core)
  --keep-going     don't stop at the first seed that breaks a promise
  --json           print the summary and the violations as JSON

If a seed breaks a promise, the command prints the seed and its violations, and exits with 1.
If the simulator itself fails, it exits with 2.`;

const { values: opt } = parseArgs({
  options: {
    seeds: { type: 'string', default: '1000' },
    from: { type: 'string', default: '1' },
    seed: { type: 'string' },
    store: { type: 'string' },
    profile: { type: 'string' },
    seconds: { type: 'string', default: '3600' },
    jobs: { type: 'string', default: String(availableParallelism()) },
    /** The stride between seeds. The parent sets it to divide the seeds among its child processes. */
    step: { type: 'string', default: '1' },
    trace: { type: 'boolean', default: false },
    'keep-going': { type: 'boolean', default: false },
    json: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
});

async function main(): Promise<number> {
  // A seed creates thousands of errors, so collect their stack traces only with --trace.
  if (!opt.trace) Error.stackTraceLimit = 0;
  if (opt.help) {
    console.log(HELP);
    return 0;
  }
  const options: SimulationOptions = {
    ...(opt.store !== undefined && { store: oneOf('--store', opt.store, STORES) }),
    ...(opt.profile !== undefined && { profile: oneOf('--profile', opt.profile, PROFILES) }),
    ...(opt.trace && { trace: console.log }),
  };
  const first = whole('--seed', opt.seed ?? opt.from);
  const count = opt.seed === undefined ? whole('--seeds', opt.seeds, 1) : 1;
  const jobs = Math.min(whole('--jobs', opt.jobs), count);
  const seconds = whole('--seconds', opt.seconds);
  const summary =
    jobs > 1 ? await runInParallel(jobs, first, count, seconds) : await runSeeds(first, count, seconds, options);
  console.log(opt.json ? JSON.stringify(summary.numbers()) : summary.text());
  return summary.failed === 0 ? 0 : 1;
}

async function runSeeds(first: number, count: number, seconds: number, options: SimulationOptions): Promise<Summary> {
  const end = performance.now() + seconds * 1_000;
  const step = whole('--step', opt.step, 1);
  const summary = new Summary();
  for (let seed = first; seed < first + count && performance.now() < end; seed += step) {
    const report = await simulate(seed, options);
    summary.add(report);
    if (report.violations.length === 0) continue;
    console.error(`seed ${seed} (${report.scenario.store}, ${report.scenario.profile}) breaks a promise:`);
    for (const violation of report.violations.slice(0, 10)) console.error(`  ${violation}`);
    if (!opt['keep-going']) break;
  }
  return summary;
}

/** Divides the seeds among child processes. The first violation stops all of them, unless --keep-going is set. */
async function runInParallel(jobs: number, first: number, count: number, seconds: number): Promise<Summary> {
  const summary = new Summary();
  const children: ChildProcess[] = [];
  await Promise.all(
    Array.from({ length: jobs }, async (_, index) => {
      const own = ['--from', String(first + index), '--seeds', String(count - index), '--seconds', String(seconds)];
      const shared = ['--step', String(jobs), '--jobs', '1', '--json'];
      const only = (['store', 'profile'] as const).flatMap((name) =>
        opt[name] === undefined ? [] : [`--${name}`, opt[name]],
      );
      const keepGoing = opt['keep-going'] ? ['--keep-going'] : [];
      const args = [...process.execArgv, fileURLToPath(import.meta.url), ...own, ...shared, ...only, ...keepGoing];
      const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
      children.push(child);
      const [chunks, [code, signal]] = await Promise.all([child.stdout!.toArray(), once(child, 'exit')]);
      const out = chunks.join('');
      if (out === '' && child.killed) return;
      if (out === '') {
        for (const other of children) other.kill();
        throw new Error(
          `the process for the seeds from ${first + index} on ended with ${signal ?? code}, without a result`,
        );
      }
      const numbers = JSON.parse(out) as SummaryNumbers;
      summary.merge(numbers);
      if (numbers.failed > 0 && !opt['keep-going']) for (const other of children) other.kill();
    }),
  );
  return summary;
}

process.exitCode = await main().catch((error: Error) => {
  console.error(opt.trace ? error.stack : error.message);
  return 2;
});
