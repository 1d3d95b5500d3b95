/** Large payloads and results on Cassandra, beside other work. */
import { randomBytes } from 'node:crypto';
import { describe, expect, it, onTestFinished } from 'vitest';
import { openQueue } from '../../../src/index.ts';
import { testDatabase } from '../../support/cassandra/database.ts';

const MIB = 1024 * 1024;
const database = await testDatabase();

async function open(store: string) {
  const queue = await openQueue({ store, maxPayloadBytes: 16 * MIB });
  onTestFinished(() => queue.stop());
  return queue;
}

function newStore(): string {
  const store = database!.newAddress('replication=1');
  onTestFinished(() => database!.drop(store));
  return store;
}

const isSame = (found: unknown, bytes: Uint8Array): boolean => Buffer.compare(found as Uint8Array, bytes) === 0;

describe.skipIf(database === null)('large content on Cassandra', () => {
  it('is overtaken by a small task of another topic', async () => {
    const store = newStore();
    const queue = await open(store);
    const [payload, result] = [randomBytes(16 * MIB), randomBytes(16 * MIB)];
    const first = (large: Promise<unknown>) =>
      Promise.race([large.then(() => 'large'), queue.enqueue('small', { payload: 1 }).then(() => 'small')]);
    for (const topic of ['large', 'small']) await queue.resume(topic);
    expect(await first(queue.enqueue('large', { payload }))).toBe('small');
    const [task] = await queue.lease({ topics: ['large'], waitMs: 20_000 });
    await queue.settle({ ack: [{ leaseId: task!.leaseId, result }] });
    await queue.stop();
    const found = await (await open(store)).task('large', task!.id);
    expect([isSame(found.payload, payload), isSame(found.result, result)]).toEqual([true, true]);
  });

  it('keeps its order and its bytes, also if another task takes the id that it was written for', async () => {
    const store = newStore();
    const queue = await open(store);
    const { id } = await queue.enqueue('t', { payload: 'moves', delayMs: 600_000 });
    const payloads = [MIB, 10, MIB, MIB, 10].map((bytes) => randomBytes(bytes));
    const enqueued = payloads.map((payload) => queue.enqueue('t', { payload }));
    await Promise.all([...enqueued, queue.reschedule('t', id!, { delayMs: 0 })]);
    await queue.stop();
    const again = await open(store);
    expect(await again.lease()).toMatchObject([{ payload: 'moves' }]);
    for (const payload of payloads) expect(isSame((await again.lease())[0]!.payload, payload)).toBe(true);
  });
});
