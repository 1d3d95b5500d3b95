/** How a subscriber's attempts end, and what they leave behind. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { setTimeout as delay } from 'node:timers/promises';
import { expect, onTestFinished, vi } from 'vitest';
import { HttpQueue } from '../../src/client/http-queue.ts';
import {
  AttemptEndedError,
  Client,
  describeFailure,
  HandlerHungError,
  QueueError,
  RetryAfterError,
  type Task,
  UnrecoverableError,
} from '../../src/client/index.ts';
import type { Queue } from '../../src/index.ts';
import { eventually, serverForTest } from '../http/support/server.ts';
import { tasksOf } from '../support/queue.ts';
import { TcpProxy } from '../support/tcp-proxy.ts';
import { clientFor, it, onBoth, startTapped, startWorld, untilState } from './support/queue.ts';

/** So long that no extension can be what tells the worker. */
const leaseMs = 3_600_000;
const aborted = ({ signal }: Task) => (signal.aborted ? null : once(signal, 'abort'));

function compute(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

onBoth('the signal says why the attempt has ended', (it) => {
  it('after a cancel, a purge, an operator, a lost lease, and each kind of time-out', async ({ client, queue }) => {
    const ends: Readonly<Record<string, (task: Task) => Promise<unknown>>> = {
      cancel: ({ topic, id }) => queue.cancel(topic, id),
      purge: ({ topic }) => queue.purge(topic),
      operator: ({ topic, id }) => queue.endAttempt(topic, id),
      lost: () => queue.endLeases('lost'),
    };
    const topics = [...Object.keys(ends), 'task', 'topic', 'subscriber'];
    await queue.configure('*', { maxAttempts: 1 });
    await queue.configure('topic', { maxRunMs: 300 });
    const endings = topics.map(async (topic) => {
      const { id } = await queue.enqueue(topic, { payload: 1, ...(topic === 'task' && { maxRunMs: 300 }) });
      const reason = Promise.withResolvers<unknown>();
      const options = { leaseMs, worker: topic, ...(topic === 'subscriber' && { maxRunMs: 50 }) };
      void client.subscriber(topic, options).run(async (task) => {
        await ends[topic]?.(task);
        await aborted(task);
        reason.resolve(task.signal.reason);
        return 'too late';
      });
      const error = (await reason.promise) as AttemptEndedError;
      expect(error).toBeInstanceOf(AttemptEndedError);
      const { state, attempts } = await queue.task(topic, id!, { waitMs: 60_000 });
      return [topic, error.code, state, attempts.at(-1)!.outcome];
    });
    expect(await Promise.all(endings)).toEqual([
      ['cancel', 'cancelled', 'cancelled', 'cancelled'],
      ['purge', 'purged', 'cancelled', 'cancelled'],
      ['operator', 'aborted', 'dead', 'aborted'],
      ['lost', 'lease-lost', 'dead', 'lapsed'],
      ['task', 'timed-out', 'dead', 'timed-out'],
      ['topic', 'timed-out', 'dead', 'timed-out'],
      ['subscriber', 'timed-out', 'dead', 'timed-out'],
    ]);
  });
});

it('a time-out that the topic gets later ends a running attempt, also in an iteration', async ({ client, queue }) => {
  await queue.enqueue('t', { payload: 1 });
  for await (const task of client.subscriber('t', { leaseMs: 2_000 })) {
    await queue.configure('t', { maxRunMs: 100 });
    await aborted(task);
    expect(task.signal.reason).toMatchObject({ code: 'timed-out' });
    await expect(task.success()).rejects.toMatchObject({ code: 'lease-lost' });
    break;
  }
});

it('a time-out beyond the range of a timer does not fire at once', async ({ client, queue }) => {
  const maxRunMs = 366 * 86_400_000;
  const { id } = await queue.enqueue('t', { payload: 1, maxRunMs });
  let polls = 0;
  void client.subscriber('t', { maxRunMs }).run(() => eventually(() => ++polls > 2));
  expect(await untilState(queue, 't', id!, 'done')).toMatchObject({ attempt: 1 });
});

it('a hung handler is reported, loses its slot, and makes the worker unhealthy', async ({ client, queue, told }) => {
  const { id } = await queue.enqueue('t', { payload: 'hang', maxAttempts: 1, maxRunMs: 200 });
  const next = await queue.enqueue('t', { payload: 'next' });
  const stuck = Promise.withResolvers<void>();
  void client.subscriber('t').run(({ payload }) => (payload === 'hang' ? stuck.promise : null));
  expect(client.health()).toEqual({ healthy: true, running: 0, hung: 0 });
  await untilState(queue, 't', next.id!, 'done');
  expect(client.health()).toEqual({ healthy: false, running: 0, hung: 1 });
  expect(told).toEqual([
    { during: 'attempt', topic: 't', id, error: expect.any(AttemptEndedError) },
    { during: 'handler', topic: 't', id, error: expect.any(HandlerHungError) },
  ]);
  stuck.resolve();
  await eventually(() => client.health().healthy);
});

it('a handler is not hung while it waits for a publish that it began in time', async ({ client, queue, told }) => {
  const [outage, stuck] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const enqueueMany: Queue['enqueueMany'] = (...args) => outage.promise.then(() => queue.enqueueMany(...args));
  const cutOff = new Client({ lease: queue.lease, settle: queue.settle, task: queue.task, enqueueMany } as Queue);
  onTestFinished(() => cutOff.close());
  await queue.enqueue('t', { payload: 'publish', maxAttempts: 1, maxRunMs: 500 });
  const { id } = await queue.enqueue('t', { payload: 'hang', maxAttempts: 1, maxRunMs: 1_500 });
  const handler = async ({ payload }: Task): Promise<void> => {
    if (payload === 'publish') await cutOff.publisher().publish('child', 1);
    await stuck.promise;
  };
  void client.subscriber('t').run(handler, { concurrency: 2 });
  await eventually(() => told.some((one) => one.id === id && one.error instanceof HandlerHungError));
  expect(client.health()).toEqual({ healthy: true, running: 1, hung: 1 });
  outage.resolve();
  await eventually(() => client.health().hung === 2);
  stuck.resolve();
});

it('handlers that compute yield to the event loop in between, at any concurrency', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(8));
  const turnsSeen: number[] = [];
  let turns = 0;
  const handler = (): void => {
    turnsSeen.push(turns);
    setImmediate(() => turns++);
    compute(10);
  };
  void client.subscriber('t', { prefetch: 8 }).run(handler, { concurrency: 4 });
  await queue.drained('t');
  // The turn that a handler asks for may come after the start of the next one, but not later.
  for (const [index, seen] of turnsSeen.entries()) expect(seen).toBeGreaterThanOrEqual(index - 1);
});

