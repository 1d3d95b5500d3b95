/** The feeder rightly passes over some ordered topics. The scanner must not mistake that for a lost wake-up. */
import { expect, test, vi } from 'vitest';
import { Feeder } from '../../../src/engine/parking/feeder.ts';
import { TopicScan } from '../../../src/engine/queries/topic-scan.ts';
import { TYPICAL_TOPIC_BYTES } from '../../../src/engine/state/topic.ts';
import { StoreUnavailableError } from '../../../src/storage/store.ts';
import { fill, NO_ROOM, namesOf } from '../support/parking.ts';
import { started } from '../support/server.ts';

const scanner = { intervalMs: 20_000 };

test.each([
  ['a dead letter', { dead: true }],
  ['a retry in another log', { delayMs: 3_600_000 }],
])('a pass finds no fault in an evicted topic that waits for %s', async (_cause, nack) => {
  const { server, queue } = await started({ ...NO_ROOM, scanner });
  await fill(queue, ['t/0'], 1, { priority: 9 });
  await queue.configure('t/*', { ordered: true, stopAtDead: true });
  await fill(queue, ['t/0']);
  const [task] = await queue.lease();
  await queue.settle({ nack: [{ leaseId: task!.leaseId, ...nack }] });
  expect(await queue.lease()).toEqual([]);
  await server.pass(60_000);
  const { loads } = queue.status();
  await server.pass(60_000);
  expect(queue.status()).toMatchObject({ loads, repairs: 0 });
});

test('the scanner recovers a lost wake-up of an evicted topic that no longer stops at its dead letter', async () => {
  const { server, queue } = await started({ ...NO_ROOM, scanner });
  await queue.configure('t/*', { ordered: true, stopAtDead: true });
  await fill(queue, ['t/0'], 2);
  const [task] = await queue.lease();
  await queue.settle({ nack: [{ leaseId: task!.leaseId, dead: true }] });
  expect(await queue.lease()).toEqual([]);
  const wake = vi.spyOn(Feeder.prototype, 'onSettingsChanged').mockResolvedValue();
  await queue.configure('t/*', { stopAtDead: false });
  wake.mockRestore();
  await server.pass(20_000);
  expect(queue.status().repairs).toBe(1);
  expect(await queue.lease()).toHaveLength(1);
});

test('a parked topic that the prefix walker has not reached yet causes no repair', async () => {
  const server = await started();
  await fill(server.queue, namesOf('other/', 30));
  await fill(server.queue, ['t/0'], 1, { priority: 9 });
  const queue = await server.restart({ topicBytes: 20 * TYPICAL_TOPIC_BYTES, scanner });
  await queue.cursors('t/0');
  const read = server.store.read.bind(server.store);
  server.store.read = (table, keys) =>
    table === 'prefixWalk' ? Promise.reject(new StoreUnavailableError('too slow')) : read(table, keys);
  await queue.configure('t/*', { ordered: true });
  expect(await queue.lease({ topics: ['t/*'], priorities: [9] })).toEqual([]);
  await server.pass(60_000);
  expect(queue.status().repairs).toBe(0);
});

test('the scanner counts no repair of a topic whose settings have changed since its check', async () => {
  const { server, queue } = await started({ ...NO_ROOM, scanner });
  await fill(queue, ['t/0']);
  await server.pass(1_000);
  // Hides the running change from the check, as if it began just after it. So only the repair can notice it.
  vi.spyOn(TopicScan.prototype, 'isRescheduling').mockReturnValue(false);
  let changes = 0;
  const check = vi.spyOn(Feeder.prototype, 'hasPassedOver').mockImplementation(() => {
    void queue.configure('t/*', { maxAttempts: ++changes });
    return true;
  });
  await server.pass(20_000);
  check.mockRestore();
  expect(changes).toBeGreaterThan(2);
  expect(queue.status().repairs).toBe(0);
});

test.each([
  [{ ordered: true }, { ordered: false }],
  [{ blockedUntil: 2e12 }, { blockedUntil: null }],
  [{ cooldownMs: 86_400_000 }, { cooldownMs: null }],
])("the scanner recovers a lost wake-up of an evicted topic that overrides its prefix's %j", async (inherited, own) => {
  const { server, queue } = await started({ ...NO_ROOM, scanner });
  await queue.configure('t/0', own);
  await fill(queue, ['t/0'], 2);
  const [task] = await queue.lease();
  await queue.settle({ nack: [{ leaseId: task!.leaseId, delayMs: 3_000_000 }] });
  await queue.configure('t/*', { ...inherited, paused: true });
  await server.pass(1_000);
  expect(await queue.lease()).toEqual([]);
  const wake = vi.spyOn(Feeder.prototype, 'onSettingsChanged').mockResolvedValue();
  await queue.resume('t/*');
  wake.mockRestore();
  await server.pass(20_000);
  expect(queue.status().repairs).toBe(1);
  expect(await queue.lease()).toHaveLength(1);
});
