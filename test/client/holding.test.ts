/** The client keeps the order of publishes, and holds tasks exactly as long as it needs them. */
import { once } from 'node:events';
import { setImmediate } from 'node:timers/promises';
import { expect, it, onTestFinished, vi } from 'vitest';
import { UnrecoverableError } from '../../src/client/errors.ts';
import { isExtensionLate, localLeases } from '../../src/core/local-leases.ts';
import { eventually } from '../http/support/server.ts';
import { tasksOf } from '../support/queue.ts';
import { started } from '../testing/support/testing.ts';
import { clientFor, startTapped, startWorld } from './support/queue.ts';

it('publishes arrive in their order, also if a call is slow and each has its own publisher', async () => {
  const seen: unknown[] = [];
  const { client } = await startTapped((queue) => ({
    enqueueMany: async (tasks, options) => {
      if (tasks[0]!.payload === 0) await setImmediate();
      seen.push(...tasks.map(({ payload }) => payload));
      return queue.enqueueMany(tasks, options);
    },
  }));
  const all = [...Array(1_600).keys()];
  await Promise.all(all.map((index) => client.publisher().publish('t', index)));
  expect(seen).toEqual(all);
});

it('a worker stays present until the last task of its iteration is settled', async () => {
  const present = Promise.withResolvers<AbortSignal>();
  const { queue, client } = await startTapped(() => ({
    presence: (_worker, _ms, signal) => new Promise(() => present.resolve(signal)),
  }));
  await queue.enqueue('t', { payload: 1 });
  const tasks = client.subscriber('t', { returnAfterMs: 1_000 })[Symbol.asyncIterator]();
  const { value: task } = await tasks.next();
  const drained = client.drain();
  expect((await tasks.next()).done).toBe(true);
  expect((await present.promise).aborted).toBe(false);
  await task.success();
  await drained;
  expect((await present.promise).aborted).toBe(true);
});

it('an idle worker stays present in a drain, while another handler may wait for one of its tasks', async () => {
  const [present, begun, mayGoOn] = [
    Promise.withResolvers<AbortSignal>(),
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
  ];
  const { queue, client } = await startTapped(() => ({
    presence: (_worker, _ms, signal) => new Promise(() => present.resolve(signal)),
  }));
  const { id } = await queue.enqueue('parent', { payload: 1 });
  const idle = client.subscriber('child', { returnAfterMs: 1_000 }).run(async () => (await present.promise).aborted);
  void client.subscriber('parent').run(async () => {
    begun.resolve();
    await mayGoOn.promise;
    return (await client.publisher().publish('child', 1)).result();
  });
  await begun.promise;
  const drained = client.drain();
  await idle;
  mayGoOn.resolve();
  await drained;
  expect(await queue.task('parent', id!)).toMatchObject({ state: 'done', result: false });
  expect((await present.promise).aborted).toBe(true);
});

it('a worker that has become slow releases the tasks that it has leased ahead', async () => {
  const released = Promise.withResolvers<void>();
  const { queue, client } = await startTapped((queue) => ({
    settle: (request) => {
      if (request.release?.length) released.resolve();
      return queue.settle(request);
    },
  }));
  await queue.enqueue('t', Array(1_000).fill({ payload: 1 }));
  void client.subscriber('t').run(async () => {
    const until = performance.now() + 200;
    if (queue.status().delivered > 200) await eventually(() => performance.now() > until);
  });
  await released.promise;
});

/** Returns a function that moves `performance.now()` ahead, until the end of the test. */
function skippableClock(): (ms: number) => void {
  const clock = performance.now.bind(performance);
  let skippedMs = 0;
  const spy = vi.spyOn(performance, 'now').mockImplementation(() => clock() + skippedMs);
  onTestFinished(() => spy.mockRestore());
  return (ms) => {
    skippedMs += ms;
  };
}

it('a settlement tells how long the handler ran, without the wait of a prefetched task', async () => {
  const ranMs: number[] = [];
  const { queue, client } = await startTapped((queue) => ({
    settle: (request) => {
      for (const item of [...(request.ack ?? []), ...(request.nack ?? [])]) ranMs.push(item.ranMs!);
      return queue.settle(request);
    },
  }));
  await queue.enqueue('t', tasksOf(2));
  const skip = skippableClock();
  void client.subscriber('t', { prefetch: 1 }).run(({ payload }) => {
    if (payload === 1) throw new UnrecoverableError('quick');
    skip(2_000);
  });
  await eventually(() => ranMs.length === 2);
  expect(ranMs.map((ms) => ms >= 2_000)).toEqual([true, false]);
});

