import { expect, test } from 'vitest';
import { FairLine } from '../../src/core/fair-line.ts';

const NAMES = ['a/1', 'a/1', 'a/2', 'b/x/1', 'b/x/2', 'c'];

function takeAll<T>(line: FairLine<T>): T[] {
  const items: T[] = [];
  while (!line.isEmpty) items.push(line.take());
  return items;
}

test('a line goes on as if the items that have left it had never come', () => {
  for (let leavers = 0; leavers < 2 ** NAMES.length; leavers++) {
    const leaves = (index: number): boolean => (leavers & (1 << index)) !== 0;
    const [line, without] = [new FairLine<number>(), new FairLine<number>()];
    const places = NAMES.map((name, index) => line.add(name, index));
    for (const [index, place] of places.entries()) {
      if (leaves(index)) place.leave();
      else without.add(NAMES[index]!, index);
    }
    for (const both of [line, without]) for (const [index, name] of NAMES.entries()) both.add(name, 10 + index);
    expect(takeAll(line)).toEqual(takeAll(without));
  }
});
