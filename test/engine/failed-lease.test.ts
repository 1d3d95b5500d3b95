/** A payload that a lease call cannot read after its commit costs no other task an attempt. */
import { describe, expect, vi } from 'vitest';
import { StoreDamagedError, StoreUnavailableError } from '../../src/storage/store.ts';
import { test } from './support/fixtures.ts';
import { work } from './support/parking.ts';
import { type Server, started } from './support/server.ts';

const LARGE = { payload: 'x'.repeat(100_000) };
const UNAVAILABLE = new StoreUnavailableError('the disk is gone');
const DAMAGED = new StoreDamagedError('a page is unreadable');

function failLargePayloads({ store }: Server, fail: () => Error): void {
  const read = store.read.bind(store);
  vi.spyOn(store, 'read').mockImplementation((table, keys) =>
    table === 'content' ? Promise.reject(fail()) : read(table, keys),
  );
}

test('the task is released when the store is available again', async ({ server }) => {
  await server.queue.enqueue('t', LARGE);
  failLargePayloads(server, () => {
    server.store.isFailing = true;
    return UNAVAILABLE;
  });
  await expect(server.queue.lease()).rejects.toMatchObject({ code: 'store-unavailable' });
  await server.settle();
  await server.pass(2_000);
  vi.restoreAllMocks();
  server.store.isFailing = false;
  await server.pass(2_000);
  expect(await server.queue.lease()).toMatchObject([{ attempt: 1 }]);
});

test('the tasks of an aborted call are released, although the store refuses the first release', async () => {
  const [server, abort] = [await started(), new AbortController()];
  await server.queue.enqueue('t', { payload: 1 });
  server.store.failCommit(2);
  const commit = server.store.commit.bind(server.store);
  vi.spyOn(server.store, 'commit').mockImplementation((...args) => commit(...args).finally(() => abort.abort()));
  expect(await server.queue.lease({ signal: abort.signal })).toEqual([]);
  await server.pass(2_000);
  expect(await server.queue.lease()).toMatchObject([{ attempt: 1 }]);
});

describe.each([UNAVAILABLE, DAMAGED])('after «$message»', (error) => {
  test.each([false, true])('the call returns the other tasks that may run (ordered: %s)', async (ordered) => {
    const { server, queue } = await started();
    await queue.configure('t', { ordered });
    await queue.enqueue('t', [{ payload: 'before' }, LARGE, { payload: 'after' }]);
    await queue.enqueue('other', { payload: 1 });
    failLargePayloads(server, () => error);
    const request = { max: 10, maxPerTopic: 10 };
    expect((await work(queue, 1, request)).toSorted()).toEqual(ordered ? ['other', 't'] : ['other', 't', 't']);
    vi.restoreAllMocks();
    await server.pass(60_000);
    const attempts = (await queue.lease(request)).map(({ attempt }) => attempt);
    expect(attempts[0]).toBe(error === DAMAGED ? 2 : 1);
    expect(attempts.slice(1).filter((attempt) => attempt > 1)).toEqual([]);
  });
});

test('a damaged task of an ordered topic dies alone', async ({ server, queue }) => {
  await queue.configure('t', { ordered: true, maxAttempts: 1 });
  await queue.enqueue('t', [LARGE, { payload: 1 }, { payload: 2 }]);
  failLargePayloads(server, () => DAMAGED);
  await expect(queue.lease({ max: 10, maxPerTopic: 10 })).rejects.toThrow();
  await server.settle();
  await server.pass(60_000);
  expect((await queue.topic('t')).counts).toMatchObject({ dead: 1, ready: 2 });
});
