import { describe, expect } from 'vitest';
import type { Queue, TopicTask } from '../../src/api/queue.ts';
import { RECEIPT_MS } from '../../src/core/bounds.ts';
import { checksumOf } from '../../src/engine/commands/receipts.ts';
import { ScopedQueue } from '../../src/http/auth/scoped-queue.ts';
import { started } from '../engine/support/server.ts';
import { countIn } from '../storage/sqlite/support.ts';
import { ackAll, payloadsOf, testQueue } from '../support/queue.ts';
import { tempFile } from '../support/temp.ts';
import { test } from './fixtures.ts';

const spread = (count: number, from = 0): TopicTask[] =>
  Array.from({ length: count }, (_, at) => ({ topic: `t/${(from + at) % 3}`, payload: from + at }));
const at = (sequence: number, id = 'p') => ({ producer: { id, sequence } });
const ready = async (queue: Pick<Queue, 'topic'>) => (await queue.topic('t/*')).counts.ready;

test('one call enqueues into many topics in order, and refuses each task on its own', async ({ queue }) => {
  await queue.configure('t/full', { maxWaiting: 1 });
  const results = await queue.enqueueMany([
    ...spread(6),
    { topic: 't/full', payload: 1 },
    { topic: 't/full', payload: 2 },
    { topic: 't/*', payload: 1 },
    { topic: 't/0', payload: 1, priority: 77 },
    null as never,
  ]);
  expect(results.map((result) => ('code' in result ? result.code : 'ok')).slice(5)).toEqual([
    ...['ok', 'ok', 'topic-full'],
    ...['topic-invalid', 'invalid-input', 'topic-invalid'],
  ]);
  expect(results[9]).toMatchObject({ detail: expect.stringContaining('/tasks/9/priority') });
  expect(payloadsOf(await queue.lease({ topics: ['t/1'], max: 9 }))).toEqual([1, 4]);
});

