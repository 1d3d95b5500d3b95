import { expect, test } from 'vitest';
import { PROFILES, SHARED_PROFILES, STORES } from './scenario.ts';
import { simulate } from './simulate.ts';

const RUNS = STORES.flatMap(
  (store) =>
    PROFILES.filter((profile) => store === 'cassandra' || !SHARED_PROFILES.includes(profile)).map((profile) => ({
      store,
      profile,
    })),
  // Gives each run its own seed. With a shared seed, all runs would draw the same topics, knobs and actors.
).map((run, index) => ({ ...run, seed: index + 1 }));

// The suite `simulator` runs many more seeds, from a bundle that is several times faster.
test.each(RUNS)('the promises hold: $store, $profile', { timeout: 120_000 }, async ({ seed, store, profile }) => {
  const { violations } = await simulate(seed, { store, profile });
  expect(violations, `npm run sim -- --seed ${seed} --store ${store} --profile ${profile} --trace`).toEqual([]);
});

test.each(STORES)('a seed always gives the same run: %s', { timeout: 120_000 }, async (store) => {
  const run = async (seed: number) => (await simulate(seed, { store, profile: 'all' })).fingerprint;
  const first = await run(4_711);
  expect(await run(4_712)).not.toBe(first);
  expect(await run(4_711)).toBe(first);
});

test('the trace shows calls, commits and crashes', async () => {
  const lines: string[] = [];
  for (const seed of [1, 2, 3])
    await simulate(seed, { store: 'sqlite', profile: 'crashes', trace: (line) => lines.push(line) });
  for (const part of ['enqueue', 'lease', 'settle', 'commit', 'ends by kill']) {
    expect(
      lines.some((line) => line.includes(part)),
      part,
    ).toBe(true);
  }
});
