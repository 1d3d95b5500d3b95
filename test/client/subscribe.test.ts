/** Subscribers: handlers, iterations, and the leases under which they work. */
import { describe, expect, vi } from 'vitest';
import { ConnectionError, QueueError, RetryAfterError, type Task, UnrecoverableError } from '../../src/client/index.ts';
import { leadMsOf } from '../../src/client/lease-extender.ts';
import type { SettleRequest } from '../../src/index.ts';
import { eventually } from '../http/support/server.ts';
import { tasksOf } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { heldHandler, it, onBoth, startTapped, untilState } from './support/queue.ts';

/** Short, so that extensions come soon. */
const LEASE_MS = 400;

onBoth('a handler', (it) => {
  it('gets the task, and acks with what it returns', async ({ client, queue }) => {
    const { id } = await client.publisher().publish('mail', { n: 2 }, { priority: 7, metadata: { a: 'b' } });
    const { handler, begun, finish } = heldHandler();
    void client.subscriber('mail').run(handler);
    finish({ doubled: 4 });
    expect(await begun).toMatchObject({
      topic: 'mail',
      id,
      messageId: null,
      payload: { n: 2 },
      priority: 7,
      metadata: { a: 'b' },
      attempt: 1,
      progress: null,
    });
    expect(await untilState(queue, 'mail', id, 'done')).toMatchObject({ result: { doubled: 4 } });
  });

  it('that fails is retried until its last attempt, and each reason is kept', async ({ client, queue, told }) => {
    await queue.configure('mail', { backoffMs: 0, maxAttempts: 3 });
    const { id } = await client.publisher().publish('mail', 1);
    const attempts: number[] = [];
    void client.subscriber('mail').run(async (task) => {
      attempts.push(task.attempt);
      throw new Error(`no luck ${task.attempt}`);
    });
    const dead = await untilState(queue, 'mail', id, 'dead');
    expect(attempts).toEqual([1, 2, 3]);
    expect(dead.attempts.map(({ reason }) => reason)).toEqual(['no luck 1', 'no luck 2', 'no luck 3']);
    expect(told.map(({ during, topic, id }) => ({ during, topic, id }))).toEqual(
      Array(3).fill({ during: 'handler', topic: 'mail', id }),
    );
  });

  it('gives up with an UnrecoverableError, and delays with a RetryAfterError', async ({ client, publisher, queue }) => {
    const hopeless = await publisher.publish('mail', 'hopeless');
    const busy = await publisher.publish('mail', 'busy');
    void client.subscriber('mail').run((task) => {
      throw task.payload === 'hopeless' ? new UnrecoverableError('no such user') : new RetryAfterError(3_600_000);
    });
    expect(await untilState(queue, 'mail', hopeless.id, 'dead')).toMatchObject({ attempt: 1, reason: 'no such user' });
    const delayed = await untilState(queue, 'mail', busy.id, 'delayed');
    expect(delayed.attempts[0]).toMatchObject({ outcome: 'nack', reason: 'will be tried again in 3600000 ms' });
    expect(Math.abs(delayed.dueAt! - delayed.attempts[0]!.endedAt! - 3_600_000)).toBeLessThan(1_000);
  });

  it('that is slow holds up no other, and no more than `concurrency` run', async ({ client, publisher, queue }) => {
    await publisher.publish('work', 'slow', { priority: 9 });
    await Promise.all(times(30, (n) => publisher.publish('work', n)));
    const release = Promise.withResolvers<void>();
    const allBusy = Promise.withResolvers<void>();
    const done: unknown[] = [];
    let running = 0;
    let most = 0;
    void client.subscriber('work').run(
      async (task) => {
        most = Math.max(most, ++running);
        if (running === 3) allBusy.resolve();
        await allBusy.promise;
        if (task.payload === 'slow') await release.promise;
        done.push(task.payload);
        running--;
      },
      { concurrency: 3 },
    );
    await eventually(() => done.length === 30);
    expect(done).not.toContain('slow');
    expect(most).toBe(3);
    release.resolve();
    await eventually(async () => (await queue.topic('work')).counts.leased === 0);
    expect(done).toContain('slow');
  });

  it('works on topics by name and by prefix, in several runs of one client', async ({ client, publisher }) => {
    void client.subscriber(['a', 'b/*']).run((task) => `first ${task.topic}`);
    void client.subscriber('c').run((task) => `second ${task.topic}`);
    const handles = await Promise.all(['a', 'b/1', 'b/2', 'c'].map((topic) => publisher.publish(topic, 1)));
    expect(await Promise.all(handles.map((handle) => handle.result()))).toEqual([
      'first a',
      'first b/1',
      'first b/2',
      'second c',
    ]);
  });

  it('has its lease extended for as long as it runs', async ({ client, queue }) => {
    const { id } = await client.publisher().publish('mail', 1);
    const ends: number[] = [];
    void client.subscriber('mail', { leaseMs: LEASE_MS }).run(async () => {
      await eventually(async () => {
        const { leaseUntil } = await queue.task('mail', id);
        if (leaseUntil !== ends.at(-1)) ends.push(leaseUntil!);
        return ends.length === 5;
      });
      return 'done under one lease';
    });
    expect(await untilState(queue, 'mail', id, 'done')).toMatchObject({ attempt: 1, result: 'done under one lease' });
  });

  it('may throw anything: its task fails, and nothing else does', async ({ client, publisher, queue }) => {
    await queue.configure('mail', { maxAttempts: 1 });
    const refuse = (): never => {
      throw Object.create(null);
    };
    const hostile = new Proxy({}, { get: refuse, getPrototypeOf: refuse, ownKeys: refuse, has: refuse });
    const thrown: Readonly<Record<string, readonly [unknown, string]>> = {
      'an error': [new Error('no luck'), 'no luck'],
      'a number': [404, '404'],
      undefined: [undefined, 'undefined'],
      'an object': [{ code: 7 }, '{"code":7}'],
      'an object without a prototype': [Object.assign(Object.create(null), { error: 'x' }), '{"error":"x"}'],
      'an object that throws as text': [
        { toJSON: refuse, toString: refuse },
        '{ toJSON: [Function: refuse], toString: [Function: refuse] }',
      ],
      'a proxy that throws': [hostile, 'a value without a text form'],
      'an error with a number for a message': [Object.assign(new Error(), { message: 404 }), '404'],
      'an error with an object for a message': [Object.assign(new Error(), { message: { code: 7 } }), '{"code":7}'],
      'an error whose message throws': [
        Object.defineProperty(new Error(), 'message', { get: refuse }),
        'an error whose message cannot be read',
      ],
      'an error with a message of 9 MB': [new Error('x'.repeat(9_000_000)), 'x'.repeat(1_024)],
    };
    const running = client.subscriber('mail').run(({ payload }) => {
      if (payload !== 'good') throw thrown[payload as string]![0];
    });
    for (const [name, [, reason]] of Object.entries(thrown)) {
      const { id } = await publisher.publish('mail', name);
      expect((await untilState(queue, 'mail', id, 'dead')).reason, name).toBe(reason);
    }
    const { id } = await publisher.publish('mail', 'good');
    await untilState(queue, 'mail', id, 'done');
    await client.drain();
    await running;
  });

  it('that asks for an impossible delay gives its task back when the lease ends', async ({ client, queue }) => {
    const { id } = await client.publisher().publish('mail', 1);
    void client.subscriber('mail', { leaseMs: LEASE_MS }).run(({ attempt }) => {
      if (attempt === 1) throw Object.assign(new RetryAfterError(1), { ms: -1 });
    });
    expect(await untilState(queue, 'mail', id, 'done')).toMatchObject({ attempt: 2 });
    await client.drain();
  });

  it('whose result is too large, or none, fails its task for good', async ({ client, publisher, queue }) => {
    await queue.configure('mail', { backoffMs: 0 });
    const large = await publisher.publish('mail', 'large');
    const odd = await publisher.publish('mail', 'odd');
    const huge = await publisher.publish('mail', 'huge');
    let runs = 0;
    void client.subscriber('mail').run((task) => {
      runs++;
      if (task.payload === 'huge') return 'x'.repeat(9 * 1024 * 1024);
      return task.payload === 'large' ? 'x'.repeat(1_100_000) : { files: [Buffer.from('a')] };
    });
    expect(await untilState(queue, 'mail', large.id, 'dead')).toMatchObject({
      attempt: 1,
      reason: expect.stringContaining('result-too-large: /result: 1100002 bytes'),
    });
    expect((await untilState(queue, 'mail', odd.id, 'dead')).reason).toMatch(
      /\/result\/files\/0: binary data is not a JSON value; for example: Buffer/,
    );
    expect((await untilState(queue, 'mail', huge.id, 'dead')).reason).toMatch(/-too-large/);
    expect(runs).toBe(3);
    await expect(large.result()).rejects.toThrow(/is dead: result-too-large/);
  });

  it('may settle its task by itself, once', async ({ client, queue }) => {
    const { id } = await client.publisher().publish('mail', 1);
    const second = Promise.withResolvers<unknown>();
    void client.subscriber('mail').run(async (task) => {
      await task.success('mine');
      second.resolve(await task.fail('no').catch((error: unknown) => error));
      return 'not this';
    });
    expect(await second.promise).toMatchObject({ code: 'task-settled' });
    expect(await untilState(queue, 'mail', id, 'done')).toMatchObject({ result: 'mine' });
  });

  it('may give its task back, and the attempt does not count', async ({ client, queue }) => {
    const { id } = await client.publisher().publish('mail', 1);
    const attempts: number[] = [];
    void client.subscriber('mail').run(async (task) => {
      attempts.push(task.attempt);
      if (attempts.length < 3) await task.release();
    });
    await untilState(queue, 'mail', id, 'done');
    expect(attempts).toEqual([1, 1, 1]);
  });

  it('need not await its calls: a rejection never ends the process', async ({ client, queue }) => {
    const { id } = await client.publisher().publish('mail', 1);
    const over = Promise.withResolvers<void>();
    void client.subscriber('mail').run(async (task) => {
      await queue.cancel('mail', id);
      void task.saveProgress('nobody waits for this');
      void task.success('nor for this');
      void client.publisher().publish('mail', 'x'.repeat(1_100_000));
      over.resolve();
    });
    await over.promise;
    await client.drain();
  });
});

