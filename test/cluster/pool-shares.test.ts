import { expect, test } from 'vitest';
import { PoolShares } from '../../src/cluster/pool-shares.ts';

test('each key gets half of the connections that others leave, and its further calls wait in order', async () => {
  const shares = new PoolShares(8);
  const { promise: answers, resolve: answer } = Promise.withResolvers<void>();
  const begun: string[] = [];
  const call = (name: string, signal = new AbortController().signal) =>
    shares.run({ id: name[0]!, share: 1 / 2 }, signal, () => {
      begun.push(name);
      return answers;
    });
  const calls = 'a1 a2 a3 a4 a5 a6 b1 b2 b3 c1 d1 e1'.split(' ').map((name) => call(name));
  const timeOut = new AbortController();
  const late = call('a7', timeOut.signal);
  expect(begun.splice(0).join(' ')).toBe('a1 a2 a3 a4 b1 b2 c1 d1 e1');
  timeOut.abort(new Error('late'));
  await expect(late).rejects.toThrow('late');
  answer();
  await Promise.all(calls);
  expect(begun.filter((name) => name !== 'b3')).toEqual(['a5', 'a6']);
});
