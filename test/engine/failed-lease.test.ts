/** A lease call that fails after its commit releases its tasks, so that they lose no attempt. */
import { afterEach, expect, test, vi } from 'vitest';
import { StoreDamagedError, StoreUnavailableError } from '../../src/storage/store.ts';
import { type Server, started } from './support/server.ts';

afterEach(() => void vi.restoreAllMocks());

/** Leases a small and a large task in one call, whose read of the large payload fails once. */
async function afterFailedLease(fail: (server: Server) => Error): Promise<Server> {
  const server = await started();
  await server.queue.enqueue('small', { payload: 1 });
  await server.queue.enqueue('large', { payload: 'x'.repeat(100_000) });
  const read = server.store.read.bind(server.store);
  const spy = vi.spyOn(server.store, 'read').mockImplementation(async (table, keys) => {
    if (table !== 'content') return read(table, keys);
    spy.mockRestore();
    throw fail(server);
  });
  await expect(server.queue.lease({ max: 2 })).rejects.toThrow();
  await server.settle();
  return server;
}

test('all tasks are released when the store is available again', async () => {
  const server = await afterFailedLease(({ store }) => {
    store.isFailing = true;
    return new StoreUnavailableError('the disk is gone');
  });
  await server.pass(2_000);
  server.store.isFailing = false;
  await server.pass(1_000);
  expect(await server.queue.lease({ max: 2 })).toMatchObject([{ attempt: 1 }, { attempt: 1 }]);
});

test('only a task with a damaged payload keeps its lease', async () => {
  const { queue } = await afterFailedLease(() => new StoreDamagedError('a page is unreadable'));
  expect(await queue.lease({ max: 2 })).toMatchObject([{ topic: 'small', attempt: 1 }]);
});
