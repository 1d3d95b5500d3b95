/** An answer of the embedded queue belongs to its caller. Editing it changes nothing in the queue. */
import { expect, test } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { started } from '../engine/support/server.ts';

const BYTES = Uint8Array.of(1, 2, 3);

function destroy(value: unknown): void {
  if (value instanceof Uint8Array) structuredClone(value, { transfer: [value.buffer as ArrayBuffer] });
  else if (typeof value === 'object' && value !== null) {
    for (const [field, inner] of Object.entries(value)) {
      destroy(inner);
      Reflect.deleteProperty(value, field);
    }
  }
}

const CALLS: Readonly<Record<string, (queue: Queue) => Promise<unknown>>> = {
  task: (queue) => queue.taskByMessageId('p/a', 'm'),
  topic: (queue) => queue.topic('p/a'),
  prefix: (queue) => queue.topic('p/*'),
  cursors: (queue) => queue.cursors('p/a'),
  schedule: (queue) => queue.schedule('s'),
  async lease(queue) {
    const [task] = await queue.lease();
    await queue.settle({ release: [{ leaseId: task!.leaseId }] });
    return [task!.payload, task!.metadata];
  },
};

test.each(Object.entries(CALLS))('%s', async (_name, call) => {
  const { queue } = await started();
  await queue.configure('p/*', { rate: { tasks: 9, perMs: 1, burst: 9 } });
  await queue.enqueue('p/a', { payload: BYTES, messageId: 'm', metadata: { a: 'b' } });
  await queue.setSchedule('s', { topic: 'p/a', pattern: '0 0 * * *', payload: BYTES });
  const answer = await call(queue);
  const original = structuredClone(answer);
  destroy(answer);
  expect(await call(queue)).toEqual(original);
});
