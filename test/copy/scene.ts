/** A queue with tasks in all states and rows in all tables, and the check that another store has the same queue. */
import { expect } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { leasesOf, tasksOf } from '../support/queue.ts';

const HOUR = 3_600_000;
const TEXT = 'ü'.repeat(40_000);
const BYTES = Uint8Array.from({ length: 300_000 }, (_, index) => index % 251);
const PRODUCED = ['a', 'b', 'c', 'd'].map((name) => ({ topic: `produced/${name}`, payload: name }));
const PRODUCER = { producer: { id: 'shop', sequence: 7 } };

export type Scene = Awaited<ReturnType<typeof fillScene>>;

/** @param topics the number of topics `bulk/N`, each with `tasks` tasks: a tenth each done, dead, leased and delayed */
export async function fillScene(queue: Queue, topics: number, tasks: number) {
  await queue.configure('*', { leaseMs: 12 * HOUR, retentionMs: 12 * HOUR });
  const tenth = tasks / 10;
  for (let index = 0; index < topics; index++) {
    const topic = `bulk/${index}`;
    const named = tasksOf(tenth).map((task, id) => ({ ...task, messageId: `id-${id}`, maxAttempts: 1 }));
    await queue.enqueue(topic, [
      ...named,
      ...tasksOf(8 * tenth, { maxAttempts: 1 }),
      ...tasksOf(tenth, { delayMs: 12 * HOUR }),
    ]);
    const leases = leasesOf(await queue.lease({ topics: [topic], max: 3 * tenth }));
    expect(leases).toHaveLength(3 * tenth);
    await queue.settle({ ack: leases.slice(0, tenth), nack: leases.slice(tenth, 2 * tenth) });
  }
  await queue.configure('orders/*', { ordered: true });
  await queue.enqueue('orders/17', tasksOf(3));
  await queue.configure('limited', { maxInFlight: 1 });
  await queue.enqueue('limited', tasksOf(2));
  const [held] = await queue.lease({ topics: ['limited'] });

  await queue.enqueue('large', { payload: TEXT, messageId: 'done' });
  const [done] = await queue.lease({ topics: ['large'] });
  await queue.settle({ ack: [{ leaseId: done!.leaseId, result: BYTES }] });
  await queue.enqueue('large', { payload: BYTES, messageId: 'ready' });
  await queue.enqueue('large', { payload: TEXT, messageId: 'later', delayMs: 12 * HOUR });
  await queue.enqueue('due', { payload: 'soon', delayMs: 1 });

  await queue.setSchedule('yearly', { topic: 'reports', pattern: '0 0 1 1 *', payload: {} });
  const produced = await queue.enqueueMany(PRODUCED, PRODUCER);
  return { held: held!, produced, view: await viewOf(queue) };
}

async function viewOf(queue: Queue) {
  const { counts, done } = await queue.topic('bulk/*');
  return {
    counts,
    done,
    tasks: (await queue.tasks('bulk/0', { limit: 1_000 })).tasks,
    large: await Promise.all(['done', 'ready', 'later'].map((id) => queue.taskByMessageId('large', id))),
    schedule: await queue.schedule('yearly'),
  };
}

/** Checks that a queue has the scene, and works on from there. It changes the queue. */
export async function expectScene(queue: Queue, { held, produced, view }: Scene): Promise<void> {
  expect(await viewOf(queue)).toEqual(view);
  expect(await queue.enqueue('bulk/0', { payload: 0, messageId: 'id-0' })).toMatchObject({ deduplicated: true });
  expect(await queue.enqueueMany(PRODUCED, PRODUCER), 'a retry gets the same ids').toEqual(produced);

  expect(await queue.lease({ topics: ['limited'] }), 'the old lease still counts').toEqual([]);
  await queue.settle({ ack: leasesOf([held]) });
  expect(await queue.lease({ topics: ['limited'], max: 9 })).toMatchObject([{ payload: 1 }]);

  for (const payload of [0, 1, 2]) {
    // A lease for a prefix finds the topic only through the index.
    const leased = await queue.lease({ topics: ['orders/*'], max: 9, waitMs: 20_000 });
    expect(leased).toMatchObject([{ payload }]);
    await queue.settle({ ack: leasesOf(leased) });
  }
  expect(await queue.lease({ topics: ['due'], waitMs: 20_000 })).toMatchObject([{ payload: 'soon' }]);
}
