import { expect, test } from 'vitest';
import { Server } from './support/server.ts';

test('a task that its worker keeps releasing does not starve other retries (Q5)', async () => {
  const server = new Server();
  const queue = await server.start();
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
