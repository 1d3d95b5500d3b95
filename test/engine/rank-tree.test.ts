import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { type Named, RankSearch, RankTree } from '../../src/engine/util/rank-tree.ts';

const name = fc.string({ unit: fc.constantFrom('a', 'b', '/'), maxLength: 5 });

/** Adds each name to a tree, or removes it if it is there. Later names get higher ranks. */
function toggled(names: readonly string[]) {
  const [tree, items] = [new RankTree<Named>(), new Map<string, Named>()];
  for (const [rank, name] of names.entries()) {
    const known = items.get(name);
    if (known === undefined) tree.add(items.set(name, { name }).get(name)!, rank);
    else if (items.delete(name)) tree.delete(known);
  }
  return { tree, items };
}

test('a search finds the lowest ranks below its prefixes, as a sorted list would', async () => {
  const toggles = fc.array(name, { maxLength: 300, size: 'max' });
  await fc.assert(
    fc.property(toggles, fc.array(name, { maxLength: 3 }), fc.nat(40), (names, prefixes, count) => {
      const { tree, items } = toggled(names);
      const search = new RankSearch<Named>();
      for (const prefix of prefixes) search.addRange(tree, prefix);
      const selected = [...items.values()].filter(({ name }) => prefixes.some((prefix) => name.startsWith(prefix)));
      expect(search.lowest(count)).toEqual(selected.slice(0, count));
    }),
    { numRuns: 500 },
  );
});

/** Measures the height of a subtree, and checks that the heights of no node's children differ by more than one. */
function balancedHeightOf(node: RankTree<Named>['root']): number {
  if (node === null) return 0;
  const [left, right] = [balancedHeightOf(node.left), balancedHeightOf(node.right)];
  expect(Math.abs(left - right)).toBeLessThanOrEqual(1);
  return 1 + Math.max(left, right);
}

test('the tree stays balanced, whichever names are added and removed (Q10)', async () => {
  await fc.assert(
    fc.property(fc.array(name, { maxLength: 300, size: 'max' }), (names) => {
      for (const order of [names, names.toSorted(), names.toSorted().reverse()])
        balancedHeightOf(toggled(order).tree.root);
    }),
  );
});
