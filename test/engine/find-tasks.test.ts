/** Lists of tasks across topics, and the overview. */
import { expect, onTestFinished } from 'vitest';
import { systemEnvironment } from '../../src/api/environment.ts';
import type { Queue, ScannedTasks } from '../../src/api/queue.ts';
import { shortIdOf } from '../../src/core/short-id.ts';
import { mergeScans, mergeSums } from '../../src/engine/queries/merge-answers.ts';
import { openLocalQueue } from '../../src/open.ts';
import { allPages } from '../support/pages.ts';
import { ackAll, ackNext, tasksOf } from '../support/queue.ts';
import { test } from './support/fixtures.ts';
import { started } from './support/server.ts';

const addHosts = (queue: Queue, hosts: number) =>
  Promise.all(Array.from({ length: hosts }, (_, host) => queue.enqueue(`crawl/${host}`, tasksOf(2))));

const idsOf = (pages: readonly ScannedTasks[]) => pages.flatMap(({ tasks }) => tasks.map(({ id }) => id));

test('the latest tasks include a small topic, a low priority, and a burst in one topic', async ({ server, queue }) => {
  await addHosts(queue, 300);
  await queue.enqueue('mail', tasksOf(100, { priority: 9 }));
  await server.pass(20_000);
  const burst = await queue.enqueue('mail', tasksOf(30));
  const small = await queue.enqueue('small', [{ payload: 1 }]);
  const { tasks } = await queue.findTasks({ limit: 31 });
  expect(tasks.map(({ id }) => id).sort()).toEqual([...burst, ...small].map(({ id }) => id).sort());
});

test('a long log gets the budget that short ones leave, and a backlog hides no completed task', async ({ queue }) => {
  await addHosts(queue, 200);
  const [first] = await queue.enqueue('mail', [{ payload: 'to ada' }]);
  for (let batch = 0; batch < 6; batch++) await queue.enqueue('mail', tasksOf(1_000));
  await ackNext(queue, { topics: ['mail'] });
  const found = [{ id: first!.id }];
  const spoken = shortIdOf(first!.id!).replace('-', '').replaceAll('0', 'o').replaceAll('1', 'l');
  expect((await queue.findTasks({ contains: spoken })).tasks).toMatchObject(found);
  expect((await queue.tasks('mail', { state: 'done', order: 'newest' })).tasks).toMatchObject(found);
});

test('Q10: a scan finds a task in any topic, in pages of bounded work', async ({ queue }) => {
  await addHosts(queue, 600);
  const [task] = await queue.enqueue('crawl/~last', [{ payload: 1 }]);
  const pages = await allPages((after) => queue.scanTasks({ contains: task!.id!, ...after }));
  expect(idsOf(pages)).toEqual([task!.id]);
  expect(pages.map(({ searchedTasks }) => searchedTasks)).toEqual([1_000, 201]);
});

test('a scan of several servers lists each task once', async () => {
  const queues = [(await started()).queue, (await started()).queue];
  for (let topic = 0; topic < 6; topic++) await queues[topic % 2]!.enqueue(`t/${topic}`, tasksOf(1 + 3 * topic));
  const pages = await allPages(async (after) =>
    mergeScans(await Promise.all(queues.map((queue) => queue.scanTasks({ limit: 4, ...after })))),
  );
  const found = pages.flatMap(({ tasks }) => tasks.map(({ topic, id }) => topic + id));
  expect([found.length, new Set(found).size]).toEqual([51, 51]);
  const topics = pages.flatMap(({ tasks }) => tasks.map(({ topic }) => topic));
  expect(topics).toEqual(topics.toSorted());
});

test('a forged cursor opens no topic outside of the prefixes of a key', async ({ queue }) => {
  for (const topic of ['a/secret', 'b/mine', 'c/secret']) await queue.enqueue(topic, { payload: 1 });
  const { tasks } = await queue.scanTasks({ after: '0-9~a/secret' }, ['b/']);
  expect(tasks).toMatchObject([{ topic: 'b/mine' }]);
  await expect(queue.scanTasks({ after: 'b/mine' })).rejects.toMatchObject({ code: 'invalid-input' });
});

