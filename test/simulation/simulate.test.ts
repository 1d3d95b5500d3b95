import { expect, test } from 'vitest';
import { PROFILES } from './scenario.ts';
import { simulate } from './simulate.ts';

const SEEDS = 6;

test.each(PROFILES)('the promises hold: %s', { timeout: 120_000 }, async (profile) => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const { violations } = await simulate(seed, { profile });
    expect(violations, `npm run sim -- --seed ${seed} --profile ${profile} --trace`).toEqual([]);
  }
});

test('a seed always gives the same run', async () => {
  const [first, second] = [await simulate(4_711, { profile: 'all' }), await simulate(4_711, { profile: 'all' })];
  expect(second.fingerprint).toBe(first.fingerprint);
  expect(second.steps).toBe(first.steps);
  expect((await simulate(4_712, { profile: 'all' })).fingerprint).not.toBe(first.fingerprint);
});

test('the trace shows calls, commits and crashes', async () => {
  const lines: string[] = [];
  await simulate(1, { profile: 'crashes', trace: (line) => lines.push(line) });
  for (const part of ['enqueue', 'lease', 'settle', 'commit', 'crashed']) {
    expect(
      lines.some((line) => line.includes(part)),
      part,
    ).toBe(true);
  }
});