describe('Q6 a producer', () => {
  test('gets the first answer again, also after its tasks have run and the server has restarted', async () => {
    const world = await testQueue({ path: tempFile() });
    await world.queue.configure('t/full', { maxWaiting: 1 });
    const tasks: TopicTask[] = [
      ...spread(3),
      { topic: 't/0', payload: 1, messageId: 'ü~', onDuplicate: 'again' },
      { topic: 't/0', payload: 2, messageId: 'ü~' },
      { topic: 't/full', payload: new Uint8Array([1]) },
      { topic: 't/full', payload: 2 },
    ];
    const first = await world.queue.enqueueMany(tasks, at(0));
    const leased = await world.lease({ max: 10 });
    expect(leased.filter(({ messageId }) => messageId === null)).toHaveLength(4);
    await ackAll(world.queue, leased);
    await world.restart();
    const again = await world.queue.enqueueMany(tasks, at(0));
    expect(again).toEqual([...first.slice(0, -1), { ...first.at(-1), detail: expect.any(String) }]);
    expect(await ready(world.queue)).toBe(0);
  });

  test('gets the first answer again for a duplicate, also after its dedup window', async ({ queue }) => {
    await queue.configure('t/0', { dedupWindowMs: 0 });
    const tasks = [{ topic: 't/0', payload: 1, messageId: 'm' }];
    await queue.enqueueMany(tasks);
    const first = await queue.enqueueMany(tasks, at(0));
    await ackAll(queue, await queue.lease());
    expect(await queue.enqueueMany(tasks, at(0))).toEqual(first);
    expect(await ready(queue)).toBe(0);
  });

  test.each(['refused', 'died before', 'died after'] as const)('stores a call once if the commit %s', async (fault) => {
    const server = await started();
    await server.queue.enqueueMany(spread(4), at(0));
    server.store.failCommit(1, fault);
    await Promise.race([server.queue.enqueueMany(spread(5, 4), at(4)).catch(() => {}), server.store.died]);
    if (fault !== 'refused') await server.start();
    await server.queue.enqueueMany(spread(5, 4), at(4));
    expect(await ready(server.queue)).toBe(9);
  });

  test.each([
    ['whole', 'first half', 'second half'],
    ['first half', 'whole', 'second half'],
  ] as const)('may repeat a call in parts: %s, %s, %s', async (...order) => {
    const { queue } = await testQueue();
    const parts = { whole: [0, 6], 'first half': [0, 3], 'second half': [3, 3] } as const;
    const ids = new Set<string | null>();
    for (const [from, count] of order.map((name) => parts[name]))
      for (const { id } of await queue.enqueueMany(spread(count, from), at(from))) ids.add(id);
    expect([ids.size, await ready(queue)]).toEqual([6, 6]);
  });

  test('is refused a late copy of an older call, and a number that comes with another task', async ({ queue }) => {
    await queue.enqueueMany(spread(2), at(0));
    await queue.enqueueMany(spread(2, 2), at(2));
    const reused = { code: 'sequence-reused', detail: expect.stringContaining('{"sequence": 4}') };
    await expect(queue.enqueueMany(spread(2), at(0))).rejects.toMatchObject(reused);
    await expect(queue.enqueueMany([{ topic: 't/2', payload: 'other' }], at(2))).rejects.toMatchObject(reused);
    await expect(queue.enqueueMany(spread(1), at(-1))).rejects.toMatchObject({ code: 'invalid-input' });
    expect(await ready(queue)).toBe(4);
  });

  test('Q6 a late copy of its first call stores no task that a full topic has refused', async ({ queue }) => {
    await queue.configure('t/0', { maxWaitingBytes: 1_000 });
    const tasks = [{ topic: 't/0', payload: 'x'.repeat(600) }];
    await queue.enqueueMany(tasks);
    expect(await queue.enqueueMany(tasks, at(0))).toMatchObject([{ code: 'topic-full' }]);
    await ackAll(queue, await queue.lease());
    expect(await queue.enqueueMany(tasks, at(0))).toMatchObject([{ code: 'topic-full' }]);
    expect(await ready(queue)).toBe(0);
  });

  test('shares no receipt with another tenant, and keeps its numbers beside forbidden tasks', async ({ queue }) => {
    const [one, other] = [new ScopedQueue(queue, ['t/0']), new ScopedQueue(queue, ['t/1'])];
    const first = await one.enqueueMany(spread(6), at(0));
    expect(first.map(({ id }) => id !== null)).toEqual([true, false, false, true, false, false]);
    expect(await one.enqueueMany(spread(3, 3), at(3))).toEqual(first.slice(3));
    await other.enqueueMany(spread(6), at(0));
    expect(await ready(queue)).toBe(4);
  });

  test('Q10 costs one row, which goes after a day; a call that stores nothing costs none', async () => {
    const path = tempFile();
    const { queue, env } = await testQueue({ path });
    await queue.enqueueMany(spread(1), at(0, 'old'));
    await env.advance(RECEIPT_MS);
    for (let from = 0; from < 300; from += 100) await queue.enqueueMany(spread(100, from), at(from));
    await queue.enqueueMany([{ topic: 't/0', payload: 1, priority: 77 }], at(0, 'refused'));
    await queue.stop();
    expect([countIn(path, 'producer'), countIn(path, 'message')]).toEqual([1, 0]);
  });
});

test('a full ordered topic refuses the later tasks of a call too; other topics accept theirs', async ({ queue }) => {
  await queue.configure('t/*', { ordered: true, maxWaitingBytes: 1_000 });
  const payloads = ['x'.repeat(300), 'x'.repeat(600), 'would fit'];
  const tasks = [...payloads.map((payload) => ({ topic: 't/full', payload })), { topic: 't/other', payload: 1 }];
  const results = await queue.enqueueMany(tasks, at(0));
  expect(results.map(({ id }) => id !== null)).toEqual([true, false, false, true]);
});

test('an empty binary payload has one checksum, whichever buffer holds it', () => {
  const [bare, view] = [new Uint8Array(new ArrayBuffer(0)), new Uint8Array(new ArrayBuffer(1), 1)];
  expect(checksumOf('t', null, bare)).toBe(checksumOf('t', null, view));
});