it.each([
  ['slow', 4_000, false, 4],
  ['fast', 1, true, 0],
])('a %s worker with a `prefetch` of 20 finds its own pace', async (_, handlerMs, prefetches, givenBack) => {
  const { client, queue } = await startWorld();
  const lease = vi.spyOn(queue, 'lease');
  await queue.enqueue('t', tasksOf(100));
  const skip = skippableClock();
  void client.subscriber('t', { prefetch: 20, leaseMs: '1h' }).run(() => skip(handlerMs));
  await eventually(() => queue.status().succeeded === 100);
  const aheads = lease.mock.calls.map(([request]) => request?.ahead ?? 0);
  expect(Math.max(...aheads.slice(1))).toSatisfy((most: number) => (prefetches ? most > 10 : most === 0));
  expect(queue.status().delivered).toBe(100 + givenBack);
});

// A full prefetch buffer does not starve the tasks that cannot be prefetched (Q8).
it.each([{ maxInFlight: 100 }, { maxRunMs: 60_000 }, { maxAttempts: 1 }])('serves a topic with %j', async (limited) => {
  const queue = await started({ settings: { limited } });
  const client = clientFor(queue);
  await queue.enqueue('bulk', Array(200).fill({ payload: 1 }));
  const served = Promise.withResolvers<string>();
  let count = 0;
  void client.subscriber('*', { prefetch: 50 }).run(async ({ topic }) => {
    if (topic === 'limited') served.resolve(topic);
    else await queue.enqueue(++count === 100 ? 'limited' : 'bulk', { payload: 1 });
  });
  expect(await served.promise).toBe('limited');
});

it("the standby keeps a finished task's lease beyond the subscriber's time-out", async () => {
  const { queue, client } = await startTapped(() => ({ settle: () => new Promise(() => {}) }));
  await queue.enqueue('finished', { payload: 1 });
  const { value: task } = await client.subscriber('finished', { maxRunMs: 10_000 })[Symbol.asyncIterator]().next();
  void task.success();
  const leaseId = [...localLeases.keys()].find((id) => id.endsWith('.finished'))!;
  expect(isExtensionLate(leaseId, Date.now() + 60_000)).toBe(true);
});

it("the standby counts the subscriber's time-out from the start of the handler", async () => {
  const { client, queue } = await startWorld();
  await queue.enqueue('waits', tasksOf(2));
  const tasks = client.subscriber('waits', { maxRunMs: 10_000, prefetch: 1 })[Symbol.asyncIterator]();
  const covered = () =>
    [...localLeases.keys()].filter((id) => id.endsWith('.waits') && isExtensionLate(id, Date.now() + 60_000));
  await tasks.next();
  expect(covered()).toHaveLength(1);
  await tasks.next();
  expect(covered()).toHaveLength(0);
});

it('the standby keeps nothing of a task that is settled after its attempt has ended', async () => {
  const { client, queue } = await startWorld();
  await queue.enqueue('ended', { payload: 1, maxRunMs: 60_000 });
  const { value: task } = await client.subscriber('ended')[Symbol.asyncIterator]().next();
  await Promise.all([once(task.signal, 'abort'), queue.cancel('ended', task.id)]);
  await expect(task.success()).rejects.toMatchObject({ code: 'lease-lost' });
  expect([...localLeases.keys()].filter((id) => id.endsWith('.ended'))).toEqual([]);
});

it('a worker takes no further task while large results wait for a connection', async () => {
  const sent = Promise.withResolvers<void>();
  const { queue, client } = await startTapped((queue) => ({
    settle: (request) => sent.promise.then(() => queue.settle(request)),
  }));
  await queue.enqueue('t', Array(10).fill({ payload: 1 }));
  const handler = vi.fn(() => new Uint8Array(900_000));
  void client.subscriber('t', { prefetch: 0 }).run(handler);
  await vi.waitFor(() => expect(handler.mock.calls.length).toBeGreaterThanOrEqual(5), 20_000);
  // Each commit would give the worker time for a further lease.
  for (let commits = 0; commits < 10; commits++) await queue.enqueue('other', { payload: 1 });
  expect(handler).toHaveBeenCalledTimes(5);
  sent.resolve();
  expect(await queue.drained('t')).toBe(true);
});
