/** The calls for a task do not grow with the number of servers. The times here are simulated. */
import { expect, test } from 'vitest';
import { measureFanOut } from '../simulation/fan-out.ts';

test.each([8, 32, 64])('among %i servers, a task causes few calls', async (servers) => {
  const figures = await measureFanOut(servers);
  console.log({ servers, ...figures });
  // Only the enqueue is passed on.
  expect(figures.everywhere).toBeLessThanOrEqual(1);
  // The enqueue, the answer of a watch, the lease and the ack. Some tasks cause a second report or an empty lease.
  expect(figures.atTwo).toBeLessThanOrEqual(4);
  expect(figures.byPriority).toBeLessThanOrEqual(3);
  expect(figures.pastBusyMs).toBeLessThan(400);
});