test('the sums of an overview agree with its topics, also if its ranking is cached', async () => {
  // The clock runs only during the first ranking, so that ranking stays cached.
  let [ms, step] = [0, 0];
  const monotonic = (): number => {
    ms += step;
    return ms;
  };
  const environment = { ...systemEnvironment(), monotonic };
  const queue = await openLocalQueue({ store: 'sqlite::memory:', environment });
  onTestFinished(() => queue.stop());
  for (let round = 1; round <= 5; round++) {
    await queue.enqueue('mail/a', { payload: round });
    step = round === 1 ? 100 : 0;
    const { counts, topics } = await queue.overview();
    step = 0;
    const all = [counts, topics.ready[0]!.counts, topics.oldest[0]!.counts];
    expect(all.map(({ ready }) => ready)).toEqual([round, round, round]);
  }
});

test('the sums of a prefix are a lower bound if the sample of one server lacks it', async () => {
  const [{ queue }, empty] = [await started(), await started()];
  await queue.enqueue('c/a/1', { payload: 1 });
  const [own, other] = await Promise.all([queue, empty.queue].map((one) => one.overview({ prefix: 'c/' })));
  const merged = (isSampled: boolean) => mergeSums([own!, { ...other!, isSampled }]).prefixes;
  expect([...merged(false), ...merged(true)]).toMatchObject([{ isLowerBound: false }, { isLowerBound: true }]);
});

test('a scan across servers goes on at the first name in the order of the store', () => {
  const pageUpTo = (topic: string) => ({ tasks: [], searchedTasks: 0, after: `~${topic}` });
  expect(mergeScans([pageUpTo('😀'), pageUpTo('ｱ')]).after).toBe('~ｱ');
});

test.each(['oldest', 'newest'] as const)('completed tasks and a backlog hide no open task, %s first', async (order) => {
  const { queue } = await started();
  const lease = (max: number) => queue.lease({ topics: ['mail'], max });
  for (let batch = 0; batch < 13; batch++) await queue.enqueue('mail', tasksOf(1_000));
  const open = [...(await lease(3))];
  for (let batch = 0; batch < 6; batch++) await ackAll(queue, await lease(1_000));
  open.push(...(await lease(3)));
  const [leased, delayed, ready] = [0, 1, 2].map((index) => [open[index]!, open[index + 3]!]);
  await queue.settle({
    nack: delayed!.map(({ leaseId }) => ({ leaseId, delayMs: 600_000 })),
    release: ready!.map(({ leaseId }) => ({ leaseId })),
  });
  const ids = (tasks: readonly { id: string }[]) => tasks.map(({ id }) => id).sort();
  expect(ids((await queue.tasks('mail', { state: 'leased', order })).tasks)).toEqual(ids(leased!));
  expect(ids((await queue.tasks('mail', { state: 'delayed', order })).tasks)).toEqual(ids(delayed!));
  const pages = await allPages((from) => queue.tasks('mail', { state: 'ready', order, limit: 1_000, ...from }));
  expect(pages.map(({ tasks }) => tasks.length)).toEqual([...Array(6).fill(1_000), 996]);
  const listed = pages.flatMap(({ tasks }) => ids(tasks));
  expect(new Set(listed).size).toBe(6_996);
  expect(listed).toEqual(expect.arrayContaining(ids(ready!)));
});

// The sums and the topics of an overview come from one moment.
test('an overview has current sums and a current order, although its ranking is cached', async () => {
  // Each reading of this clock takes 100 ms, so each scan is slow enough to be cached.
  let ms = 0;
  const { queue } = await started({ monotonic: () => (ms += 100) });
  await queue.enqueue('shop/mail/a', tasksOf(2));
  await queue.enqueue('shop/mail/b', tasksOf(1));
  await queue.overview({ prefix: 'shop/' });
  await queue.enqueue('shop/mail/b', tasksOf(4));
  expect(await queue.overview({ prefix: 'shop/' })).toMatchObject({
    counts: { ready: 7 },
    prefixes: [{ prefix: 'shop/mail/', counts: { ready: 7 } }],
    topics: { ready: [{ counts: { ready: 5 } }, { counts: { ready: 2 } }] },
  });
});
