/** The two phases of an end, and cutting short. */
import { once } from 'node:events';
import { expect, onTestFinished, vi } from 'vitest';
import {
  Client,
  ClientClosedError,
  ClientDrainingError,
  type DrainOptions,
  DrainTimeoutError,
  type Task,
} from '../../src/client/index.ts';
import { eventually, serverForTest } from '../http/support/server.ts';
import { tasksOf } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { startProxy } from './support/proxy.ts';
import { clientFor, heldHandler, it, onBoth, stands, startTapped, startWorld, untilState } from './support/queue.ts';

const HOUR_MS = 3_600_000;

it('the drain of a subscriber or publisher succeeds after that of its client', async ({ client, publisher }) => {
  const subscriber = client.subscriber('mail');
  void subscriber.run(() => {});
  await client.drain();
  await expect(Promise.all([subscriber.drain(), publisher.drain()])).resolves.toHaveLength(2);
});

onBoth('startDraining', (it) => {
  it('refuses new publishes and leases of the whole client, at once and for good', async ({ client, publisher }) => {
    const subscriber = client.subscriber('mail');
    expect([client.draining, publisher.draining, subscriber.draining]).toEqual([false, false, false]);
    client.startDraining();
    expect([client.draining, publisher.draining, subscriber.draining]).toEqual([true, true, true]);
    for (const refused of [
      publisher.publish('mail', 1),
      subscriber.run(() => {}),
      subscriber[Symbol.asyncIterator]().next(),
      client.publisher().publish('mail', 1),
      client.subscriber('mail').run(() => {}),
    ]) {
      await expect(refused).rejects.toThrow(ClientDrainingError);
    }
    await client.drain();
    expect([client.draining, publisher.draining, subscriber.draining]).toEqual([true, true, true]);
  });

  it('allows pending and new waits for results', async ({ client, queue }) => {
    const handle = await client.publisher().publish('mail', 1);
    const before = handle.result();
    client.startDraining();
    const after = handle.result();
    const drained = client.drain();
    const [task] = await queue.lease({ topics: ['mail'] });
    expect(await stands(drained)).toBe('pending');
    await queue.settle({ ack: [{ leaseId: task!.leaseId, result: 'r' }] });
    expect(await Promise.all([before, after])).toEqual(['r', 'r']);
    await drained;
    await expect(handle.result()).rejects.toThrow(ClientClosedError);
  });

  it('ends a lease that waits, run and iteration with it, and takes no task along', async ({ client, queue }) => {
    const run = client.subscriber('mail', { waitMs: 60_000 }).run(() => {}, { concurrency: 5 });
    const next = client.subscriber('mail', { waitMs: 60_000 })[Symbol.asyncIterator]().next();
    await eventually(() => queue.status().waiting === 2);
    client.startDraining();
    await run;
    expect(await next).toEqual({ done: true, value: undefined });
    await client.drain();
    await eventually(() => queue.status().waiting === 0);
    await queue.enqueue('mail', { payload: 1 });
    expect(await queue.lease({ topics: ['mail'] })).toHaveLength(1);
  });

  it('hands out prefetched tasks until drain() is called', async ({ client, publisher, queue }) => {
    await Promise.all([1, 2, 3].map((n) => publisher.publish('mail', n)));
    const subscriber = client.subscriber('mail', { prefetch: 2 });
    const seen: unknown[] = [];
    for await (const task of subscriber) {
      if (seen.length === 0) {
        await eventually(async () => (await queue.topic('mail')).counts.leased === 3);
        subscriber.startDraining();
      }
      seen.push(task.payload);
      await task.success();
    }
    expect(seen).toEqual([1, 2, 3]);
  });
});

