import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { includesText } from '../../src/core/text-search.ts';

test('finds what `includes` finds, also in texts that almost repeat', async () => {
  const runs = (maxLength: number) =>
    fc.array(fc.constantFrom(1, 130, 260), { maxLength }).map((all) => all.map((n) => 'a'.repeat(n)).join('b'));
  await fc.assert(
    fc.property(runs(12), runs(4), (text, pattern) => includesText(text, pattern) === text.includes(pattern)),
    { numRuns: 2_000 },
  );
});

test('ends for a pattern on which `includes` would take minutes', () => {
  const pattern = `${'a'.repeat(300)}b${'a'.repeat(200_000)}`;
  const text = 'a'.repeat(2_000_000);
  expect(includesText(text, pattern)).toBe(false);
  expect(includesText(text + pattern, pattern)).toBe(true);
});