onBoth('attempts count failures only', (it) => {
  it('a snooze uses none, and the handler knows the last one', async ({ client, queue }) => {
    await queue.configure('t', { backoffMs: 0 });
    const { id } = await queue.enqueue('t', { payload: 1, maxAttempts: 2 });
    const seen: unknown[] = [];
    void client.subscriber('t').run((task) => {
      seen.push([task.attempt, task.isLastAttempt]);
      if (seen.length < 3) return task.snooze(seen.length === 1 ? 5 : -5);
      if (seen.length === 3) throw new Error('once');
      return task.snooze(3_600_000);
    });
    await eventually(() => seen.length === 4);
    expect(await untilState(queue, 't', id!, 'delayed')).toMatchObject({ attempt: 1 });
    expect(seen).toEqual([...Array(3).fill([1, false]), [2, true]]);
  });
});

it.each([2, 3])('a suspect on its last attempt never runs beside a suspect that has %d', async (maxAttempts) => {
  const { client, queue } = await startWorld();
  await queue.enqueue('t', [...tasksOf(1, { maxAttempts }), ...tasksOf(1, { maxAttempts: 2 })]);
  await queue.lease({ max: 2, worker: 'crashed' });
  await queue.endLeases('crashed');
  await eventually(async () => (await queue.topic('t')).counts.ready === 2);
  const seen: unknown[] = [];
  const handler = async ({ attempt }: Task) => void seen.push([attempt, (await queue.topic('t')).counts.leased]);
  void client.subscriber('t').run(handler, { concurrency: 2 });
  await queue.drained('t');
  expect(seen).toEqual(Array(2).fill([2, 1]));
});

