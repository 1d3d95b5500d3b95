/** Tests the queries that scan all topics, with more topics than one step of a scan covers. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { openQueue } from '../../src/open.ts';
import { allPages } from '../support/pages.ts';
import { tasksOf } from '../support/queue.ts';
import { times } from '../support/times.ts';

const TOPICS = 11_000;
const nameOf = (index: number): string => `t${(index * 7_919) % TOPICS}`;

let queue: Queue;
beforeAll(async () => {
  queue = await openQueue({ store: 'sqlite::memory:' });
  for (let at = 0; at < TOPICS; at += 1_000) {
    await Promise.all(times(1_000, (index) => queue.enqueue(nameOf(at + index), { payload: index })));
  }
});
afterAll(() => queue.stop());

test('pages go through all names in their order, each once', async () => {
  const pages = await allPages((from) => queue.topics({ limit: 1_000, ...from }));
  const names = pages.flatMap((page) => page.topics.map(({ topic }) => topic));
  expect(names).toEqual(times(TOPICS, (index) => `t${index}`).sort());
  const some = await queue.topics({ prefix: 't109', limit: 5 });
  expect(some.topics.map(({ topic }) => topic)).toEqual(['t109', 't1090', 't10900', 't10901', 't10902']);
  expect(some.after).toBe('t10902');
});

test('the busiest topics come first, and the scan does not block other calls', async () => {
  for (const [index, count] of [300, 5, 40].entries()) {
    await queue.enqueue(`t${index}`, tasksOf(count));
  }
  let turns = 0;
  let isLooking = true;
  const turn = (): void => {
    turns++;
    if (isLooking) setImmediate(turn);
  };
  setImmediate(turn);
  const busiest = await queue.busiest();
  isLooking = false;
  expect(turns).toBeGreaterThanOrEqual(2);
  expect(busiest).toHaveLength(20);
  expect(busiest.slice(0, 4).map(({ topic, counts }) => [topic, counts.ready])).toEqual([
    ['t0', 301],
    ['t2', 41],
    ['t1', 6],
    [expect.any(String), 1],
  ]);
  expect(queue.status()).toMatchObject({
    activeTopics: TOPICS,
    ready: TOPICS + 345,
    oldestReadyMs: expect.any(Number),
  });
});
