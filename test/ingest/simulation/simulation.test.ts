import { expect, test } from 'vitest';
import { caughtBy, MUTANTS } from './mutants.ts';
import { simulate } from './simulate.ts';

// `npm run sim:ingest` runs more seeds.
test('every record is stored exactly once, whatever happens', { timeout: 300_000 }, async () => {
  for (let seed = 1; seed <= 40; seed++) expect({ seed, ...(await simulate(seed)) }).toMatchObject({ violations: [] });
});

test('a seed always gives the same run', async () => {
  expect(await simulate(7)).toEqual(await simulate(7));
});

// Skips the mutants that need many seeds. `npm run sim:ingest -- --mutants` runs all.
test.each(MUTANTS.filter(({ seeds }) => seeds <= 60))(
  'it catches $name: $note',
  { timeout: 300_000 },
  async (mutant) => {
    expect(await caughtBy(mutant)).not.toBeNull();
  },
);
