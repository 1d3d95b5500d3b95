import { expect, test, vi } from 'vitest';
import { RECORD_RUNS_MS } from '../../../src/core/bounds.ts';
import { TimerQueue } from '../../../src/engine/scheduling/timer-queue.ts';
import { started } from '../support/server.ts';

const SCHEDULE = { topic: 'ticks', pattern: '* * * * *', payload: 1 };

/** Starts a server whose schedule has no timer, and runs it until the rescuer has made its first check. */
async function afterLostTimer() {
  const { server, queue } = await started({ recordsHistory: true });
  await server.settle();
  const set = vi.spyOn(TimerQueue.prototype, 'set').mockReturnValue();
  await queue.setSchedule('tick', SCHEDULE);
  set.mockRestore();
  await server.pass(RECORD_RUNS_MS + 1_000);
  expect(queue.status().firings).toBe(0);
  return server;
}

test("the rescuer replaces a schedule's lost timer", async () => {
  const { server, queue } = await afterLostTimer();
  await server.pass(RECORD_RUNS_MS + 10_000);
  expect(queue.status()).toMatchObject({ repairs: 1, firings: 5, firingsMissed: 3 });
});

test('a schedule that is deleted between the two checks causes no repair', async () => {
  const { server, queue } = await afterLostTimer();
  await queue.deleteSchedule('tick');
  await server.pass(10_000);
  expect(queue.status().repairs).toBe(0);
});

test('a schedule that waits for room in a full store causes no repair', async () => {
  const { server, queue } = await started({ recordsHistory: true });
  await queue.setSchedule('tick', SCHEDULE);
  vi.spyOn(server.store, 'isFull').mockReturnValue(true);
  await server.pass(RECORD_RUNS_MS + 10_000);
  expect(queue.status()).toMatchObject({ repairs: 0, firings: 0 });
});
