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

test('each retry passes, and fences its first try, however many keys give up at once', () => {
  const [caller, owner] = [new WriteFence('caller'), new WriteFence('owner')];
  const late = Array.from({ length: 1_000 }, (_, key) => caller.stamp(String(key), false));
  for (const stamp of late) caller.giveUp(stamp);
  for (const [key, stamp] of late.entries())
    expect([owner.receive(caller.stamp(String(key), false)), owner.receive(stamp)]).toEqual([true, false]);
});
