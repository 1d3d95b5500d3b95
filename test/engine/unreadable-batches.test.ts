/** An evicted topic whose open tasks are unreadable cannot be loaded. It must not hold up services or other topics. */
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

test('an enqueue into an unreadable topic stores the tasks of its other topics', async () => {
  const { server, queue } = await started(NO_ROOM);
  await makeUnreadable(server, ['damaged']);
  const results = await queue.enqueueMany(['damaged', 'healthy'].map((topic) => ({ topic, payload: 1 })));
  expect(results).toMatchObject([{ code: 'topic-damaged' }, { id: expect.any(String) }]);
});

test('a lease call that names an unreadable topic gets the tasks of its other topics', async () => {
  const { server, queue } = await started(NO_ROOM);
  await queue.enqueue('healthy', { payload: 1 });
  await makeUnreadable(server, ['damaged']);
  await expect(queue.lease({ topics: ['damaged'] })).rejects.toThrow('the first write of a task is missing');
  const topics = ['damaged', 'healthy'];
  expect(await queue.ready({ topics, waitMs: 1_000 })).toContain(1);
  await server.pass(MINUTE);
  expect(await queue.lease({ topics })).toMatchObject([{ topic: 'healthy' }]);
});

test('a topic that becomes unreadable in the line of a feed holds up no other topic', async () => {
  const { server, queue, store } = await started(NO_ROOM);
  await fill(queue, ['a', 'b', 'c']);
  const [task] = await queue.lease({ topics: ['b'] });
  await queue.settle({ release: [{ leaseId: task!.leaseId }] });
  await server.pass(10_000);
  expect(await queue.lease()).toMatchObject([{ topic: 'a' }]);
  await server.pass(10_000);
  store.failTasksOf('b', new StoreDamagedError('the first write of a task is missing'));
  expect(await queue.lease().catch(() => queue.lease())).toMatchObject([{ topic: 'c' }]);
});

test('a call that joins the load of a batch does not fail for an unreadable topic of that batch', async () => {
  const { server, queue } = await started(NO_ROOM);
  await queue.enqueue('healthy', { payload: 1 });
  await makeUnreadable(server, ['damaged']);
  const leasing = queue.lease({ topics: ['damaged', 'new'] });
  await expect(queue.enqueue('new', { payload: 1 })).resolves.toMatchObject({ id: expect.any(String) });
  await leasing;
});
