#!/usr/bin/env node
/** The command line of the simulator. A seed determines the whole run, so a failure can be replayed on any machine. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { availableParallelism } from 'node:os';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { ProgressBar } from '../../src/cli/progress.ts';
import { oneOf, whole } from '../support/arguments.ts';
import { PROFILES, STORES } from './scenario.ts';
import { type SimulationOptions, simulate } from './simulate.ts';
import { type Outcome, outcomeOf, Summary } from './summary.ts';

const HELP = `Simulates servers, producers, workers and operators on a virtual clock, and checks the promises Q1 to Q10.
Half of the seeds run one server on a SQLite-like store. The others run one to five servers on a simulated Cassandra.

  npm run sim -- --seeds 2000             seeds 1 to 2000
  npm run sim -- --seeds 500 --from 7000  500 seeds, starting at 7000
  npm run sim -- --seed 42                one seed
  npm run sim -- --seed 42 --trace        one seed, with a line for each event

  --store NAME     only one kind of store: ${STORES.join(', ')}
  --profile NAME   only one kind of fault: ${PROFILES.join(', ')}
  --seconds N      start no seed after N seconds of real time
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
    seconds: { type: 'string' },
    jobs: { type: 'string', default: String(availableParallelism()) },
    /** Set for the child processes of `--jobs`. They run the seeds that their parent sends. */
    child: { type: 'boolean', default: false },
    trace: { type: 'boolean', default: false },
    'keep-going': { type: 'boolean', default: false },
    json: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
});

/** Runs one seed at a time. */
interface Runner {
  run(seed: number): Promise<Outcome>;
  stop(): void;
}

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
  const run = async (seed: number): Promise<Outcome> => outcomeOf(await simulate(seed, options));
  if (opt.child) {
    process.on('message', async (seed: number) => process.send!(await run(seed)));
    return 0;
  }
  const first = whole('--seed', opt.seed ?? opt.from);
  const count = opt.seed === undefined ? whole('--seeds', opt.seeds, 1) : 1;
  const jobs = Math.min(whole('--jobs', opt.jobs), count);
  const seconds = opt.seconds === undefined ? Number.POSITIVE_INFINITY : whole('--seconds', opt.seconds, 1);
  const runners = jobs > 1 ? Array.from({ length: jobs }, forkRunner) : [{ run, stop() {} }];
  try {
    const summary = await runSeeds(runners, first, count, seconds);
    console.log(opt.json ? JSON.stringify(summary.numbers()) : summary.text());
    return summary.broken.length === 0 ? 0 : 1;
  } finally {
    for (const runner of runners) runner.stop();
  }
}

/** Hands out the seeds in order, each to the next free runner. So a run that stops early has skipped no seed. */
async function runSeeds(runners: readonly Runner[], first: number, count: number, seconds: number): Promise<Summary> {
  const end = performance.now() + seconds * 1_000;
  const summary = new Summary();
  const progress = new ProgressBar((seeds) => `${seeds.toLocaleString('en', { maximumFractionDigits: 1 })} seeds`);
  let next = first;
  const work = async (runner: Runner): Promise<void> => {
    while (next < first + count && performance.now() < end && (opt['keep-going'] || summary.broken.length === 0)) {
      const outcome = await runner.run(next++);
      summary.add(outcome);
      progress.show(summary.seeds, count);
      if (outcome.violations.length === 0) continue;
      progress.end();
      console.error(`seed ${outcome.seed} (${outcome.profile}) breaks a promise:`);
      for (const violation of outcome.violations.slice(0, 10)) console.error(`  ${violation}`);
    }
  };
  await Promise.all(runners.map(work)).finally(() => progress.end());
  return summary;
}

function forkRunner(): Runner {
  const child = fork(fileURLToPath(import.meta.url), [...process.argv.slice(2), '--child']);
  const exited = new AbortController();
  child.on('exit', (code, signal) => exited.abort(signal ?? code));
  return {
    async run(seed) {
      child.send(seed);
      const [outcome] = await once(child, 'message', { signal: exited.signal }).catch(() => {
        throw new Error(`the process for seed ${seed} ended with ${exited.signal.reason}, without a result`);
      });
      return outcome;
    },
    stop: () => child.kill(),
  };
}

process.exitCode = await main().catch((error: Error) => {
  console.error(opt.trace ? error.stack : error.message);
  return 2;
});
