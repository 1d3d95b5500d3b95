/** Tests that `minIntervalMs` holds across changes of settings, restarts and clock corrections. */
import { expect, test } from 'vitest';
import { ackAll, testQueue } from '../support/queue.ts';
import { tempFile } from '../support/temp.ts';

const DAY_MS = 86_400_000;
const HOUR_MS = 3_600_000;

test.each([1, 3])('counts from a lease before it was set, at weight %i', async (weight) => {
  const { queue, env } = await testQueue();
  await queue.configure('a', { weight });
  await queue.enqueue('a', [{ payload: 1 }, { payload: 2 }]);
  expect(await queue.lease()).toHaveLength(1);
  await queue.configure('a', { minIntervalMs: 60_000 });
  expect(await queue.lease()).toHaveLength(0);
  await env.advance(60_000);
  expect(await queue.lease()).toHaveLength(1);
});

test.each([0, 1, 3, 6])('holds over a restart after %i h, although the leased task is deleted', async (hours) => {
  const it = await testQueue({ path: tempFile() });
  await it.queue.configure('a', { minIntervalMs: DAY_MS });
  await it.queue.enqueue('a', [{ payload: 1, priority: 9 }]);
  await ackAll(it.queue, await it.queue.lease());
  for (let tenMinutes = 0; tenMinutes < 6 * hours; tenMinutes++) await it.env.advance(HOUR_MS / 6);
  await it.restart();
  // Use another priority, whose log has never had a lease.
  await it.queue.enqueue('a', [{ payload: 2, priority: 1 }]);
  await it.queue.configure('b', { minIntervalMs: DAY_MS });
  await it.queue.enqueue('b', [{ payload: 3 }]);
  expect((await it.queue.lease({ max: 2 })).map(({ topic }) => topic)).toEqual(['b']);
  await it.env.advance(DAY_MS);
  expect(await it.queue.lease({ topics: ['a'] })).toHaveLength(1);
});

test.each([
  ['cooldownMs', { cooldownMs: 1_000 }],
  ['minIntervalMs', { minIntervalMs: 1_000 }],
  ['rate', { rate: { tasks: 1, perMs: 1_000, burst: 1 } }],
])('%s keeps its length if the clock is corrected', async (_limit, patch) => {
  const { queue, env } = await testQueue();
  await queue.configure('a', patch);
  await queue.enqueue('a', [{ payload: 1 }, { payload: 2 }, { payload: 3 }]);
  await env.advance(1_000);
  for (const correction of [400, -400]) {
    await ackAll(queue, await queue.lease());
    env.correct(correction);
    await env.advance(999);
    expect(await queue.lease()).toHaveLength(0);
    await env.advance(1);
  }
  expect(await queue.lease()).toHaveLength(1);
});
