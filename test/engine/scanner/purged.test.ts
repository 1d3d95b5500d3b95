import { expect, test } from 'vitest';
import { PartitionUnavailableError } from '../../../src/storage/store.ts';
import { NO_ROOM } from '../support/parking.ts';
import { started } from '../support/server.ts';

test('purged tasks that no lease has found need no repair', async () => {
  const server = await started();
  await server.queue.enqueue('p/a', [{ payload: 1 }, { payload: 2 }]);
  const queue = await server.restart({ ...NO_ROOM, scanner: { intervalMs: 60_000 } });
  await queue.topic('p/a');
  server.store.failTasksOf('p/a', new PartitionUnavailableError('down'));
  await Promise.all([queue.purge('p/a'), server.pass(1_000)]);
  await Promise.allSettled([queue.lease({ topics: ['p/*'] }), server.pass(30_000)]);
  expect(queue.status().repairs).toBe(0);
});
