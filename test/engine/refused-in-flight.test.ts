/** Memory shows a change before it is durable. Work that has seen it must not go wrong if the store then refuses it. */
import { setImmediate } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { type Change, StoreUnavailableError } from '../../src/storage/store.ts';
import type { TaskRow } from '../../src/storage/tables.ts';
import { tasksOf } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { Server } from './support/server.ts';

const turns = async (count: number): Promise<void> => {
  for (let turn = 0; turn < count; turn++) await setImmediate();
};

/** Starts a queue on a remote store whose commits the test can hold. As on Cassandra, reads see held commits. */
async function start() {
  const server = new Server();
  const store = server.openStore({ shards: 2 });
  const commit = store.commit.bind(store);
  const held: { confirm(): void; refuse(): void }[] = [];
  let isHolding = false;
  store.commit = (changes, trimmed) => {
    const applied = commit(changes, trimmed);
    if (!isHolding) return applied;
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const refuse = (): void => {
      server.tables.apply(changes.map((one) => ({ ...one, before: one.after, after: one.before }) as Change));
      reject(new StoreUnavailableError('refused'));
    };
    held.push({ confirm: resolve, refuse });
    return promise;
  };
  const queue = await server.startOn(store, { scanner: false, soon: (call) => void globalThis.setImmediate(call) });
  return {
    server,
    queue,
    held,
    hold(): void {
      isHolding = true;
    },
    confirm(count: number): void {
      for (const { confirm } of held.splice(0, count)) confirm();
    },
    refuseAll(): void {
      isHolding = false;
      for (const { refuse } of held.splice(0).reverse()) refuse();
    },
  };
}

/** The turns of the event loop after which the store refuses. */
const MOMENTS = times(8, (index) => index);

test.each(MOMENTS)('a discard by reason spares a letter that took the id of a refused one (%d)', async (moment) => {
  const { queue, held, hold, confirm, refuseAll } = await start();
  await queue.enqueue('t', tasksOf(3));
  const [old, refused, other] = await queue.lease({ max: 3 });
  const kill = ({ leaseId }: { leaseId: string }, reason: string) =>
    queue.settle({ nack: [{ leaseId, dead: true, reason }] }).catch(() => {});
  await kill(old!, 'spam');
  hold();
  const discarding = queue.discardDeadLetters({ reason: 'spam' }).catch(() => {});
  await turns(10);
  const earlier = held.length;
  const killing = kill(refused!, 'spam');
  await turns(3);
  confirm(earlier);
  await turns(moment);
  refuseAll();
  await killing;
  await kill(other!, 'payment failed');
  await discarding;
  expect((await queue.task('t', other!.id)).state).toBe('dead');
});

test.each(MOMENTS)('a purge cancels the tasks that a refused lease call had cancelled (%d)', async (moment) => {
  const { server, queue, held, hold, confirm, refuseAll } = await start();
  for (const count of [750, 750]) await queue.enqueue('t', tasksOf(count));
  hold();
  const purging = queue.purge('t');
  await turns(4);
  confirm(1);
  await turns(4);
  const earlier = held.length;
  const leasing = queue.lease({ topics: ['t'] }).catch(() => {});
  await turns(4);
  confirm(earlier);
  await turns(moment);
  refuseAll();
  await Promise.all([purging, leasing]);
  await expect.poll(() => server.tables.find('topic', { topic: 't' })).toMatchObject({ purging: 0 });
  const rows = times(1_500, (id) => server.tables.find('task', { topic: 't', tier: 5, id }) as TaskRow);
  expect(new Set(rows.map(({ status }) => status))).toEqual(new Set(['cancelled']));
});

test('ending the leases of a worker fails if its last release is refused', async () => {
  const { queue, hold, refuseAll } = await start();
  await queue.enqueue('t', { payload: 1 });
  const [task] = await queue.lease({ worker: 'w' });
  hold();
  const releasing = queue.settle({ release: [{ leaseId: task!.leaseId }] });
  await turns(3);
  const outcomes = Promise.allSettled([releasing, queue.endLeases('w')]);
  await turns(20);
  refuseAll();
  expect(await outcomes).toMatchObject([{ status: 'rejected' }, { reason: { code: 'store-unavailable' } }]);
});

test('a task that no worker has received returns, also if its late release is refused', async () => {
  const { server, queue, hold, confirm, refuseAll } = await start();
  const { id } = await queue.enqueue('t', { payload: 1, maxAttempts: 1 });
  const pass = (ms: number) => server.clock.goTo(server.clock.now + ms, () => turns(8));
  hold();
  const failed = expect(queue.lease({ leaseMs: 600_000 })).rejects.toMatchObject({ code: 'outcome-unknown' });
  await turns(5);
  await pass(42_000);
  await failed;
  confirm(1);
  await turns(3);
  refuseAll();
  await pass(5_000);
  expect((await queue.task('t', id!)).state).toBe('ready');
});