it('tasks with one lapse run together, and the server keeps last attempts of suspects away from them', async () => {
  const { queue, url } = await serverForTest();
  await queue.enqueue('t', [...tasksOf(2, { priority: 9 }), ...tasksOf(1, { maxAttempts: 2 })]);
  await queue.lease({ max: 3, worker: 'crashed' });
  await queue.endLeases('crashed');
  await eventually(async () => (await queue.topic('t')).counts.ready === 3);
  const remote = new HttpQueue(url);
  onTestFinished(() => remote.close());
  const answers: number[] = [];
  const { client } = await startTapped(() => ({
    watchLeases: (request) => remote.watchLeases(request),
    lease: async (request) => {
      const tasks = await remote.lease({ ...request, max: 1 });
      answers.push(tasks.length);
      return tasks;
    },
  }));
  void client.subscriber('t').run(aborted, { concurrency: 3 });
  await eventually(() => answers.length >= 3);
  expect(answers.slice(0, 3)).toEqual([1, 1, 0]);
  expect(client.health().running).toBe(2);
  await eventually(async () => (await queue.topic('t')).counts.delayed === 1);
});

it('a suspect that waits for another one delays it only by its head start', async ({ client, queue }) => {
  await queue.configure('t', { backoffMs: 0 });
  await queue.enqueue('t', tasksOf(2));
  for (const worker of ['crashed', 'crashed again']) {
    await queue.lease({ max: 2, worker });
    await queue.endLeases(worker);
    await eventually(async () => (await queue.topic('t')).counts.ready === 2);
  }
  const bothRun = Promise.withResolvers<void>();
  const attempts: number[] = [];
  const handler = ({ attempt }: Task): Promise<void> => {
    if (attempts.push(attempt) === 2) bothRun.resolve();
    return bothRun.promise;
  };
  void client.subscriber('t', { leaseMs: 2_000 }).run(handler, { concurrency: 2 });
  await queue.drained('t');
  expect(attempts).toEqual([3, 3]);
});

onBoth('a failure', (it) => {
  it('keeps its class, code, causes and stack', async ({ client, queue }) => {
    const { id } = await queue.enqueue('t', { payload: 1, maxAttempts: 1 });
    class MailError extends Error {
      readonly code = 550;
    }
    void client.subscriber('t').run(function sendMail() {
      const error = new MailError('rejected\0', { cause: new RangeError('mailbox full') });
      throw Object.assign(error, { request: { error } });
    });
    const [attempt] = (await untilState(queue, 't', id!, 'dead')).attempts;
    expect(attempt).toMatchObject({
      reason: 'rejected\0',
      error: {
        name: 'MailError',
        code: '550',
        causes: [{ name: 'RangeError', message: 'mailbox full' }],
        stack: expect.stringMatching(/^ {4}at sendMail .*attempts\.test\.ts/),
      },
    });
  });
});

it('errors of another copy of the package keep their meaning', async () => {
  const copyOf = (path: string) => import(/* @vite-ignore */ `${new URL(path, import.meta.url).pathname}?copy`);
  const copy = await copyOf('../../src/client/errors.ts');
  expect(copy.UnrecoverableError).not.toBe(UnrecoverableError);
  expect(new (await copyOf('../../src/core/errors.ts')).QueueError('busy')).toBeInstanceOf(QueueError);
  const { client, queue } = await startWorld();
  const [dead, later] = await queue.enqueue('t', tasksOf(2));
  void client
    .subscriber('t')
    .run(({ payload }) => Promise.reject(payload ? new copy.RetryAfterError(leaseMs) : new copy.UnrecoverableError()));
  expect(await untilState(queue, 't', dead!.id!, 'dead')).toMatchObject({ attempt: 1, reason: 'UnrecoverableError' });
  const { dueAt, enqueuedAt } = await untilState(queue, 't', later!.id!, 'delayed');
  expect(dueAt! - enqueuedAt).toBeGreaterThanOrEqual(leaseMs);
});