onBoth('drain', (it) => {
  it('waits for handlers and their settlements; every call gives the same promise', async ({ client, queue }) => {
    const { id } = await client.publisher().publish('mail', 1);
    const { handler, begun, finish } = heldHandler();
    const run = client.subscriber('mail').run(handler);
    await begun;
    const drained = client.drain();
    expect(client.drain()).toBe(drained);
    expect(await stands(drained)).toBe('pending');
    finish('finished');
    await drained;
    await run;
    expect(client.drain()).toBe(drained);
    expect(await queue.task('mail', id)).toMatchObject({ state: 'done', result: 'finished', attempt: 1 });
  });

  it('releases prefetched tasks without counting an attempt', async ({ client, publisher, queue }) => {
    await Promise.all(times(5, (n) => publisher.publish('mail', n)));
    const release = Promise.withResolvers<void>();
    void client.subscriber('mail', { prefetch: 4 }).run(() => release.promise);
    await eventually(async () => (await queue.topic('mail')).counts.leased === 5);
    const drained = client.drain();
    await eventually(async () => (await queue.topic('mail')).counts.ready === 4);
    expect(await stands(drained)).toBe('pending');
    release.resolve();
    await drained;
    const tasks = await queue.lease({ topics: ['mail'], max: 9 });
    expect(tasks.map(({ payload, attempt }) => `${payload} ${attempt}`).sort()).toEqual(['1 1', '2 1', '3 1', '4 1']);
  });

  it('waits until the iterating caller has settled its task', async ({ client }) => {
    await client.publisher().publish('mail', 1);
    const subscriber = client.subscriber('mail');
    const iterator = subscriber[Symbol.asyncIterator]();
    const { value: task } = await iterator.next();
    const drained = subscriber.drain();
    expect(await stands(drained)).toBe('pending');
    expect(await iterator.next()).toEqual({ done: true, value: undefined });
    await (task as Task).success();
    await drained;
    await expect((task as Task).success()).rejects.toMatchObject({ code: 'task-settled' });
  });

  it('of a publisher or a subscriber leaves the rest of the client as it is', async ({ client }) => {
    const [leaving, staying] = [client.publisher(), client.publisher()];
    const subscriber = client.subscriber('mail');
    const other = client.subscriber('mail');
    await Promise.all([leaving.drain(), subscriber.drain()]);
    expect([client.draining, staying.draining, other.draining]).toEqual([false, false, false]);
    void other.run((task) => task.payload);
    expect(await (await staying.publish('mail', 'still here')).result()).toBe('still here');
    await expect(leaving.publish('mail', 1)).rejects.toThrow(ClientClosedError);
  });

  it('that a handler starts without awaiting it finishes after that handler', async ({ client, queue }) => {
    const { id } = await client.publisher().publish('mail', 1);
    await client.subscriber('mail').run(() => void client.drain());
    await client.drain();
    expect(await queue.task('mail', id)).toMatchObject({ state: 'done', attempt: 1 });
  });

  it('of another subscriber, or of a publisher, may be awaited inside a handler', async ({ client, publisher }) => {
    const other = client.subscriber('other');
    void other.run(() => {});
    void client.subscriber('mail').run(async () => {
      await other.drain();
      await publisher.drain();
      return 'both drained';
    });
    const handle = await client.publisher().publish('mail', 1);
    expect(await handle.result()).toBe('both drained');
  });

  it('may be awaited by code that a handler started, once the handler has returned', async ({ client }) => {
    const drained = Promise.withResolvers<unknown>();
    const over = Promise.withResolvers<void>();
    const run = client.subscriber('mail').run(() => {
      void over.promise.then(async () => drained.resolve(await client.drain().catch((error: unknown) => error)));
    });
    const handle = await client.publisher().publish('mail', 1);
    await handle.result();
    over.resolve();
    expect(await drained.promise).toBeUndefined();
    await run;
  });
});

onBoth('a drain does not hang', (it) => {
  it('if a handler awaits it, also through a shared promise, after all other work', async ({ client, queue }) => {
    await queue.enqueue('mail', tasksOf(3));
    const allRun = Promise.withResolvers<void>();
    const order: unknown[] = [];
    let begun = 0;
    let stopping: Promise<void> | undefined;
    const handler = async ({ payload }: Task) => {
      if (++begun === 3) allRun.resolve();
      await allRun.promise;
      stopping ??= client.drain({ timeoutMs: HOUR_MS });
      if (payload !== 2) await stopping;
      order.push(payload);
    };
    await client.subscriber('mail').run(handler, { concurrency: 3 });
    await stopping;
    expect(order[0]).toBe(2);
    expect(queue.status()).toMatchObject({ delivered: 3, succeeded: 3 });
  });

  it.for([
    ['parents', 'drain'],
    ['children', 'drain'],
    ['children', 'startDraining'],
  ] as const)(
    'if a handler waits for a task of %s that only this client runs, after %s',
    async ([topic, begin], { client, publisher, queue }) => {
      const { id } = await publisher.publish('parents', 'parent');
      const handler = async ({ payload }: Task) => {
        if (payload === 'child') return 'from the child';
        void client[begin]({ timeoutMs: HOUR_MS });
        return (await publisher.publish(topic, 'child')).result();
      };
      await Promise.all(
        ['parents', 'children'].map((name) => client.subscriber(name).run(handler, { concurrency: 2 })),
      );
      await client.drain();
      expect(await queue.task('parents', id)).toMatchObject({ state: 'done', attempt: 1, result: 'from the child' });
    },
  );
});

