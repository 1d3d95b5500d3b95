/** The queue on real clocks, where the wall clock and the monotonic clock show different times. */
import { expect, onTestFinished, test } from 'vitest';
import { openQueue } from '../../src/index.ts';

test('a topic that is blocked until a time is served from then on', async () => {
  const queue = await openQueue({ store: 'sqlite::memory:' });
  onTestFinished(() => queue.stop());
  const blockedUntil = Date.now() + 300;
  await queue.configure('t', { blockedUntil });
  await queue.enqueue('t', { payload: 1 });
  const [blocker] = (await queue.why('t')).blockers;
  expect(blocker).toMatchObject({ code: 'blocked' });
  // The engine reads the two clocks at slightly different moments.
  expect(Math.abs(blocker!.until! - blockedUntil)).toBeLessThan(50);
  expect(await queue.lease({ waitMs: 10_000 })).toHaveLength(1);
  expect(Date.now()).toBeGreaterThanOrEqual(blockedUntil);
  expect((await queue.why('t')).blockers).toMatchObject([{ code: 'no-ready-task' }]);
});
