/** Whatever an index has lost, all tasks arrive. It does not matter whether the scanner or a call meets the topic first. */
import { describe, expect, test, vi } from 'vitest';
import type { LeaseRequest } from '../../../src/api/queue.ts';
import { IndexEntries } from '../../../src/engine/parking/index-entries.ts';
import { TimerReader } from '../../../src/engine/parking/timer-reader.ts';
import { TimerQueue } from '../../../src/engine/scheduling/timer-queue.ts';
import { TYPICAL_TOPIC_BYTES } from '../../../src/engine/state/topic.ts';
import { IndexTables } from '../../../src/storage/cassandra/index-tables.ts';
import { PartitionUnavailableError } from '../../../src/storage/store.ts';
import { inCluster } from '../../simulation/story.ts';
import { setKnobs } from '../../simulation/world/knobs.ts';
import { fill, NO_ROOM, namesOf } from '../support/parking.ts';
import { started } from '../support/server.ts';

const FAR = 2 ** 45;
const LOSSES = [
  ['checkpoint', { lane: null, listedAt: null }],
  ['checkpoint', { lane: 3 }],
  ['checkpoint', { listedAt: -1 }],
  ['checkpoint', { timerAt: null }],
  ['checkpoint', { timerAt: FAR }],
  ['checkpoint', { lane: null, listedAt: null, timerAt: null }],
  ['prefixCount', { lanes: 0 }],
  ['prefixCount', { timersFrom: FAR }],
  ['prefixCount', { lanes: 0, timersFrom: null, topics: 0, ready: 0, delayed: 0, leased: 0 }],
] as const;
const MEMORIES = { ample: {}, 'too little for a warm-up': { topicBytes: 3 * TYPICAL_TOPIC_BYTES - 1 }, none: NO_ROOM };
const REQUESTS: readonly LeaseRequest[] = [
  { topics: ['p/*'] },
  { order: 'priority' },
  { topics: ['p/ready', 'p/leased', 'p/delayed'] },
];

describe.each(Object.entries(MEMORIES))('memory: %s', (_name, memory) => {
  test.each(LOSSES)('each %s has %j', async (table, patch) => {
    for (const [request, isRead] of REQUESTS.flatMap((one) => [[one, false] as const, [one, true] as const])) {
      const server = await started();
      await server.queue.enqueue('p/leased', [{ payload: 1 }, { payload: 2 }]);
      await server.queue.lease();
      await server.queue.enqueue('p/ready', { payload: 3, priority: 9 });
      await server.queue.enqueue('p/delayed', { payload: 4, delayMs: 20_000 });
      await server.queue.stop();
      for (const row of await server.openStore({}).scan(table, null, 100)) server.damage(table, row, () => patch);

      const queue = await server.start({ ...memory, scanner: { intervalMs: 30_000 } });
      if (isRead) for (const name of ['ready', 'leased', 'delayed']) await queue.cursors(`p/${name}`);
      const payloads: unknown[] = [];
      for (let round = 0; round < 10 && payloads.length < 4; round++, await server.pass(25_000))
        payloads.push(...(await queue.lease({ ...request, max: 10, leaseMs: 600_000 })).map(({ payload }) => payload));
      expect.soft(payloads.sort(), JSON.stringify({ request, isRead })).toEqual([1, 2, 3, 4]);
      await queue.stop();
    }
  });
});

test.each([{}, { delayMs: 3_600_000 }])(
  'the scanner restores the entries of a resident topic with %j',
  async (task) => {
    const { server, queue } = await started({ scanner: { intervalMs: 30_000 } });
    const update = vi.spyOn(IndexEntries.prototype, 'update').mockImplementation(() => {});
    await queue.enqueue('t', { payload: 1, ...task });
    update.mockRestore();
    await server.pass(100_000);
    expect.soft((await queue.cursors('t')).scanner.repairs.indexEntries).toBe(1);
    const restarted = await server.restart({}, 3_600_000);
    await server.pass(1_000);
    expect(await restarted.lease()).toHaveLength(1);
  },
);

