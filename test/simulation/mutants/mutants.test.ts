import { resolve } from 'node:path';
import { expect, test } from 'vitest';
import { misfits } from './apply.ts';
import { MUTANTS } from './mutants.ts';

test('each mutant still applies to the code', () => {
  expect(misfits(resolve(import.meta.dirname, '../../..'), MUTANTS)).toEqual([]);
});

test('names are unique', () => {
  expect(new Set(MUTANTS.map(({ name }) => name)).size).toBe(MUTANTS.length);
});

test('a snippet with no match or several matches is reported', () => {
  const root = resolve(import.meta.dirname, '../../..');
  const mutant = (find: string) => ({
    name: 'wrong',
    note: '',
    seeds: 1,
    edits: [{ file: 'src/core/names.ts', find, replace: '' }],
  });
  expect(misfits(root, [mutant('no such words')])).toEqual([
    'wrong: src/core/names.ts has 0 matches for: no such words',
  ]);
  expect(misfits(root, [mutant('return')])[0]).toMatch(/has \d+ matches for/);
});