onBoth('an iteration', (it) => {
  it('hands out tasks, to be settled one by one', async ({ client, publisher, queue }) => {
    await queue.configure('mail', { backoffMs: 0 });
    const handles = await Promise.all(['good', 'bad', 'dead'].map((word) => publisher.publish('mail', word)));
    const subscriber = client.subscriber('mail');
    const seen: string[] = [];
    for await (const task of subscriber) {
      seen.push(`${task.payload} ${task.attempt} ${task.id === handles[seen.length % 3]!.id}`);
      if (task.payload === 'good') await task.success({ of: task.id });
      else if (task.payload === 'dead') await task.fail(new UnrecoverableError('never'));
      else if (task.attempt === 1) await task.fail('not yet');
      else {
        await task.success('at last');
        break;
      }
    }
    expect(seen).toEqual(['good 1 true', 'bad 1 true', 'dead 1 true', 'bad 2 false']);
    expect(await handles[0]!.result()).toEqual({ of: handles[0]!.id });
    expect(await handles[1]!.result()).toBe('at last');
    await expect(handles[2]!.result()).rejects.toThrow(/never/);
  });

  it('keeps a position for the next attempt', async ({ client, queue }) => {
    await queue.configure('mail', { backoffMs: 0 });
    await client.publisher().publish('mail', 1);
    const positions: unknown[] = [];
    for await (const task of client.subscriber('mail')) {
      positions.push(task.progress);
      if (task.attempt === 2) {
        await task.success();
        break;
      }
      await expect(task.saveProgress('x'.repeat(70_000))).rejects.toMatchObject({ code: 'payload-too-large' });
      await task.saveProgress({ page: 7 });
      await task.fail('later');
    }
    expect(positions).toEqual([null, { page: 7 }]);
  });

  it('lets the worker bring something smaller where the result is too large', async ({ client }) => {
    const handle = await client.publisher().publish('mail', 1);
    for await (const task of client.subscriber('mail')) {
      await expect(task.success('x'.repeat(1_100_000))).rejects.toMatchObject({ code: 'result-too-large' });
      await task.success('small');
      break;
    }
    expect(await handle.result()).toBe('small');
  });

  it('that is left releases prefetched tasks, and fails the current one', async ({ client, publisher, queue }) => {
    await queue.configure('mail', { backoffMs: 0 });
    const handles = await Promise.all([1, 2, 3].map((n) => publisher.publish('mail', n)));
    const subscriber = client.subscriber('mail', { prefetch: 2 });
    await expect(async () => {
      for await (const task of subscriber) {
        await eventually(async () => (await queue.topic('mail')).counts.leased === 3);
        throw new Error(`stop at ${task.payload}`);
      }
    }).rejects.toThrow('stop at 1');
    await eventually(async () => (await queue.topic('mail')).counts.ready === 3);
    const tasks = await queue.lease({ topics: ['mail'], max: 9 });
    expect(tasks.map(({ id, attempt }) => `${id} ${attempt}`).sort()).toEqual(
      handles.map(({ id }, n) => `${id} ${n === 0 ? 2 : 1}`).sort(),
    );
  });

  it('serves several next() at once, and ends those that wait when it is left', async ({ client }) => {
    const iterator = client.subscriber('mail')[Symbol.asyncIterator]();
    const waiting = [iterator.next(), iterator.next(), iterator.next()];
    await client.publisher().publish('mail', 'one');
    const first = await Promise.race(waiting);
    expect(first).toMatchObject({ done: false, value: { payload: 'one' } });
    await (first.value as Task).success();
    await iterator.return!();
    expect((await Promise.all(waiting)).map(({ done }) => done).sort()).toEqual([false, true, true]);
    expect(await iterator.next()).toEqual({ done: true, value: undefined });
  });
});

