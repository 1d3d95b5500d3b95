#!/usr/bin/env node
/** Applies each mutant to a copy of the code, and checks that the simulator or a test catches it. */
import { spawn } from 'node:child_process';
import { cpSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { build } from 'esbuild';
import { whole } from '../../support/arguments.ts';
import type { Broken } from '../summary.ts';
import { misfits, mutate, readSources } from './apply.ts';
import type { Mutant } from './define.ts';
import { MUTANTS } from './mutants.ts';

const HELP = `Puts one small bug at a time into a copy of the code, and checks that the simulator or a test catches it.

  npm run sim:mutants                        all mutants
  npm run sim:mutants -- --only NAME,NAME    only these mutants
  npm run sim:mutants -- --seeds N           N seeds for each, instead of the mutant's own number
  npm run sim:mutants -- --list              list the mutants

  --at-once N   mutants that run in parallel (default: 2)
  --seconds N   the time limit for each mutant (default: 1200)
  --verbose     print each violation, not only the names of the rules

Exits with 1 if a mutant survives, and with 2 if a mutant does not apply or its seed or test fails without it too.`;

const ROOT = resolve(import.meta.dirname, '../../..');
/** The paths that each temporary copy contains. */
const COPIED = ['src', 'test', 'package.json', 'tsconfig.json'];
/** Vitest's settings in a copy. Without the setup file, spies leak between tests, and a test can fail for any mutant. */
const VITEST_CONFIG = "export default { test: { setupFiles: ['test/support/setup.ts'] } };";

/** Matches the errors of a mutant that uses a missing name. Such a mutant is broken, and does not count as caught. */
const MISSING_NAME = /ReferenceError|is not defined|is not a function/;

const { values: opt } = parseArgs({
  options: {
    only: { type: 'string' },
    seeds: { type: 'string' },
    seconds: { type: 'string', default: '1200' },
    'at-once': { type: 'string', default: '2' },
    list: { type: 'boolean', default: false },
    verbose: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
});

interface Verdict {
  readonly mutant: Mutant;
  readonly seeds: number;
  readonly seconds: number;
  /** The first seed that caught the mutant, or null. */
  readonly caught: Broken | null;
  /** The test that caught the mutant, if the mutant names a test file. */
  readonly failedTest?: string | undefined;
  /** The reason why the run gave no verdict, such as a time-out. */
  readonly failure: string | null;
}

/** Runs a command, and kills it after `seconds`. */
function run(
  command: string,
  args: readonly string[],
  cwd: string,
  seconds: number,
): Promise<{ readonly code: number | null; readonly out: string; readonly err: string }> {
  return new Promise((resolve, reject) => {
    const child = spawn(command, args, { cwd, stdio: ['ignore', 'pipe', 'pipe'] });
    const end = setTimeout(() => child.kill('SIGKILL'), seconds * 1_000);
    let out = '';
    let err = '';
    child.stdout.on('data', (text: Buffer) => {
      out += text.toString();
    });
    child.stderr.on('data', (text: Buffer) => {
      err += text.toString();
    });
    child.on('error', reject);
    child.on('close', (code) => {
      clearTimeout(end);
      resolve({ code, out, err });
    });
  });
}

/** Returns the title of the first failing test. A file that fails to load does not count as a catch. */
async function firstFailure(file: string, cwd: string, seconds: number): Promise<string | undefined> {
  writeFileSync(join(cwd, 'vitest.config.mjs'), VITEST_CONFIG);
  const flags = ['--reporter=tap-flat', '--bail=1', '--testTimeout=120000', '--hookTimeout=120000'];
  const { out } = await run(process.execPath, ['node_modules/vitest/vitest.mjs', 'run', file, ...flags], cwd, seconds);
  return /^not ok .* > (.*?) # time/m.exec(out)?.[1];
}

/** Bundles the simulator of the code in `root`, and runs it in `scratch` with the mutant's store and profile. */
async function simulate(root: string, scratch: string, mutant: Mutant, args: readonly string[], seconds: number) {
  const program = join(scratch, 'sim.mjs');
  await build({
    entryPoints: [join(root, 'test/simulation/main.ts')],
    outfile: program,
    bundle: true,
    platform: 'node',
    format: 'esm',
    packages: 'external',
    logLevel: 'warning',
  });
  const world = ['--store', mutant.store ?? 'sqlite', ...(mutant.profile ? ['--profile', mutant.profile] : [])];
  return run(process.execPath, [program, '--json', '--jobs', '1', ...world, ...args], scratch, seconds);
}

async function judge(mutant: Mutant, seconds: number): Promise<Verdict> {
  const began = performance.now();
  const seeds = opt.seeds === undefined ? mutant.seeds : whole('--seeds', opt.seeds, 1);
  const scratch = mkdtempSync(join(tmpdir(), 'ebbmark-mutant-'));
  try {
    for (const path of COPIED) cpSync(join(ROOT, path), join(scratch, path), { recursive: true });
    symlinkSync(join(ROOT, 'node_modules'), join(scratch, 'node_modules'));
    const mutated = [...mutate(readSources(ROOT), mutant)];
    for (const [file, text] of mutated) writeFileSync(join(scratch, file), text);
    if (mutant.test !== undefined) {
      const failedTest = await firstFailure(mutant.test, scratch, seconds);
      for (const [file] of mutated) cpSync(join(ROOT, file), join(scratch, file));
      const control = failedTest && (await firstFailure(mutant.test, scratch, seconds));
      if (control) throw new Error(`the test «${control}» fails without ${mutant.name} too`);
      return { mutant, seeds, seconds: (performance.now() - began) / 1_000, caught: null, failure: null, failedTest };
    }
    const { code, out, err } = await simulate(scratch, scratch, mutant, ['--seeds', String(seeds)], seconds);
    const caught = code === 1 ? ((JSON.parse(out) as { broken: readonly Broken[] }).broken[0] ?? null) : null;
    const outdated = caught?.violations.find((text) => MISSING_NAME.test(text));
    if (outdated !== undefined) throw new Error(`${mutant.name} uses a name that the code lacks: ${outdated}`);
    const control =
      caught && (await simulate(ROOT, scratch, mutant, ['--from', String(caught.seed), '--seeds', '1'], seconds));
    if (control && control.code !== 0)
      throw new Error(`seed ${caught.seed} fails without ${mutant.name} too: ${control.out}`);
    const failure =
      code === 0 || code === 1 ? null : code === null ? `timed out after ${seconds} s` : `ended with ${code}: ${err}`;
    return { mutant, seeds, seconds: (performance.now() - began) / 1_000, caught, failure };
  } finally {
    rmSync(scratch, { recursive: true });
  }
}

/** Lists the violated rules. Each violation begins with its rule's name and a colon. */
const rulesOf = ({ violations }: Broken): string =>
  [...new Set(violations.map((text) => /^[\w ]+(?=:)/.exec(text)?.[0] ?? 'unexpected error'))].sort().join(', ');

function row({ mutant, seeds, seconds, caught, failure, failedTest }: Verdict): string {
  const where = caught === null ? '–' : `${caught.seed} (${caught.profile})`;
  const by = caught === null ? (failedTest ?? failure ?? 'SURVIVED') : rulesOf(caught);
  return `${mutant.name.padEnd(28)}${where.padEnd(30)}${String(mutant.test === undefined ? seeds : '–').padStart(6)}${seconds.toFixed(1).padStart(7)} s  ${by}`;
}

function chosen(): readonly Mutant[] {
  if (opt.only === undefined) return MUTANTS;
  return opt.only.split(',').map((name) => {
    const mutant = MUTANTS.find((one) => one.name === name);
    if (mutant === undefined) throw new Error(`there is no mutant ${name}; --list shows their names`);
    return mutant;
  });
}

async function main(): Promise<number> {
  if (opt.help) {
    console.log(HELP);
    return 0;
  }
  const mutants = chosen();
  if (opt.list) {
    for (const { name, note } of mutants) console.log(`${name.padEnd(28)}${note}`);
    return 0;
  }
  const faults = misfits(ROOT, mutants);
  if (faults.length > 0) throw new Error([...faults, 'test/simulation/mutants/README.md says what to do'].join('\n'));
  const seconds = whole('--seconds', opt.seconds, 1);
  const began = performance.now();
  console.log(`${'mutant'.padEnd(28)}${'caught at seed'.padEnd(30)}${'within'.padStart(6)}${'took'.padStart(9)}  by`);
  const waiting = [...mutants];
  let survivors = 0;
  const work = async (): Promise<void> => {
    for (let mutant = waiting.shift(); mutant !== undefined; mutant = waiting.shift()) {
      const verdict = await judge(mutant, seconds);
      if (verdict.caught === null && verdict.failedTest === undefined) survivors++;
      console.log(row(verdict));
      if (opt.verbose) for (const text of verdict.caught?.violations ?? []) console.log(`    ${text}`);
    }
  };
  await Promise.all(Array.from({ length: whole('--at-once', opt['at-once'], 1) }, work));
  const took = ((performance.now() - began) / 1_000).toFixed(0);
  console.log(`${mutants.length - survivors} of ${mutants.length} caught in ${took} s`);
  return survivors === 0 ? 0 : 1;
}

process.exitCode = await main().catch((error: Error) => {
  console.error(error.message);
  return 2;
});