it('a task does not see the asynchronous context that the task before it has entered', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(3));
  const tenant = new AsyncLocalStorage<unknown>();
  const seen: unknown[] = [];
  void client.subscriber('t').run(({ payload }) => {
    seen.push(tenant.getStore());
    tenant.enterWith(payload);
  });
  await queue.drained('t');
  expect(seen).toEqual(Array(3).fill(undefined));
});

it.each([
  ['within a mebibyte of UTF-8', 1024 * 1024, 0],
  ['in halves if a proxy finds them too large', 200_000, 1],
])('settlements are sent %s', async (_, limit, refusedAtLeast) => {
  let refused = 0;
  const { client, queue } = await startTapped((queue: Queue) => ({
    settle: async (request) => {
      if (Buffer.byteLength(JSON.stringify(request)) <= limit) return queue.settle(request);
      refused++;
      throw new QueueError('body-too-large');
    },
  }));
  await queue.enqueue('t', tasksOf(20));
  void client.subscriber('t').runBatch((tasks) => tasks.map(() => '語'.repeat(30_000)));
  await queue.drained('t');
  expect(queue.status()).toMatchObject({ delivered: 20, succeeded: 20 });
  expect(Math.min(refused, 1)).toBe(refusedAtLeast);
});

it.each(['timed-out', 'drained'])('a handler that settles its task and then hangs loses its slot: %s', async (code) => {
  const { client, queue, told } = await startWorld();
  await queue.enqueue('t', { payload: 1 });
  await client.subscriber('t', code === 'drained' ? {} : { maxRunMs: 200 }).run(async (task) => {
    await task.success();
    void client.drain({ timeoutMs: code === 'drained' ? 0 : 3_600_000 });
    await new Promise(() => {});
  });
  await client.drain();
  expect(told).toMatchObject([{ error: { name: 'HandlerHungError', cause: { code } } }]);
});

it('a task with a time-out is not prefetched, because waiting would use the time up', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(3, { maxRunMs: 60_000 }));
  for await (const _ of client.subscriber('t', { prefetch: 5 })) {
    expect(queue.status()).toMatchObject({ leased: 1 });
    break;
  }
});

it('a worker is unhealthy once the queue has refused its run', async ({ client }) => {
  const subscriber = client.subscriber('t', { maxPerTopic: -1 });
  await expect(subscriber.run(() => {})).rejects.toMatchObject({ code: 'invalid-input' });
  expect(client.health().healthy).toBe(false);
  subscriber.close();
  expect(client.health().healthy).toBe(true);
});

it('a wait for a result tells the error, also of a thrown value that has no JSON text', async ({ client }) => {
  const response: Record<string, unknown> = { status: 502 };
  response.request = { response };
  void client.subscriber('t').run(({ payload }) => {
    throw payload ? Object.assign(new RangeError('too far'), { code: 'E_FAR' }) : response;
  });
  const run = async (payload: boolean) => (await client.publisher().publish('t', payload, { maxAttempts: 1 })).result();
  await expect(run(true)).rejects.toMatchObject({ error: { name: 'RangeError', code: 'E_FAR' } });
  await expect(run(false)).rejects.toMatchObject({ reason: expect.stringContaining('status: 502') });
});

it('a retry takes a duration, or a delay with a fraction', () => {
  expect([new RetryAfterError('5m').ms, new RetryAfterError(1_500.5).ms]).toEqual([300_000, 1_501]);
  expect(new RetryAfterError(-1).ms).toBe(0);
});

it('gives a task back that has waited behind blocking handlers for much of its time-out', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(10, { maxAttempts: 1, maxRunMs: 2_000 }));
  void client.subscriber('t').run(() => compute(250), { concurrency: 10 });
  await queue.drained('t');
  expect((await queue.tasks('t', {})).tasks.map(({ state }) => state)).toEqual(Array(10).fill('done'));
});