onBoth('a subscriber', (it) => {
  it('refuses invalid options, and names valid ones', async ({ client }) => {
    expect(() => client.subscriber([])).toThrow(/is not at least one topic; for example/);
    expect(() => client.subscriber('a*b')).toThrow(/"a\*b" is not free of '\*'.*; for example/);
    expect(() => client.subscriber('a', { leaseMs: 5 })).toThrow(/leaseMs: "5" is not an integer from 100/);
    expect(() => client.subscriber('a', { prefetch: -1 })).toThrow(/prefetch: "-1" is not an integer from 0 to 1000/);
    expect(() => client.subscriber('a', { waitMs: 70_000 })).toThrow(/waitMs: "70000" is not an integer/);
    // @ts-expect-error no function
    expect(() => client.subscriber('a').run('work')).toThrow(/"work" is not a function; for example/);
    expect(() => client.subscriber('a').run(() => 1, { concurrency: 0 })).toThrow(/concurrency: "0" is not an integer/);
    expect(() => new RetryAfterError(Number.NaN)).toThrow(/ms: "NaN" is not an integer/);
  });

  it('rejects run() if the queue refuses to lease', async ({ client }) => {
    const run = client.subscriber('a', { priorities: [77] }).run(() => {});
    await expect(run).rejects.toThrow(QueueError);
    await expect(run).rejects.toThrow(/77/);
  });

  it('continues if onError itself fails', async ({ connect, queue }) => {
    await queue.configure('mail', { backoffMs: 0 });
    const client = connect({
      onError: () => {
        throw new Error('the log is full');
      },
    });
    const handle = await client.publisher().publish('mail', 1);
    const warned = new Promise<Error>((resolve) => process.once('warning', resolve));
    void client.subscriber('mail').run((task) => {
      if (task.attempt === 1) throw new Error('once');
      return 'well';
    });
    expect(await handle.result()).toBe('well');
    expect((await warned).message).toContain('the log is full');
  });
});