test.each(['lease', 'retry'])('the scanner counts the lost timer of a %s in a log with a later timer', async (kind) => {
  const { server, queue } = await started();
  await queue.enqueue('t', { payload: 1, ttlMs: 86_400_000 });
  const update = vi.spyOn(IndexEntries.prototype, 'update').mockImplementation(() => {});
  const [task] = await queue.lease({ leaseMs: 5_000 });
  if (kind === 'retry') await queue.settle({ nack: [{ leaseId: task!.leaseId, delayMs: 5_000 }] });
  update.mockRestore();
  const restarted = await server.restart({ ...NO_ROOM, scanner: { intervalMs: 30_000 } });
  await server.pass(100_000);
  expect(restarted.status()).toMatchObject({ ready: 1, repairs: 1 });
});

test('an outdated report of a stalled task causes no repair', async () => {
  const { server, queue } = await started();
  await queue.enqueue('t', { payload: 1 });
  const [task] = await queue.lease();
  await queue.settle({ nack: [{ leaseId: task!.leaseId, delayMs: 600_000 }] });
  const restarted = await server.restart(NO_ROOM);
  const rescued = restarted.rescue([
    { topic: 't', tier: 5, stalledIds: [0], isCursorStuck: false, isUnindexed: false },
  ]);
  await server.settle();
  await Promise.all([rescued, server.pass(10_000)]);
  expect(restarted.status().repairs).toBe(0);
});

test('a lost row of the active index counts as one repair, although the feeder has missed its topic too', () => {
  const budgets = { cacheBytes: 0, spareTopics: 0, recordsHistory: false, scanner: { intervalMs: 20_000 } };
  return inCluster({ shards: 2, servers: 1, topicBytes: 0, budgets }, async ({ queue, loop, servers }) => {
    const write = vi.spyOn(IndexTables.prototype, 'write').mockResolvedValue();
    await queue.enqueue('t', { payload: 1 });
    await loop.sleep(5_000);
    write.mockRestore();
    expect(await queue.lease()).toEqual([]);
    await loop.sleep(30_000);
    expect(await queue.lease()).toHaveLength(1);
    expect(queue.status().repairs).toBe(1);
    expect(servers.violations.splice(0)).toEqual([expect.stringContaining('indexEntries')]);
  });
});

test.each([false, true])('the timer reader returns to a skipped topic; its retry timer is lost: %s', async (isLost) => {
  const { server, queue } = await started({ ...NO_ROOM, scanner: { intervalMs: 20_000 } });
  await queue.enqueue('t', { payload: 1, delayMs: 5_000 });
  const read = vi.spyOn(server.store, 'readRange').mockRejectedValue(new PartitionUnavailableError('no quorum'));
  await server.pass(40_000);
  const set = isLost ? vi.spyOn(TimerQueue.prototype, 'set').mockReturnValue() : null;
  await server.pass(10_000);
  set?.mockRestore();
  read.mockRestore();
  await queue.enqueue('later', { payload: 2, delayMs: 3_600_000 });
  await server.pass(60_000);
  expect(queue.status()).toMatchObject({ ready: 1, repairs: Number(isLost) });
});

test('the scanner ends a pause of the timer reader whose system timer was lost', async () => {
  setKnobs({ serviceBacklog: 1 });
  const server = await started();
  await fill(server.queue, namesOf('t/', 900), 1, { delayMs: 1_000 });
  const timer = vi.fn(server.clock.environment.timer);
  vi.spyOn(TimerReader.prototype, 'notePause').mockImplementationOnce(() => timer.mockReturnValueOnce(() => {}));
  const queue = await server.restart({ ...NO_ROOM, scanner: {}, soon: setImmediate, timer }, 2_000);
  for (let turn = 0; turn < 300; turn++) await server.pass(100);
  expect(queue.status()).toMatchObject({ ready: 900, repairs: 1 });
});