onBoth('at its deadline, a drain gives tasks back without using an attempt', (it) => {
  it('whether handlers throw, return, hang, or await a result or the drain', async ({ client, publisher, queue }) => {
    await queue.enqueue('mail', tasksOf(4, { maxAttempts: 1 }));
    await queue.configure('loop', { maxInFlight: 1 });
    await queue.enqueue('loop', tasksOf(1, { maxAttempts: 1 }));
    const signals: AbortSignal[] = [];
    const handler = async (task: Task) => {
      signals.push(task.signal);
      if (task.payload === 0) await new Promise(() => {});
      if (task.payload === 1) await (await publisher.publish('nobody', 1)).result();
      await once(task.signal, 'abort');
      await task.saveProgress('half');
      if (task.payload === 2) task.signal.throwIfAborted();
    };
    const run = client.subscriber('mail').run(handler, { concurrency: 4 });
    await eventually(() => signals.length === 4 && queue.status().ready === 2);
    for await (const task of client.subscriber('loop')) {
      signals.push(task.signal);
      void client.drain({ timeoutMs: HOUR_MS });
      await client.drain({ timeoutMs: 0 });
    }
    await run;
    expect(signals.map(({ reason }) => reason.code)).toEqual(Array(5).fill('drained'));
    const tasks = await queue.lease({ topics: ['mail', 'loop'], max: 9 });
    expect(tasks.map(({ attempt }) => attempt)).toEqual(Array(5).fill(1));
    expect(tasks.filter(({ progress }) => progress === 'half')).toHaveLength(2);
  });
});

it('a handler can publish after startDraining(), and other code cannot', async ({ client, publisher, queue }) => {
  await publisher.publish('mail', 1);
  await client.subscriber('mail').run(async () => {
    client.startDraining();
    await publisher.publish('next', 1);
  });
  expect(queue.status()).toMatchObject({ succeeded: 1, ready: 1 });
  await expect(publisher.publish('next', 2)).rejects.toThrow(ClientDrainingError);
});

it('the body of a loop can publish during a drain, without the scope of a handler', async ({ client, queue }) => {
  await queue.enqueue('mail', { payload: 1 });
  for await (const task of client.subscriber('mail')) {
    void client.drain();
    await client.publisher().publish('next', 1);
    await task.success();
  }
  expect(queue.status()).toMatchObject({ succeeded: 1, ready: 1 });
});

onBoth('close', (it) => {
  it('aborts all work in flight', async ({ client, publisher, queue }) => {
    const handle = await publisher.publish('mail', 1);
    const result = handle.result();
    const { handler, begun } = heldHandler();
    const run = client.subscriber('mail').run(handler);
    const { signal } = await begun;
    const drained = client.drain();
    client.close();
    client.close();
    await expect(drained).rejects.toThrow(ClientClosedError);
    await expect(result).rejects.toThrow(ClientClosedError);
    await run;
    expect(signal.reason).toBeInstanceOf(ClientClosedError);
    await expect(publisher.publish('mail', 2)).rejects.toThrow(ClientClosedError);
    await expect(client.publisher().publish('mail', 2)).rejects.toThrow(ClientClosedError);
    expect(client.drain()).toBe(drained);
    // Its lease goes on: it comes back when that ends.
    expect(await queue.task('mail', handle.id)).toMatchObject({ state: 'leased' });
  });

  it('before any drain makes that reject', async ({ client, publisher }) => {
    client.close();
    await expect(client.drain()).rejects.toThrow(ClientClosedError);
    await expect(publisher.drain()).rejects.toThrow(ClientClosedError);
  });
});

/** A client whose lease answers are held back until `answer` is opened. */
async function withHeldLeases() {
  const asked = Promise.withResolvers<void>();
  const answer = Promise.withResolvers<void>();
  const { queue, client } = await startTapped((queue) => ({
    lease: async ({ signal: _signal, ...request } = {}) => {
      const tasks = await queue.lease(request);
      asked.resolve();
      await answer.promise;
      return tasks;
    },
  }));
  return { queue, client, asked, answer };
}

it('a lease answer that races with startDraining is handed out, and drain waits for it', async () => {
  const { queue, client, asked, answer } = await withHeldLeases();
  const handle = await client.publisher().publish('mail', 1);
  const { handler, begun, finish } = heldHandler();
  const run = client.subscriber('mail').run(handler);
  await asked.promise;
  client.startDraining();
  const drained = client.drain();
  answer.resolve();
  await begun;
  expect(await stands(drained)).toBe('pending');
  finish();
  await Promise.all([drained, run]);
  expect(await queue.task('mail', handle.id)).toMatchObject({ state: 'done', attempt: 1 });
});

it('tasks that a lease call returns after close() are released', async () => {
  const { queue, client, asked, answer } = await withHeldLeases();
  const { id } = await client.publisher().publish('mail', 1);
  void client.subscriber('mail').run(() => {});
  await asked.promise;
  client.close();
  answer.resolve();
  expect(await untilState(queue, 'mail', id, 'ready')).toMatchObject({ attempt: 0 });
});

