import fc from 'fast-check';
import { expect, test } from 'vitest';
import { type Named, RankSearch, RankTree } from '../../src/engine/util/rank-tree.ts';

const name = fc.string({ unit: fc.constantFrom('a', 'b', '/'), maxLength: 5 });

test('a search finds the lowest ranks below its prefixes, as a sorted list would', () => {
  const toggles = fc.array(name, { maxLength: 300, size: 'max' });
  fc.assert(
    fc.property(toggles, fc.array(name, { maxLength: 3 }), fc.nat(40), (names, prefixes, count) => {
      const [tree, items] = [new RankTree<Named>(), new Map<string, Named>()];
      for (const [rank, name] of names.entries()) {
        const known = items.get(name);
        if (known === undefined) tree.add(items.set(name, { name }).get(name)!, rank);
        else if (items.delete(name)) tree.delete(known);
      }
      const search = new RankSearch<Named>();
      for (const prefix of prefixes) search.addRange(tree, prefix);
      const selected = [...items.values()].filter(({ name }) => prefixes.some((prefix) => name.startsWith(prefix)));
      expect(search.lowest(count)).toEqual(selected.slice(0, count));
    }),
    { numRuns: 500 },
  );
});