it('no extension is sent, and none counts, once a task is being settled', async () => {
  const asked: string[] = [];
  const extension = Promise.withResolvers<void>();
  const held = Promise.withResolvers<void>();
  const settled = Promise.withResolvers<void>();
  const { client } = await startTapped((queue) => ({
    settle: async (request: SettleRequest) => {
      for (const kind of ['extend', 'ack'] as const) if (request[kind]?.length) asked.push(kind);
      if (!request.extend?.length) {
        const answer = await queue.settle(request);
        settled.resolve();
        return answer;
      }
      extension.resolve();
      // Its answer comes behind that of the ack, and is a refusal.
      await held.promise;
      return queue.settle(request);
    },
  }));
  const seen = Promise.withResolvers<AbortSignal>();
  const handle = await client.publisher().publish('mail', 1);
  void client.subscriber('mail', { leaseMs: LEASE_MS }).run(async (task) => {
    seen.resolve(task.signal);
    await extension.promise;
    return 'done';
  });
  const signal = await seen.promise;
  await settled.promise;
  held.resolve();
  expect(await handle.result()).toBe('done');
  await client.drain();
  expect(asked).toEqual(['extend', 'ack']);
  expect(signal.aborted).toBe(false);
});

it('a lease is extended early enough for two tries, but not before half of its time', () => {
  expect(leadMsOf(60_000, 10_000)).toBe(21_000);
  expect(leadMsOf(30_000, 10_000)).toBe(15_000);
});

