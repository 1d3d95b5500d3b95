/** Services load topics in batches. A batch in which every topic is unreadable must not stop its service. */
import { expect, test } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { StoreDamagedError } from '../../src/storage/store.ts';
import { fill, MINUTE, NO_ROOM, namesOf } from './support/parking.ts';
import { type Server, started } from './support/server.ts';

/** Gives each topic a retry, which a load of the topic must read. Then makes the tasks unreadable. */
async function makeUnreadable({ server, queue, store }: Server, topics: readonly string[], delayMs = 0): Promise<void> {
  await fill(queue, topics, 1, { priority: 9 });
  const tasks = await queue.lease({ topics, max: topics.length });
  await queue.settle({ release: tasks.map(({ leaseId }) => ({ leaseId, delayMs })) });
  await server.pass(10_000);
  for (const topic of topics) store.failTasksOf(topic, new StoreDamagedError('the first write of a task is missing'));
}

test('the scanner passes an unreadable topic with two logs whose prefix has become ordered', async () => {
  const { server, queue } = await started({ ...NO_ROOM, scanner: { intervalMs: 5_000 } });
  await fill(queue, ['p/damaged', 'p/healthy'], 1, { priority: 1 });
  await makeUnreadable(server, ['p/damaged']);
  await queue.configure('p/*', { ordered: true });
  await server.pass(MINUTE);
  expect((await queue.cursors('p/healthy')).scanner.lastPass!.startedAt).toBeGreaterThan(server.clock.now - 30_000);
});

test('the timer reader passes a page of unreadable topics', async () => {
  const { server, queue } = await started(NO_ROOM);
  await queue.enqueue('healthy', { payload: 1, delayMs: 2 * MINUTE });
  await makeUnreadable(server, namesOf('damaged/', KNOBS.timerPageRows), MINUTE);
  await server.pass(3 * MINUTE);
  expect(queue.status().ready).toBe(1);
});

test('the feeder passes a page of unreadable topics', async () => {
  const { server, queue } = await started(NO_ROOM);
  await queue.enqueue('healthy', { payload: 1, priority: 9 });
  await makeUnreadable(server, namesOf('damaged/', KNOBS.indexPageTopics / 2));
  expect(await queue.lease()).toMatchObject([{ topic: 'healthy' }]);
});

test('a purge of a prefix purges the readable topics, and then reports an unreadable one', async () => {
  const { server, queue } = await started(NO_ROOM);
  await queue.enqueue('healthy', { payload: 1 });
  await makeUnreadable(server, ['damaged']);
  await expect(queue.purge('*')).rejects.toMatchObject({ code: 'topic-damaged' });
  expect((await queue.topic('healthy')).counts.ready).toBe(0);
});
