/** The queue when the wall clock and the monotonic clock show different times. */
import { expect, onTestFinished, test } from 'vitest';
import { openQueue } from '../../src/index.ts';
import { ackAll, releaseAll, testQueue } from '../support/queue.ts';
import { tempFile } from '../support/temp.ts';
import { Server } from './support/server.ts';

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

test.each([{ minIntervalMs: 600_000 }, { cooldownMs: 600_000 }, { rate: { tasks: 1, perMs: 600_000, burst: 1 } }])(
  'jumps of the clock do not shorten the limit %j of an evicted topic',
  async (limit) => {
    const server = new Server();
    let jumpedMs = 0;
    const queue = await server.start({ topicBytes: 1, now: () => server.clock.now + jumpedMs });
    await queue.configure('t', limit);
    await queue.enqueue('t', [{ payload: 1 }, { payload: 2 }]);
    await ackAll(queue, await queue.lease());
    for (const ms of [500, 3_600_000]) {
      await queue.enqueue('other', { payload: 'This commit evicts topics.', delayMs: 86_400_000 });
      await server.pass(290_000);
      expect(queue.status().residentTopics).toBe(0);
      jumpedMs += ms;
      expect(await queue.lease({ topics: ['t'] })).toEqual([]);
    }
    await server.pass(19_900);
    expect(await queue.lease({ topics: ['t'] })).toEqual([]);
    await server.pass(100);
    expect(await queue.lease({ topics: ['t'] })).toMatchObject([{ payload: 2 }]);
  },
);

test('a message id and a producer work after a fast clock has expired their rows, and was set back', async () => {
  const { queue, env } = await testQueue();
  const enqueue = (id: string, sequence: number) =>
    queue.enqueueMany([{ topic: id, payload: 1, messageId: id, onDuplicate: 'again' }], { producer: { id, sequence } });
  await enqueue('a', 0);
  await ackAll(queue, await queue.lease());
  env.correct(2 * 86_400_000);
  await enqueue('b', 0);
  env.correct(-2 * 86_400_000);
  expect(await enqueue('a', 1)).toMatchObject([{ deduplicated: false }]);
});

test('a task that was released under a fast clock does not wait behind all later tasks', async () => {
  const running = await testQueue({ path: tempFile() });
  running.env.correct(86_400_000);
  await running.queue.enqueue('t', { payload: 'released' });
  await releaseAll(running.queue, await running.queue.lease());
  running.env.correct(-86_400_000);
  const queue = await running.restart();
  await queue.enqueue('t', { payload: 'later' });
  expect(await queue.lease()).toMatchObject([{ payload: 'released' }]);
});

test('a start with a slow clock does not repeat the last firing of a schedule', async () => {
  const [running, dayMs] = [await testQueue({ path: tempFile() }), 86_400_000];
  const { env } = running;
  const restartAfter = async (jumpMs: number) => {
    env.correct(jumpMs);
    const queue = await running.restart();
    await env.advance(1_000);
    return queue.schedule('s');
  };
  const { nextAt } = await running.queue.setSchedule('s', { topic: 't', pattern: '0 0 1 * *', payload: 1 });
  const after = await restartAfter(nextAt! - env.now());
  expect(await restartAfter(-10 * dayMs)).toMatchObject({ fired: 1, nextAt });
  await running.queue.setSchedule('s', { topic: 't', pattern: '0 0 1 * *', payload: 2 });
  expect(await restartAfter(13 * dayMs)).toMatchObject({ fired: 1, nextAt: after.nextAt });
});
