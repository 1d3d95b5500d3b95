#!/usr/bin/env node
/**
 * Runs the ingestion simulator. Exits with 1 if a promise is broken or a mutant survives.
 *
 *   npm run sim:ingest                1,000 seeds
 *   npm run sim:ingest -- 200 5000    200 seeds from 5000 on
 *   npm run sim:ingest -- --mutants   all mutants, or those that are named after it
 */
import { oneOf, whole } from '../../support/arguments.ts';
import { caughtBy, MUTANTS } from './mutants.ts';
import { simulate } from './simulate.ts';

async function runSeeds(count: number, from: number): Promise<number> {
  let failed = 0;
  for (let seed = from; seed < from + count; seed++) {
    const { violations } = await simulate(seed);
    if (violations.length === 0) continue;
    failed++;
    console.log(`seed ${seed}:\n  ${violations.join('\n  ')}`);
  }
  console.log(`${count - failed} passed, ${failed} failed`);
  return failed;
}

async function runMutants(names: readonly string[]): Promise<number> {
  const known = MUTANTS.map(({ name }) => name);
  for (const name of names) oneOf('the mutant', name, known);
  const mutants = MUTANTS.filter(({ name }) => names.length === 0 || names.includes(name));
  let failed = 0;
  for (const mutant of mutants) {
    const caught = await caughtBy(mutant);
    if (caught === null) failed++;
    console.log(`${mutant.name}: ${caught === null ? 'not caught' : `seed ${caught.seed}, ${caught.violation}`}`);
  }
  console.log(`${mutants.length - failed} passed, ${failed} failed`);
  return failed;
}

const [first, ...others] = process.argv.slice(2);
const failed =
  first === '--mutants'
    ? await runMutants(others)
    : await runSeeds(whole('the number of seeds', first ?? '1000', 1), whole('the first seed', others[0] ?? '1'));
process.exitCode = failed === 0 ? 0 : 1;
