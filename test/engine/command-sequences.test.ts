/** Runs the exhaustive exploration to a small depth, and some long random sequences. `explore.ts` goes deeper. */
import { expect, test } from 'vitest';
import { SeededRandom } from '../../src/testing/seeded-random.ts';
import { commandsIn, nameOf, type Step, take } from './support/commands.ts';
import { Explorer } from './support/state-space.ts';
import { drain, faultsOf, standingsOf, World } from './support/world.ts';

test('keeps its promises in all sequences of three commands', { timeout: 120_000 }, async () => {
  expect((await new Explorer(3).explore(3)).depth).toBe(3);
});

const SEEDS = Number(process.env.EBBMARK_SEEDS ?? 10);

test(`keeps them in ${SEEDS} long sequences, with a fault at one step in ten`, { timeout: 600_000 }, async () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const random = new SeededRandom(seed);
    const pick = <T>(all: readonly T[]): T => all[Math.floor(random.next() * all.length)]!;
    const world = await World.begin();
    const done: Step[] = [];
    try {
      for (let index = 0; index < 60; index++) {
        const command = pick(commandsIn(world, Number.POSITIVE_INFINITY));
        const kind = pick(['refused', 'died before', 'died after'] as const);
        const fault = random.next() < 0.1 ? { index: pick([1, 2]), kind } : null;
        done.push({ command, fault });
        const before = standingsOf(world);
        await take(world, done.at(-1)!);
        expect(await faultsOf(world, before, null)).toEqual([]);
      }
      expect(await drain(world)).toEqual([]);
    } catch (error) {
      throw new Error(`seed ${seed}: ${done.map(nameOf).join(', ')}`, { cause: error });
    }
  }
});
