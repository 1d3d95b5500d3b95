/** The longest wait of a topic is the wait of its oldest ready task, whichever tasks have left. */
import { expect, it, onTestFinished } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { startFilled } from '../dashboard/support/scene.ts';
import { started } from './support/server.ts';

const HOUR = 3_600_000;
const hours = (ms: number | null | undefined) => (typeof ms === 'number' ? Math.round(ms / HOUR) : ms);

async function filled(fill: Parameters<typeof startFilled>[0]) {
  const { queue, close } = await startFilled(fill, { agoMs: 5 * HOUR });
  onTestFinished(close);
  return queue;
}
const add = async (queue: Queue, topic: string) => (await queue.enqueue(topic, [{ payload: 1 }]))[0]!.id!;
const leaseOne = async (queue: Queue, topic: string) =>
  (await queue.lease({ topics: [topic], max: 1, leaseMs: 6 * HOUR }))[0]!;

/** The longest waits in hours: as the ranking reports them, in its order, and as the cursors do. */
async function waitsOf(queue: Queue) {
  const { topics } = await queue.topTopics({ sort: 'oldest' });
  const ofCursors = async (topic: string) => hours((await queue.cursors(topic)).priorities[0]?.oldestReadyMs);
  return Promise.all(topics.map(async (one) => [one.topic, hours(one.oldestReadyMs), await ofCursors(one.topic)]));
}

it('does not count the wait of a task that a worker has taken', async () => {
  const queue = await filled(async (queue, skip) => {
    await add(queue, 'served');
    await skip(2 * HOUR);
    await add(queue, 'waiting');
    await skip(2 * HOUR);
    await add(queue, 'served');
    await leaseOne(queue, 'served');
  });
  expect(await waitsOf(queue)).toEqual([
    ['waiting', 3, 3],
    ['served', 1, 1],
  ]);
  expect((await queue.topTopics({ sort: 'oldest', limit: 1 })).topics).toMatchObject([{ topic: 'waiting' }]);
});

it('counts a task that a worker has given back', async () => {
  const queue = await filled(async (queue, skip) => {
    await add(queue, 'mail');
    const { leaseId } = await leaseOne(queue, 'mail');
    await skip(HOUR);
    await queue.settle({ release: [{ leaseId }] });
    await skip(3 * HOUR);
    await add(queue, 'mail');
  });
  expect(await waitsOf(queue)).toEqual([['mail', 4, 4]]);
});

it('keeps a topic stuck when a later task is cancelled', async () => {
  const queue = await filled(async (queue, skip) => {
    await add(queue, 'mail');
    await skip(5 * HOUR);
    await queue.cancel('mail', await add(queue, 'mail'));
  });
  const [stuck] = (await queue.topTopics({ sort: 'stuck' })).topics;
  expect([stuck?.stuckMs, stuck?.oldestReadyMs, queue.status().oldestReadyMs].map(hours)).toEqual([5, 5, 5]);
});

it.each([
  ['are rescheduled', { messageId: 'sync' }],
  ['expire', { ttlMs: 1.5 * HOUR }],
] as const)('keeps a topic stuck while its tasks %s, until a worker gets one', async (_, options) => {
  const server = await started();
  const renew = async (): Promise<void> => {
    const { id } = await server.queue.enqueue('mail', { payload: 1, ...options });
    if ('messageId' in options) await server.queue.reschedule('mail', id!, { delayMs: 0 });
  };
  for (let hour = 0; hour < 5; hour++) {
    await renew();
    await server.pass(HOUR);
  }
  await renew();
  await add(server.queue, 'mail');
  const waits = async () => {
    const [one] = (await server.queue.topTopics({ sort: 'ready' })).topics;
    return [one?.stuckMs, server.queue.status().oldestReadyMs].map(hours);
  };
  expect(await waits()).toEqual([5, 5]);
  await server.queue.lease({ topics: ['mail'], max: 1 });
  expect(await waits()).toEqual([0, 'ttlMs' in options ? 1 : 0]);
});

it.each(['replace', 'debounce'] as const)(
  'with %s, a task keeps its turn and its waiting time',
  async (onDuplicate) => {
    const server = await started();
    for (let hour = 0; hour < 3; hour++) {
      await server.queue.enqueue('mail', [{ payload: 'other' }, { payload: hour, messageId: 'digest', onDuplicate }]);
      await server.pass(HOUR);
    }
    await leaseOne(server.queue, 'mail');
    expect(await waitsOf(server.queue)).toEqual([['mail', 3, 3]]);
    expect(await leaseOne(server.queue, 'mail')).toMatchObject({ messageId: 'digest', payload: 2 });
  },
);

it('reads the first waiting task from the store if it is not cached', async () => {
  const server = await started();
  await add(server.queue, 'mail');
  await server.pass(HOUR);
  await add(server.queue, 'mail');
  await leaseOne(server.queue, 'mail');
  expect(await waitsOf(await server.restart())).toEqual([['mail', 0, 0]]);
});
