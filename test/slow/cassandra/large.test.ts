/** Large payloads and results on Cassandra, beside other work. */
import { randomBytes } from 'node:crypto';
import { describe, expect, it, onTestFinished } from 'vitest';
import { delayed, put } from '../../storage/rows.ts';
import { database, newKeyspace, openStore, queueOn } from './support/keyspace.ts';

const MIB = 1024 * 1024;

const open = (store: string) => queueOn(store, { maxPayloadBytes: 16 * MIB });

const isSame = (found: unknown, bytes: Uint8Array): boolean => Buffer.compare(found as Uint8Array, bytes) === 0;

describe.skipIf(database === null)('large content on Cassandra', () => {
  it('is overtaken by a small task of another topic, wherever it goes', async () => {
    const store = newKeyspace();
    const queue = await open(store);
    const [payload, result] = [randomBytes(16 * MIB), randomBytes(16 * MIB)];
    async function overtaken<T>(large: Promise<T>): Promise<T> {
      const small = queue.enqueue('small', { payload: 1 }).then(() => 'small');
      expect(await Promise.race([large.then(() => 'large'), small])).toBe('small');
      return large;
    }
    const leaseId = async () => (await queue.lease({ topics: ['large'], waitMs: 20_000 }))[0]!.leaseId;
    for (const topic of ['large', 'small']) await queue.resume(topic);
    const { id } = await overtaken(queue.enqueue('large', { payload, delayMs: 600_000 }));
    await overtaken(queue.reschedule('large', id!, { delayMs: 0 }));
    await overtaken(queue.settle({ nack: [{ leaseId: await leaseId(), delayMs: 7_200_000 }] }));
    await overtaken(queue.reschedule('large', id!, { delayMs: 0 }));
    await overtaken(queue.settle({ ack: [{ leaseId: await leaseId(), result }] }));
    await overtaken(queue.enqueue('large', { payload }));
    await queue.stop();
    const found = await (await open(store)).task('large', id!);
    expect([isSame(found.payload, payload), isSame(found.result, result)]).toEqual([true, true]);
  });

  it('is whole after its task has come back to an earlier time, and the server has died', async () => {
    const address = newKeyspace();
    const store = await openStore(address);
    const payload = new Uint8Array(randomBytes(100_000));
    const row = { ...delayed('t'), payload };
    await store.commit([put('delayed', null, row)], []);
    await store.commit([{ table: 'delayed', before: row, after: null }], []);
    await store.commit([put('delayed', null, row)], []);
    const heir = await openStore(address);
    onTestFinished(async () => void (await Promise.all([store.close(), heir.close()])));
    const [found] = await heir.read('delayed', [row]);
    expect(isSame(found!.payload, payload)).toBe(true);
  });

  it('keeps its order and its bytes, also beside a task that moves into its log', async () => {
    const store = newKeyspace();
    const queue = await open(store);
    const { id } = await queue.enqueue('t', { payload: 'moves', delayMs: 600_000 });
    const payloads = [MIB, 10, MIB, MIB, 10].map((bytes) => randomBytes(bytes));
    const enqueued = payloads.map((payload) => queue.enqueue('t', { payload }));
    await Promise.all([...enqueued, queue.reschedule('t', id!, { delayMs: 0 })]);
    await queue.stop();
    const again = await open(store);
    for (const payload of payloads) expect(isSame((await again.lease())[0]!.payload, payload)).toBe(true);
    expect(await again.lease()).toMatchObject([{ payload: 'moves' }]);
  });
});
