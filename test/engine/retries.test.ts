import { setImmediate } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { Server } from './support/server.ts';

test('a task that its worker keeps releasing does not starve other retries (Q5)', async () => {
  const server = new Server();
  const queue = await server.start();
  await queue.enqueue('t', [{ payload: 'a' }, { payload: 'b' }]);
  const delivered = [];
  for (const max of [2, 1, 1, 1, 1]) {
    for (const { leaseId, payload } of await queue.lease({ max })) {
      delivered.push(payload);
      await server.pass(10);
      await queue.settle({ release: [{ leaseId }] });
    }
  }
  expect(delivered.join('')).toBe('ababab');
});

test('a topic keeps a bounded number of retries in memory, and a load of them lets other calls run (Q10)', async () => {
  const server = new Server();
  const queue = await server.start();
  for (const priority of [1, 2, 3]) {
    await queue.enqueue('t', Array(1_000).fill({ payload: 1, priority }));
    const tasks = await queue.lease({ max: 1_000 });
    await queue.settle({ nack: tasks.map(({ leaseId }) => ({ leaseId, delayMs: 60_000 })) });
  }
  const { priorities } = await queue.cursors('t');
  expect(priorities.reduce((sum, { lag }) => sum + lag, 0)).toBe(KNOBS.retriesInPlace);
  await queue.stop();
  let isBusy = false;
  let turns = 0;
  const turn = async (): Promise<void> => {
    await setImmediate();
    isBusy = false;
    turns++;
  };
  const yieldToEventLoop = (): Promise<void> | null => {
    if (isBusy) return turn();
    isBusy = true;
    return null;
  };
  await server.start({ yieldToEventLoop });
  expect(turns).toBeGreaterThanOrEqual(KNOBS.retriesInPlace / KNOBS.readAheadTasks - 1);
  await server.queue.stop();
});
