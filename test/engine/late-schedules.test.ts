/** A schedule loses no firing silently, and stays within its memory, when it meets a full topic or store. */
import { expect, test } from 'vitest';
import { times } from '../support/times.ts';
import { fill, namesOf } from './support/parking.ts';
import { started } from './support/server.ts';

const HOUR_MS = 3_600_000;
const HOURLY = { topic: 't', pattern: '0 * * * *', payload: 1, catchUpMs: HOUR_MS };

test('tasks that have expired during an outage do not cost the firing that catches up', async () => {
  const server = await started();
  await server.queue.configure('t', { maxWaiting: 1 });
  await fill(server.queue, namesOf('other/', 1_000), 1, { ttlMs: 60_000 });
  await server.queue.enqueue('t', { payload: 1, ttlMs: 120_000 });
  await server.queue.setSchedule('s', HOURLY);
  const queue = await server.restart({}, HOUR_MS);
  for (let second = 0; second < 10; second++) await server.pass(1_000);
  expect(await queue.schedule('s')).toMatchObject({ fired: 1, missed: 0, refusal: null });
});

test('a late firing into a topic that stays full is missed', async () => {
  const server = await started();
  await server.queue.configure('t', { maxWaiting: 1 });
  await server.queue.enqueue('t', { payload: 1 });
  await server.queue.setSchedule('s', HOURLY);
  const queue = await server.restart({}, HOUR_MS);
  for (let second = 0; second < 10; second++) await server.pass(1_000);
  expect(await queue.schedule('s')).toMatchObject({ fired: 0, missed: 1 });
});

test('a change of the topic enqueues only the late firings that the full old topic has refused', async () => {
  const server = await started();
  const input = { ...HOURLY, catchUpMs: 6 * HOUR_MS };
  await server.queue.configure('t', { maxWaiting: 2 });
  await server.queue.setSchedule('s', input);
  const queue = await server.restart({}, 5 * HOUR_MS);
  await queue.setSchedule('s', { ...input, topic: 'new' });
  for (let second = 0; second < 10; second++) await server.pass(1_000);
  const tasks = await queue.lease({ max: 100, maxPerTopic: 100 });
  const firings = tasks.map(({ metadata }) => metadata['ebbmark-fired-for']);
  const { fired, missed } = await queue.schedule('s');
  expect(firings).toEqual([...new Set(firings)]);
  expect([fired, fired + missed]).toEqual([tasks.length, 5]);
});

test.each([{ paused: true }, { pattern: '1 * * * *' }])(
  '%o counts the firing that a full store refused',
  async (change) => {
    const server = await started();
    await server.queue.setSchedule('s', HOURLY);
    server.store.isFull = () => true;
    await server.pass(HOUR_MS);
    expect(await server.queue.setSchedule('s', { ...HOURLY, ...change })).toMatchObject({ fired: 0, missed: 1 });
  },
);

test('Q10: resumed schedules need room in memory', async () => {
  const { queue } = await started({ topicBytes: 256 * 1024 });
  const setAll = async (paused: boolean) => {
    for (const name of times(600, String)) await queue.setSchedule(name, { ...HOURLY, paused });
  };
  await setAll(true);
  await expect(setAll(false)).rejects.toMatchObject({ code: 'store-full' });
});