it('saveProgress ends with its attempt, although the queue does not answer', async () => {
  const { queue, client } = await startTapped(() => ({ settle: () => new Promise(() => {}) }), { onError: () => {} });
  await queue.enqueue('t', { payload: 1 });
  const { value: task } = await client.subscriber('t', { maxRunMs: 50 })[Symbol.asyncIterator]().next();
  await expect(task.saveProgress(1)).rejects.toMatchObject({ code: 'lease-lost' });
});

it.each([
  ['is aborted', aborted, ['released', 'done']],
  ['finishes', () => {}, ['done']],
])(
  'an outage that outlasts the lease and the retries costs no attempt if the handler %s',
  async (_, work, outcomes) => {
    let isDown = true;
    const { queue, client } = await startTapped(
      (queue) => ({
        // The long lease stands for the server's grace period.
        lease: (request) => queue.lease({ ...request, leaseMs }),
        settle: (request) => (isDown ? Promise.reject(new QueueError('store-unavailable')) : queue.settle(request)),
      }),
      {
        retryMs: 0,
        onError: (_error, { during }) => {
          isDown &&= during !== 'settle';
        },
      },
    );
    const { id } = await queue.enqueue('t', { payload: 1, maxAttempts: 1 });
    void client.subscriber('t', { leaseMs: 100 }).run((task) => (isDown ? work(task) : null));
    expect((await untilState(queue, 't', id!, 'done')).attempts.map(({ outcome }) => outcome)).toEqual(outcomes);
  },
);

it('a cancel reaches its handler although a proxy finds the watch too large', async () => {
  const { queue, client } = await startTapped((queue) => ({
    watchLeases: (request) =>
      request.leaseIds.length > 1 ? Promise.reject(new QueueError('body-too-large')) : queue.watchLeases(request),
  }));
  await queue.enqueue('t', tasksOf(3));
  const tasks = client.subscriber('t', { leaseMs })[Symbol.asyncIterator]();
  const [, , { value: task }] = await Promise.all([tasks.next(), tasks.next(), tasks.next()]);
  await queue.cancel('t', task.id);
  await aborted(task);
  expect(task.signal.reason).toMatchObject({ code: 'cancelled' });
});

it('a cancel reaches its handler over a slow link, while new leases keep arriving', async () => {
  const { queue, url } = await serverForTest();
  const proxy = new TcpProxy(new URL(url).host);
  onTestFinished(() => proxy.close());
  const client = clientFor(`http://127.0.0.1:${await proxy.listen()}`);
  await queue.enqueue('t', tasksOf(40));
  const tasks = client.subscriber('t', { leaseMs, prefetch: 0 })[Symbol.asyncIterator]();
  const { value: task } = await tasks.next();
  const watchLeases = queue.watchLeases.bind(queue);
  // A watch's answer is in transit for longer than the watcher's tick, and a new lease arrives between any two ticks.
  vi.spyOn(queue, 'watchLeases').mockImplementation(async (request) => delay(500, await watchLeases(request)));
  proxy.delayMs = 200;
  await queue.cancel('t', task.id);
  for (let taken = 1; taken < 40 && !task.signal.aborted; taken++) await tasks.next();
  expect(task.signal.reason).toMatchObject({ code: 'cancelled' });
});

it('a handler can spread and destructure its task', async ({ client }) => {
  void client.subscriber('t').run(async (task) => {
    const { payload, signal, saveProgress, success } = { ...task };
    await saveProgress(1);
    await success([payload, signal === task.signal]);
  });
  expect(await (await client.publisher().publish('t', 7, { maxAttempts: 1 })).result()).toEqual([7, true]);
});

it("a subclass of the client's errors keeps its name, or sets one", () => {
  class BadAddress extends UnrecoverableError {}
  class Throttled extends RetryAfterError {}
  class Named extends UnrecoverableError {
    override name = 'Chosen';
  }
  const names = [new BadAddress(), new Throttled(1), new Named()].map((error) => describeFailure(error).error?.name);
  expect(names).toEqual(['BadAddress', 'Throttled', 'Chosen']);
});
