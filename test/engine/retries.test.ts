import { expect, vi } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { StepScheduler } from '../../src/engine/scheduling/step-scheduler.ts';
import { openRangesOf } from '../../src/engine/state/open-tasks.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { leasesOf, nackAll } from '../support/queue.ts';
import { test } from './support/fixtures.ts';
import { fill, MINUTE, namesOf, restart } from './support/parking.ts';
import { Server, started } from './support/server.ts';

test('a task that its worker keeps releasing does not starve other retries (Q5)', async ({ server, queue }) => {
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

test('retries in memory are bounded, and their load lets other calls run (Q10)', async ({ server, queue }) => {
  for (const priority of [1, 2, 3]) {
    await queue.enqueue('t', Array(1_000).fill({ payload: 1, priority }));
    await nackAll(queue, await queue.lease({ max: 1_000 }), { delayMs: 60_000 });
  }
  const { priorities } = await queue.cursors('t');
  expect(priorities.reduce((sum, { lag }) => sum + lag, 0)).toBe(KNOBS.retriesInPlace);
  await queue.stop();
  const turn = vi.spyOn(StepScheduler.prototype, 'turn');
  await server.start();
  expect(turn.mock.calls.length).toBeGreaterThanOrEqual(KNOBS.retriesInPlace / KNOBS.readAheadTasks - 1);
  await server.queue.stop();
});

test('rare retries do not make a load read the settled tasks between them', async () => {
  setKnobs({ openRanges: 8, openRangeGap: 2, retriesInPlace: 50 });
  const { server, queue } = await started();
  for (let round = 0; round < 40; round++) {
    await queue.enqueue('t', Array(30).fill({ payload: 1 }));
    const [failed, ...ack] = leasesOf(await queue.lease({ max: 30 }));
    await queue.settle({ ack, nack: [{ ...failed!, delayMs: 60_000 }] });
  }
  const [log] = await server.store.read('checkpoint', [{ topic: 't', tier: 5 }]);
  expect(openRangesOf(log!).reduce((sum, { from, to }) => sum + to - from, 0)).toBeLessThan(100);
});

test.each(['in a full cache', 'after a restart'])(
  'beside parked topics, retries leave their rows, %s',
  async (when) => {
    const server = new Server();
    const memory = { topicBytes: 500_000 };
    await fill(await server.start(memory), namesOf('other/', 600));
    const queue = when === 'after a restart' ? await restart(server, memory) : server.queue;
    await fill(queue, ['t'], 200);
    const tasks = await queue.lease({ topics: ['t'], max: 200 });
    await nackAll(queue, tasks, { delayMs: 60_000 });
    const [log] = await server.store.read('checkpoint', [{ topic: 't', tier: 5 }]);
    expect(log!.delayed).toBe(1);
  },
);

test('a server that inherits more leases than fit loads them as others end (Q10)', async () => {
  setKnobs({ stepBytes: 10_000, indexPageTopics: 20 });
  const server = new Server();
  await fill(await server.start(), namesOf('t/', 600));
  const tasks = await server.queue.lease({ max: 600, leaseMs: MINUTE });
  const queue = await restart(server);
  await server.pass(5_000);
  expect(queue.status().residentTopics).toBeLessThan(400);
  const reports = tasks.map(({ leaseId }) => ({ leaseId, leaseMs: MINUTE }));
  // The timer reader leaves room for calls. This call fills it.
  await queue.settle({ extend: reports.slice(0, 300) });
  const { extend } = await queue.settle({ extend: reports });
  expect([extend[0]!.ok, extend[599]!.ok]).toEqual([true, false]);
  expect(queue.status().residentTopics).toBeLessThan(400);
  await server.pass(2 * MINUTE);
  expect(queue.status()).toMatchObject({ leased: 0, ready: 600, repairs: 0 });
});
