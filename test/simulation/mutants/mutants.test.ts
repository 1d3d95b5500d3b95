import { resolve } from 'node:path';
import { expect, test } from 'vitest';
import { misfits, mutate } from './apply.ts';
import { one } from './define.ts';
import { MUTANTS } from './mutants.ts';

test('each mutant still applies to the code', () => {
  expect(misfits(resolve(import.meta.dirname, '../../..'), MUTANTS)).toEqual([]);
});

test('names are unique', () => {
  expect(new Set(MUTANTS.map(({ name }) => name)).size).toBe(MUTANTS.length);
});

const mutant = one('early', '', 'if (dueAt <= now) fire(dueAt);', 'if (dueAt <= now + 1) fire(dueAt);');

test('a mutant follows its code into another file', () => {
  const sources = new Map([['moved.ts', 'if (dueAt <= now)\n  fire(dueAt);']]);
  expect([...mutate(sources, mutant)]).toEqual([['moved.ts', 'if (dueAt <= now + 1) fire(dueAt);']]);
});

test('a snippet with no match or several matches is reported', () => {
  const { find } = mutant.edits[0]!;
  expect(() => mutate(new Map([['a.ts', 'if (dueAt < now) fire(dueAt);']]), mutant)).toThrow(
    'early: src has 0 matches',
  );
  expect(() => mutate(new Map([['a.ts', find + find]]), mutant)).toThrow('early: src has 2 matches');
});
