/** The log lines about failed attempts. */
import { expect, test } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import { started } from './support/server.ts';

test('the log names the tasks of expired leases and of nacks, without reasons or message ids', async () => {
  const server = await started();
  const lines: (readonly [object, string])[] = [];
  const log = { ...silentLogger, warn: (fields: object, message: string) => void lines.push([fields, message]) };
  const queue = await server.startOn(server.store, {}, log);
  const tasks = [1, 2, 3].map((payload) => ({ payload, messageId: `secret ${payload}` }));
  const ids = (await queue.enqueue('a', tasks)).map(({ id }, index) => `${id!.slice(0, 26)}.5.${index}`);
  const [first, second] = await queue.lease({ max: 3, worker: 'w', leaseMs: 60_000 });
  await queue.settle({
    nack: [{ leaseId: first!.leaseId, reason: 'a secret' }],
    release: [{ leaseId: second!.leaseId, priority: 9 }],
  });
  await server.pass(61_000);
  expect(lines).toEqual([
    [{ topic: 'a', id: ids[0], worker: 'w', attempt: 1 }, 'failed attempt, reported by a worker'],
    [{ topic: 'a', id: ids[2], worker: 'w', attempt: 1 }, 'a lease expired or was ended early'],
  ]);
  expect(await queue.task('a', ids[2]!)).toMatchObject({ payload: 3 });
  expect(queue.status().failed).toBe(2);
});
