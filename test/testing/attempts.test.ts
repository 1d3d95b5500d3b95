/** The handler of a test queue's drain sees attempts as the handler of a subscriber does. */
import { expect, onTestFinished, test } from 'vitest';
import { UnrecoverableError } from '../../src/client/index.ts';
import { TestQueue } from '../../src/testing/index.ts';

test('a handler can time out, snooze and give up, all on the clock of the queue', async () => {
  const queue = await TestQueue.start();
  onTestFinished(() => queue.stop());
  const { id } = await queue.enqueue('t', { payload: 1, maxAttempts: 9, maxRunMs: 10_000 });
  const reasons: unknown[] = [];
  let runs = 0;
  await queue.drain(async ({ signal, snooze }) => {
    if (++runs === 2) return snooze(3_600_000);
    if (runs === 3) throw new UnrecoverableError('never');
    await queue.advance(11_000);
    return reasons.push(signal.reason);
  });
  expect(reasons).toMatchObject([{ code: 'timed-out' }]);
  expect((await queue.task('t', id!)).attempts).toMatchObject([
    { attempt: 1, outcome: 'timed-out' },
    { attempt: 2, outcome: 'released' },
    { attempt: 2, outcome: 'dead', error: { name: 'UnrecoverableError' } },
  ]);
});
