/** Searches whose rows are costly must not delay other calls (Q10). */
import { expect, test } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { tasksOf } from '../support/queue.ts';
import { Server } from './support/server.ts';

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
  const queue = await new Server().start({ soon: setImmediate, monotonic: () => (time += stepMs) });
  for (const topic of TOPICS) await queue.enqueue(topic, tasksOf(TASKS, { maxAttempts: 1 }));
  const leased = await queue.lease({ max: 100, maxPerTopic: TASKS });
  await queue.settle({ nack: leased.map(({ leaseId }) => ({ leaseId, reason: 'broken' })) });

  stepMs = 10;
  let isDone = false;
  const reads = Promise.all(TOPICS.map((topic) => read(queue, topic))).finally(() => (isDone = true));
  let turns = 0;
  for (; !isDone; turns++) await new Promise(setImmediate);
  await reads;
  expect(turns).toBeGreaterThanOrEqual(TOPICS.length * TASKS);
});
