/** No call of an embedded queue starves timers, other calls or other topics. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { openQueue, type Queue } from '../../src/index.ts';
import { nackAll, tasksOf } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { fill, work } from './support/parking.ts';
import { Server, started } from './support/server.ts';

async function opened(): Promise<Queue> {
  const queue = await openQueue({ store: 'sqlite::memory:' });
  onTestFinished(() => queue.stop());
  return queue;
}

/** Ends a loop of calls that starves timers, so that the test fails instead of hanging. */
const GIVE_UP_MS = 20_000;

test('a loop of calls lets timers through, whatever it calls', async () => {
  const queue = await opened();
  const { id } = await queue.enqueue('t', { payload: 1, messageId: 'm', delayMs: 3_600_000 });
  await queue.setSchedule('s', { topic: 't', pattern: '0 3 * * *', payload: 1 });
  const calls: Readonly<Record<string, () => Promise<unknown>>> = {
    enqueue: () => queue.enqueue('t', { payload: 1, messageId: 'm' }),
    lease: () => queue.lease(),
    settle: () => queue.settle({ ack: [] }),
    task: () => queue.task('t', id!),
    taskByMessageId: () => queue.taskByMessageId('t', 'm'),
    tasks: () => queue.tasks('t'),
    reschedule: () => queue.reschedule('t', id!, { priority: 4 }),
    configure: () => queue.configure('t', { leaseMs: 7_000 }),
    topic: () => queue.topic('t'),
    topics: () => queue.topics(),
    cursors: () => queue.cursors('t'),
    why: () => queue.why('t'),
    redrive: () => queue.redrive('t'),
    drained: () => queue.drained('t', { timeoutMs: 0 }),
    schedule: () => queue.schedule('s'),
    schedules: () => queue.schedules(),
    busiest: () => queue.busiest(),
    readiness: () => queue.readiness(),
    refused: () => queue.task('t', 'none').catch(() => null),
  };
  for (const [name, call] of Object.entries(calls)) {
    let isOver = false;
    const timer = setTimeout(() => {
      isOver = true;
    }, 1);
    const since = performance.now();
    while (!isOver && performance.now() - since < GIVE_UP_MS) await call();
    clearTimeout(timer);
    expect(isOver, name).toBe(true);
  }
});

test('many long polls that abort together do not block the queue', async () => {
  const queue = await opened();
  const topics = times(1_000, (index) => `t${index}`);
  const callers = times(300, () => new AbortController());
  const polls = callers.map(({ signal }) => queue.lease({ topics, waitMs: 60_000, signal }));
  while (queue.status().waiting < polls.length) await queue.enqueue('other', { payload: 1 });
  const since = performance.now();
  for (const caller of callers) caller.abort();
  await queue.enqueue('t1', { payload: 'free' });
  expect(await Promise.all(polls)).toEqual(polls.map(() => []));
  // This would take half a minute if each abort scanned all other long polls.
  expect(performance.now() - since).toBeLessThan(GIVE_UP_MS / 2);
  expect(await queue.lease({ topics: ['t1'] })).toMatchObject([{ payload: 'free', attempt: 1 }]);
});

test.each([
  ['limits', 1_500, { maxInFlight: 1 }, {}],
  ['last attempts', 50, {}, { maxAttempts: 1 }],
])('a lease that only prefetches finds a topic behind others with %s', async (_reason, count, settings, task) => {
  const { queue } = await started();
  await queue.configure('skipped/*', settings);
  await Promise.all(times(count, (index) => queue.enqueue(`skipped/${index}`, { payload: 1, ...task })));
  await queue.enqueue('plain', [{ payload: 2 }, { payload: 3 }]);
  expect(await queue.lease({ max: 1, ahead: 1 })).toMatchObject([{ payload: 2 }]);
  expect(await queue.lease({ max: 1, ahead: 1, order: 'priority' })).toMatchObject([{ payload: 3 }]);
});

test.each([{}, { weight: 2 }, { maxInFlight: 1 }])(
  'Q8: an urgent worker takes no turn from others: %o',
  async (own) => {
    const [queue, topics] = [await new Server().start(), ['a', 'b', 'c']];
    await queue.configure('*', own);
    await fill(queue, topics, 20);
    const served: string[] = [];
    while (served.length < 12) {
      await queue.enqueue('a', { payload: 1, priority: 9 });
      await work(queue, 1, { priorities: [9] });
      served.push(...(await work(queue, 1)));
    }
    expect(served.sort().join('')).toBe('aaaabbbbcccc');
    await fill(queue, topics, 20, { priority: 9 });
    expect([...(await work(queue, 6, { priorities: [9] }))].sort().join('')).toBe('aabbcc');
  },
);

// Searches whose rows are costly must not delay other calls (Q10).
const TOPICS = ['a/1', 'a/2', 'a/3'];
const TASKS = 20;

test.each<[string, (queue: Queue, topic: string) => Promise<unknown>]>([
  ['tasks', (queue, topic) => queue.tasks(topic, { contains: 'absent' })],
  ['findTasks', (queue, prefix) => queue.findTasks({ prefix, contains: 'absent' })],
  ['scanTasks', (queue, prefix) => queue.scanTasks({ prefix, reason: 'absent' })],
  ['deadLetterSummary', (queue, prefix) => queue.deadLetterSummary({ prefix })],
  ['redrive', (queue, topic) => queue.redrive(topic, { reason: 'absent' })],
  ['discardDeadLetters', (queue, prefix) => queue.discardDeadLetters({ prefix, reason: 'absent' })],
])('concurrent calls of %s examine one slow row in each turn of the event loop', async (_, read) => {
  // Each look at the clock takes longer than a slice, so each row seems slow.
  let [time, stepMs] = [0, 0];
  const { queue } = await started({ soon: setImmediate, monotonic: () => (time += stepMs) });
  for (const topic of TOPICS) await queue.enqueue(topic, tasksOf(TASKS, { maxAttempts: 1 }));
  await nackAll(queue, await queue.lease({ max: 100, maxPerTopic: TASKS }), { reason: 'broken' });

  stepMs = 10;
  let isDone = false;
  const reads = Promise.all(TOPICS.map((topic) => read(queue, topic))).finally(() => (isDone = true));
  let turns = 0;
  for (; !isDone; turns++) await new Promise(setImmediate);
  await reads;
  expect(turns).toBeGreaterThanOrEqual(TOPICS.length * TASKS);
});

test("Q7: `order: 'priority'` takes no low priority while an expired task fills the search of a higher one", async () => {
  const server = await started();
  const { queue } = server;
  await queue.enqueue('a', { payload: 'expired', priority: 9, ttlMs: 200 });
  await queue.enqueue('b', { payload: 'low', priority: 1 });
  await queue.enqueue('c', { payload: 'urgent', priority: 9 });
  vi.spyOn(server.clock, 'now', 'get').mockReturnValue(server.clock.now + 300);
  expect(await queue.lease({ order: 'priority' })).toMatchObject([{ payload: 'urgent' }]);
});