it('a queue that answers before its time, and with nothing, is not asked without a pause', async () => {
  const asked = { lease: 0, task: 0 };
  const enough = Promise.withResolvers<void>();
  const { client } = await startTapped((queue) => ({
    lease: async () => {
      asked.lease++;
      return [];
    },
    task: async (topic, id) => {
      if (++asked.task === 4) enough.resolve();
      return queue.task(topic, id);
    },
  }));
  const handle = await client.publisher().publish('mail', 1);
  void client.subscriber('mail').run(() => {});
  const askedAt = performance.now();
  void handle.result();
  await enough.promise;
  // Three pauses of 100 ms at least.
  expect(performance.now() - askedAt).toBeGreaterThan(290);
  expect(asked.lease).toBeLessThanOrEqual(10);
  client.close();
});

it('fast handlers get prefetched tasks, which are released if the handlers become slow', async ({ client, queue }) => {
  await queue.enqueue('mail', tasksOf(200));
  const lease = vi.spyOn(queue, 'lease');
  const stuck = Promise.withResolvers<void>();
  const release = Promise.withResolvers<void>();
  let done = 0;
  const run = client.subscriber('mail').run(async () => {
    if (++done < 20) return;
    stuck.resolve();
    await release.promise;
  });
  await stuck.promise;
  const ahead = lease.mock.calls.map(([request]) => request?.ahead ?? 0);
  expect(ahead[0]).toBe(0);
  expect(Math.max(...ahead)).toBeGreaterThan(0);
  await eventually(async () => (await queue.topic('mail')).counts.leased === 1);
  const { tasks } = await queue.tasks('mail', { state: 'ready' });
  expect(tasks.every(({ attempt }) => attempt === 0)).toBe(true);
  release.resolve();
  await client.drain();
  await run;
});

it('slow handlers have none leased ahead', async ({ client, queue }) => {
  await queue.enqueue('mail', [{ payload: 1 }, { payload: 2 }, { payload: 3 }]);
  const lease = vi.spyOn(queue, 'lease');
  const over = Promise.withResolvers<void>();
  let done = 0;
  void client.subscriber('mail').run(async () => {
    const begunAt = performance.now();
    await eventually(() => performance.now() - begunAt > 110);
    if (++done === 3) over.resolve();
  });
  await over.promise;
  await client.drain();
  expect(new Set(lease.mock.calls.map(([request]) => request?.max))).toEqual(new Set([1]));
});

it('a worker asks for fewer tasks after a lease call without an answer', async () => {
  const late = new ConnectionError('http://queue', 'gives no answer');
  const { client, queue } = await startTapped(
    (inner) => ({ lease: (request) => (request!.max! > 20 ? Promise.reject(late) : inner.lease(request)) }),
    { onError: () => {} },
  );
  await queue.enqueue('t', tasksOf(10));
  void client.subscriber('t').runBatch(() => {});
  await eventually(() => queue.status().succeeded === 10);
});

describe('while the queue refuses calls, as during a change of the API key', () => {
  const quiet = { onError: () => {} };
  const refuse = () => Promise.reject(new QueueError('unauthenticated'));

  it('the busy slots of a run that has failed take no task from a later run', async () => {
    let leases = 0;
    const { client, queue } = await startTapped(
      (queue) => ({ lease: (request) => (++leases === 2 ? refuse() : queue.lease(request)) }),
      quiet,
    );
    await queue.enqueue('t', tasksOf(1));
    const subscriber = client.subscriber('t');
    const result = Promise.withResolvers<string>();
    await expect(subscriber.run(() => result.promise, { concurrency: 2 })).rejects.toThrow('unauthenticated');
    result.resolve('old');
    await queue.drained('t');
    void subscriber.run(() => 'new');
    expect(await (await client.publisher().publish('t', 1)).result()).toBe('new');
  });

  it('a refused ack makes no dead letter if the result is not the cause', async () => {
    let settles = 0;
    const { client, queue } = await startTapped(
      (queue) => ({ settle: (request) => (++settles === 1 ? refuse() : queue.settle(request)) }),
      quiet,
    );
    await queue.configure('t', { backoffMs: 0 });
    void client.subscriber('t').run(({ attempt }) => attempt);
    expect(await (await client.publisher().publish('t', 1)).result()).toBe(2);
  });
});
