import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { compareNames } from '../../src/core/names.ts';
import { firstSorted } from '../../src/storage/cassandra/first-sorted.ts';

test('firstSorted agrees with a full sort of long names by their bytes', async () => {
  const name = fc
    .array(fc.constantFrom('a', 'é', '\uffee', '😀'), { maxLength: 3 })
    .map((end) => 'x'.repeat(20) + end.join(''));
  const byBytes = (a: string, b: string): number => Buffer.compare(Buffer.from(a), Buffer.from(b));
  await fc.assert(
    fc.property(fc.array(name), fc.nat(12), (names, limit) => {
      expect(firstSorted(names, limit, compareNames)).toEqual(names.toSorted(byBytes).slice(0, limit));
    }),
  );
});
