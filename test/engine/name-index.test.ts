import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { NameIndex } from '../../src/engine/state/name-index.ts';
import type { Topic } from '../../src/engine/state/topic.ts';

test('topics come in the order of their names, whatever was added and deleted', async () => {
  // Enough names to fill several chunks.
  const number = fc.integer({ min: 0, max: 5_000 });
  const steps = fc.array(fc.record({ number, isDeleted: fc.boolean() }), { minLength: 1, maxLength: 500 });
  await fc.assert(
    fc.property(steps, number, (steps, from) => {
      const topics = new NameIndex();
      const known = new Set<string>();
      const put = (index: number): void => {
        const name = `t${(index * 7_919) % 5_001}`;
        topics.set(name, { name } as Topic);
        known.add(name);
      };
      for (let index = 0; index < 2_500; index++) put(index);
      for (const { number, isDeleted } of steps) {
        if (isDeleted) expect(topics.delete(`t${number}`)).toBe(known.delete(`t${number}`));
        else put(number);
      }
      const wanted = [...known].sort().filter((name) => name >= `t${from}`);
      expect([...topics.from(`t${from}`)].map(({ name }) => name)).toEqual(wanted);
      for (const name of known) topics.delete(name);
      expect([...topics.from('')]).toEqual([]);
    }),
    { numRuns: 30 },
  );
});
