import { expect, test } from 'vitest';
import { WriteFence } from '../../src/cluster/write-fence.ts';

test.each([
  ['the retry', 'evil', false],
  ['a ping', '', true],
])('%s fences a write that was given up, and no write of another key', (_how, key, isPing) => {
  const [caller, owner] = [new WriteFence('caller'), new WriteFence('owner')];
  const [late, other] = [caller.stamp('evil', false), caller.stamp('good', false)];
  caller.giveUp(late);
  const stamps = [caller.stamp(key, isPing), caller.stamp('good', false), other, late];
  expect(stamps.map((stamp) => owner.receive(stamp))).toEqual([true, true, true, false]);
});

test('a key can write after the caller has forgotten its floor', () => {
  const [caller, owner] = [new WriteFence('caller'), new WriteFence('owner')];
  for (let key = 0; key < 1_000; key++) {
    caller.giveUp(caller.stamp(String(key), false));
    owner.receive(caller.stamp(String(key), false));
  }
  expect(owner.receive(caller.stamp('0', false))).toBe(true);
});
