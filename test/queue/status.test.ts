/** Tests the figures on waiting tasks and leases in a server's status. */
import { expect } from 'vitest';
import { ackAll, nackNext, testQueue } from '../support/queue.ts';
import { tempFile } from '../support/temp.ts';
import { test } from './fixtures.ts';

test('how long the oldest ready task has waited, at the most', async ({ queue, env }) => {
  const oldest = () => queue.status().oldestReadyMs;
  expect(oldest()).toBeNull();
  await queue.enqueue('a', { payload: 1 });
  await env.advance(5_000);
  await queue.enqueue('b', { payload: 2 });
  await env.advance(1_000);
  expect(oldest()).toBe(6_000);
  await ackAll(queue, await queue.lease({ topics: ['a'] }));
  expect(oldest()).toBe(1_000);
  await ackAll(queue, await queue.lease());
  expect(oldest()).toBeNull();
  await queue.enqueue('a', { payload: 3 });
  expect(oldest()).toBe(0);
});

test('a retry waits from when it came back; dead letters do not wait', async ({ queue, env }) => {
  await queue.configure('t', { maxAttempts: 2 });
  await queue.enqueue('t', { payload: 1 });
  await env.advance(5_000);
  await nackNext(queue, { delayMs: 0 });
  await env.advance(2_000);
  expect(queue.status().oldestReadyMs).toBe(2_000);
  await nackNext(queue);
  await env.advance(2_000);
  expect(queue.status()).toMatchObject({ dead: 1, oldestReadyMs: null });
});

test('is known after a restart', async () => {
  const { queue, env, restart } = await testQueue({ path: tempFile() });
  await queue.enqueue('t', { payload: 1 });
  await env.advance(3_000);
  await queue.enqueue('t', { payload: 2 });
  await env.advance(2_000);
  expect((await restart()).status().oldestReadyMs).toBe(5_000);
});

test('the number of open leases follows leases, settlements and expiries', async ({ queue, env }) => {
  const held = (): number => queue.status().leased;
  expect(held()).toBe(0);
  const inputs = Array.from({ length: 8 }, (_, n) => ({ payload: n, messageId: `m${n}` }));
  await queue.enqueue('t', inputs);
  await queue.configure('t', { maxAttempts: 1 });
  const tasks = await queue.lease({ max: 8, leaseMs: 10_000 });
  expect(held()).toBe(8);
  const [acked, nacked, released, dead, cancelled, extended] = tasks;
  await queue.settle({ ack: [{ leaseId: acked!.leaseId }] });
  expect(held()).toBe(7);
  await queue.settle({ release: [{ leaseId: released!.leaseId }] });
  expect(held()).toBe(6);
  await queue.settle({ nack: [{ leaseId: nacked!.leaseId, delayMs: 60_000 }] });
  expect(held()).toBe(5);
  await queue.settle({ nack: [{ leaseId: dead!.leaseId, dead: true }] });
  expect(held()).toBe(4);
  await queue.cancel('t', cancelled!.id);
  expect(held()).toBe(3);
  await queue.settle({ ack: [{ leaseId: acked!.leaseId }], extend: [{ leaseId: extended!.leaseId, leaseMs: 60_000 }] });
  expect(held()).toBe(3);
  await env.advance(15_000);
  // Two leases have expired.
  expect(held()).toBe(1);
  expect(await queue.lease({ max: 8 })).toHaveLength(1);
  expect(held()).toBe(2);
});
