/** The embedded queue validates input that bypasses the types, as the HTTP API does. */
import { expect } from 'vitest';
import type { LeaseRequest, SettleRequest } from '../../src/api/queue.ts';
import { Client } from '../../src/client/index.ts';
import { openQueue } from '../../src/index.ts';
import { started } from '../engine/support/server.ts';
import { testQueue } from '../support/queue.ts';
import { test } from './fixtures.ts';

// Bypasses the compiler, like a caller in plain JavaScript.
const untyped = <T>(value: unknown): T => value as T;

test.each<[input: unknown, message: RegExp]>([
  [{ topic: ['a'] }, /\/topic: "topic" is not a field of a lease request \(topics, max, .*\); for example: \{"topics"/],
  [{ topics: 'a' }, /\/topics: "a" is not an array; for example: \["mail\/example\.org"/],
  [{ topics: ['a'], leasems: 1 }, /\/leasems: "leasems" is not a field/],
  ['a', /"a" is not a lease request; for example/],
])('lease %j', async (input, message) => {
  const { queue } = await testQueue();
  await queue.enqueue('other', { payload: 1 });
  await expect(queue.lease(untyped<LeaseRequest>(input))).rejects.toThrow(message);
});

test.each<[input: unknown, message: RegExp]>([
  [{ ack: ['xx'] }, /\/ack\/0: "xx" is not an object with a lease id; for example: \{"leaseId"/],
  [{ ack: [{ leaseId: 'x', results: 1 }] }, /\/ack\/0\/results: "results" is not a field of an item of ack/],
  [{ acks: [] }, /\/acks: "acks" is not a field of a settle request \(ack, nack, extend, progress, release\)/],
  [{ nack: 'x' }, /\/nack: "x" is not an array; for example: \[\{"leaseId"/],
])('settle %j', async (input, message) => {
  const { queue } = await testQueue();
  await expect(queue.settle(untyped<SettleRequest>(input))).rejects.toThrow(message);
});

test.each<[input: unknown, message: RegExp]>([
  [undefined, /undefined is not an object with the address of the store; for example: \{"store"/],
  [{ store: 'sqlite::memory:', foo: 1 }, /options\/foo: "foo" is not a field of the options of a queue \(store, /],
])('openQueue %j', async (input, message) => {
  await expect(openQueue(untyped(input))).rejects.toThrow(message);
});

test('options of a client, of its subscribers and of its waits', async ({ queue }) => {
  expect(() => new Client(queue, untyped<object>({ retryMS: 5 }))).toThrow(
    /"retryMS" is not a field of a client's options/,
  );
  expect(() => new Client('http://127.0.0.1:1/?a=1')).toThrow(/without a query\); for example/);
  const client = new Client(queue);
  expect(() => client.subscriber('t', untyped({ lease: 1 }))).toThrow(
    /"lease" is not a field of a subscriber's options/,
  );
  const subscriber = client.subscriber('t');
  expect(() => subscriber.run(() => null, untyped({ concurency: 2 }))).toThrow(/"concurency" is not a field/);
  const handle = await client.publisher().publish('t', 1);
  await expect(handle.result(untyped({ timeout: 100 }))).rejects.toThrow(/"timeout" is not a field of a wait/);
  await client.close();
});

test('options are refused if they are no object, or have an unknown field or a mistyped flag', async ({ queue }) => {
  const { id } = await queue.enqueue('t', { payload: 1 });
  await expect(queue.cancel('t', id!, untyped('spam'))).rejects.toThrow('is not an object with the options of cancel');
  await expect(queue.redrive('t', untyped({ id: [id] }))).rejects.toThrow('is not a field of the options of redrive');
  await expect(queue.purge('t', untyped({ forget: 'true' }))).rejects.toThrow('/forget: "true" is not true or false');
});

const INVALID = { code: 'invalid-input' };

test.each(['p/t', 'p/q/*'])('%s cannot unset a setting whose inherited value conflicts', async (name) => {
  const { queue } = await started();
  await queue.configure(name, { backoffMs: 8_000_000, maxBackoffMs: 9_000_000 });
  await expect(queue.configure(name, { unset: ['maxBackoffMs'] })).rejects.toMatchObject(INVALID);
  await queue.configure('p/*', { maxBackoffMs: 8_500_000 });
  expect((await queue.configure(name, { unset: ['maxBackoffMs'] })).settings.maxBackoffMs).toBe(8_500_000);
});

test('a rate needs a burst', async () => {
  const { queue } = await started();
  await expect(queue.configure('t', { rate: { tasks: 1, perMs: 1_000 } as never })).rejects.toMatchObject(INVALID);
});

test.each(['after', 'prefix'])('the list of topics refuses null as %s', async (field) => {
  const { queue } = await started();
  await expect(queue.topics({ [field]: null })).rejects.toMatchObject(INVALID);
});

test('a change cannot both set and unset a setting', async () => {
  const { queue } = await started();
  await expect(queue.configure('t', { weight: 5, unset: ['weight'] })).rejects.toMatchObject({ code: 'invalid-input' });
});