/** Starts a drain of a worker with one task, which ends when the server has become unreachable. */
async function drainInOutage(leaseMs: number, drainOptions: DrainOptions, awaitedFailure = 'connection') {
  const server = await serverForTest();
  const proxy = await startProxy(server.url);
  const failures: string[] = [];
  const client = clientFor(proxy.url, { onError: (_, { during }) => failures.push(during), retryMs: 0 });
  const { id } = await client.publisher().publish('mail', 1);
  const { handler, begun, finish } = heldHandler();
  void client.subscriber('mail', { leaseMs }).run(handler);
  await begun;
  const { target } = proxy;
  proxy.target = '127.0.0.1:1';
  proxy.cut();
  const drained = client.drain(drainOptions);
  finish();
  await eventually(() => failures.includes(awaitedFailure));
  return { drained, task: () => server.queue.task('mail', id), restore: () => Object.assign(proxy, { target }) };
}

it('a drain outlasts an outage of the server, also if retryMs is short', async () => {
  const { drained, task, restore } = await drainInOutage(HOUR_MS, { timeoutMs: HOUR_MS });
  expect(await stands(drained)).toBe('pending');
  restore();
  await drained;
  expect(await task()).toMatchObject({ state: 'done', attempt: 1 });
});

it('a drain waits for a settlement that is retried in the background', async () => {
  const { drained, restore } = await drainInOutage(1_500, { timeoutMs: HOUR_MS }, 'settle');
  expect(await stands(drained)).toBe('pending');
  restore();
  await drained;
});

it('a drain rejects if the outage outlasts its deadline', async () => {
  const { drained, task } = await drainInOutage(HOUR_MS, { timeoutMs: 0 });
  await expect(drained).rejects.toThrow(DrainTimeoutError);
  expect(await task()).toMatchObject({ attempt: 1, settledAt: null });
});

it('a drain without work needs no connection', async () => {
  const client = new Client('http://127.0.0.1:1', { onError: () => {} });
  client.publisher();
  client.subscriber('mail');
  await client.drain();
});

it('close ends back-off at once', async () => {
  // With fake timers, no back-off ends by itself.
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  const backoff = Promise.withResolvers<void>();
  const client = new Client('http://127.0.0.1:1', { onError: () => backoff.resolve() });
  const refused = client.publisher().publish('mail', 1);
  const run = client.subscriber('mail').run(() => {});
  await backoff.promise;
  client.close();
  await expect(refused).rejects.toThrow(ClientClosedError);
  await run;
});

it('a queue in this process that is stopped ends runs and waits', async ({ client, queue }) => {
  const handle = await client.publisher().publish('other', 1);
  const run = client.subscriber('mail').run(() => {});
  const result = handle.result();
  await eventually(() => queue.status().waiting === 1);
  const stoppedAt = performance.now();
  await queue.stop();
  await expect(run).rejects.toMatchObject({ code: 'shutting-down' });
  await expect(result).rejects.toMatchObject({ code: 'shutting-down' });
  expect(performance.now() - stoppedAt).toBeLessThan(5_000);
});

it('a publisher that closes rejects only its own publishes, and sends no more of them', async () => {
  const [sent, answer] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const { queue, client } = await startTapped((queue) => ({
    enqueueMany: async (tasks, options) => {
      sent.resolve();
      await answer.promise;
      return queue.enqueueMany(tasks, options);
    },
  }));
  const [leaving, staying] = [client.publisher(), client.publisher()];
  const inCall = leaving.publish('t', 'in a call');
  await sent.promise;
  const [waiting, other] = [leaving.publish('t', 'waiting'), staying.publish('t', 'other')];
  leaving.close();
  for (const publish of [inCall, waiting]) await expect(publish).rejects.toThrow(ClientClosedError);
  const drained = client.drain();
  answer.resolve();
  await Promise.all([other, drained]);
  expect(await queue.lease({ max: 9 })).toMatchObject([{ payload: 'in a call' }, { payload: 'other' }]);
});

it.each([
  ['ignores its signal', 'ready', () => new Promise(() => {})],
  ['does not await its settlement', 'done', (task: Task) => void task.success()],
])('during a drain, run outlasts the settlement for a handler that %s', async (_, state, handle) => {
  const { client, queue } = await startWorld('over HTTP');
  const { id } = await client.publisher().publish('t', 1);
  await client.subscriber('t').run((task) => {
    void client.drain({ timeoutMs: 0 });
    return handle(task);
  });
  client.close();
  expect(await queue.task('t', id)).toMatchObject({ state });
});
