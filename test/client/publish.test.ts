/** Publishers: what is sent, what comes back, what is refused. */
import { PassThrough } from 'node:stream';
import { describe, expect, it, vi } from 'vitest';
import { Client, QueueError, ResultTimeoutError, TaskFailedError } from '../../src/client/index.ts';
import { times } from '../support/times.ts';
import { clientFor, onBoth, stands, tapped } from './support/queue.ts';

onBoth('publishing', (it) => {
  it('carries payload, metadata and all options to the worker, and its result back', async ({ publisher, queue }) => {
    const metadata = { traceparent: '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01', 'naïve key': '☃' };
    const handle = await publisher.publish(
      'mail',
      { to: ['ada', 1, null, { deep: true }] },
      { priority: 9, messageId: 'welcome-ada', ttlMs: 60_000, maxAttempts: 2, metadata },
    );
    expect(handle).toMatchObject({ topic: 'mail', deduplicated: false });
    const [task] = await queue.lease({ topics: ['mail'] });
    expect(task).toMatchObject({
      id: handle.id,
      payload: { to: ['ada', 1, null, { deep: true }] },
      priority: 9,
      messageId: 'welcome-ada',
      metadata,
    });
    const result = handle.result({ timeoutMs: 10_000 });
    await queue.settle({ ack: [{ leaseId: task!.leaseId, result: { sent: [1, 'two'] } }] });
    expect(await result).toEqual({ sent: [1, 'two'] });
  });

  it('carries bytes', async ({ publisher, queue }) => {
    await publisher.publish('bytes', new Uint8Array([0, 255, 7]));
    expect((await queue.lease({ topics: ['bytes'] }))[0]!.payload).toEqual(new Uint8Array([0, 255, 7]));
  });

  it('delays by delayMs and by runAt', async ({ publisher, queue }) => {
    const at = Date.now() + 3_600_000;
    const delayed = await publisher.publish('later', 1, { delayMs: '1m' });
    const timed = await publisher.publish('later', 1, { runAt: new Date(at) });
    expect(await queue.task('later', delayed.id)).toMatchObject({ state: 'delayed' });
    expect(await queue.task('later', timed.id)).toMatchObject({ state: 'delayed', dueAt: at });
  });

  it('tells of a message id that is known, and of none where there was none', async ({ publisher }) => {
    const first = await publisher.publish('mail', 1, { messageId: 'one' });
    const again = await publisher.publish('mail', 1, { messageId: 'one' });
    expect(again).toMatchObject({ id: first.id, deduplicated: true });
    const [a, b] = await Promise.all([publisher.publish('mail', 2), publisher.publish('mail', 2)]);
    expect(a).toMatchObject({ deduplicated: false });
    expect(a.id).not.toBe(b.id);
  });

  it('batches concurrent publishes into one call', async ({ queue }) => {
    const enqueueMany = vi.spyOn(queue, 'enqueueMany');
    const publisher = clientFor(tapped(queue, {})).publisher();
    const handles = await Promise.all(times(1_000, (n) => publisher.publish('many', n)));
    expect(new Set(handles.map(({ id }) => id)).size).toBe(1_000);
    const calls = enqueueMany.mock.calls.map(([tasks]) => tasks.length);
    expect(calls.reduce((sum, count) => sum + count)).toBe(1_000);
    expect(calls.length).toBeLessThanOrEqual(4);
    expect(Math.max(...calls)).toBeLessThanOrEqual(500);
    const tasks = await queue.lease({ topics: ['many'], max: 1_000 });
    expect(tasks.map(({ payload }) => payload)).toEqual(times(1_000, (n) => n));
  });

  it('refuses an invalid task, and accepts the rest of its batch', async ({ publisher, queue }) => {
    const outcomes = await Promise.allSettled([
      publisher.publish('mail', 'good'),
      publisher.publish('mail', 'x'.repeat(1_100_000)),
      publisher.publish('mail', 'odd', { priority: 77 }),
      publisher.publish('mail', 'odder', { delayMs: -1 }),
      publisher.publish('mail', 'good too'),
    ]);
    expect(outcomes).toMatchObject([
      { status: 'fulfilled' },
      { reason: { code: 'payload-too-large' } },
      { reason: { code: 'invalid-input', detail: expect.stringContaining('77') } },
      { reason: { code: 'invalid-input' } },
      { status: 'fulfilled' },
    ]);
    expect(await queue.lease({ topics: ['mail'], max: 9 })).toMatchObject([
      { payload: 'good' },
      { payload: 'good too' },
    ]);
  });

  it('stores bytes as they were, also if the caller changes them at once', async ({ publisher, queue }) => {
    for (const word of ['one', 'two']) {
      const bytes = Buffer.from(word);
      const published = publisher.publish('files', bytes);
      bytes.fill(0);
      const { id } = await published;
      expect(Buffer.from((await queue.task('files', id)).payload as Uint8Array).toString()).toBe(word);
    }
    const bytes = Buffer.from('three');
    const enqueued = queue.enqueue('files', { payload: bytes });
    bytes.fill(0);
    const { payload } = await queue.task('files', (await enqueued).id!);
    expect(Buffer.from(payload as Uint8Array).toString()).toBe('three');
  });

  it('stores a payload as it was, also if the caller changes it at once', async ({ publisher, queue }) => {
    const page = { n: 0 };
    const published = [1, 2].map((n) => publisher.publish('pages', Object.assign(page, { n })));
    await Promise.all(published);
    expect(await queue.lease({ max: 2 })).toMatchObject([1, 2].map((n) => ({ payload: { n }, messageId: null })));
  });

  it('publishMany reads only a little ahead, and keeps the order of each topic', async ({ publisher, queue }) => {
    let mostAhead = 0;
    async function* links() {
      for (let n = 0; n < 3_000; n++) {
        if (n % 100 === 0) mostAhead = Math.max(mostAhead, n - queue.status().enqueued);
        yield { topic: `crawl/${n % 7}`, payload: n };
      }
    }
    const counts = await publisher.publishMany(links());
    expect(counts).toEqual({ published: 3_000, deduplicated: 0, refused: 0 });
    expect(mostAhead).toBeLessThanOrEqual(2_000);
    const payloads = (await queue.lease({ topics: ['crawl/3'], max: 1_000 })).map(({ payload }) => payload);
    expect(payloads).toEqual(times(429, (n) => 3 + 7 * n));
  });

  it('publishMany stops at a refusal, unless onRefused takes it', async ({ publisher }) => {
    const tasks = new Set([
      { topic: 'a', payload: 1, messageId: 'm' },
      { topic: 'a', payload: 1, messageId: 'm' },
      { topic: 'b', payload: 2, priority: 77 },
      { topic: '', payload: 3 },
    ]);
    const refused: unknown[] = [];
    const counts = await publisher.publishMany(tasks, {
      onRefused: (error, task) => refused.push(task.payload, error.code),
    });
    expect(counts).toEqual({ published: 1, deduplicated: 1, refused: 2 });
    expect(refused).toEqual([3, 'topic-invalid', 2, 'invalid-input']);
    function* endless() {
      for (;;) yield { topic: 'b', payload: 2, priority: 77 };
    }
    await expect(publisher.publishMany(endless())).rejects.toMatchObject({ code: 'invalid-input' });
  });

  it('names the value, the rule and an example in a validation error', async ({ publisher }) => {
    const cyclic: Record<string, unknown> = {};
    cyclic.self = cyclic;
    const refusals: readonly (readonly [Promise<unknown>, RegExp])[] = [
      [publisher.publish('a\nb', 1), /"a\\nb" is not free of control characters; for example/],
      [publisher.publish('mail*', 1), /"mail\*" is not the name of one topic; for example/],
      [publisher.publish('mail', () => 1), /\/payload: .* is not a JSON value; for example/],
      [publisher.publish('mail', 10n), /10n is not a JSON value; for example: "10"/],
      [publisher.publish('mail', cyclic), /it cannot be written as JSON: Converting circular .*; for example/],
      [publisher.publish('mail', { rows: [new Map()] }), /\/payload\/rows\/0: a Map is not a JSON value/],
      [
        publisher.publish('mail', { price: Number.NaN }),
        /\/payload\/price: NaN is not a JSON value; for example: null/,
      ],
      [
        // @ts-expect-error there is no such option
        publisher.publish('mail', 1, { prioirty: 9 }),
        /"prioirty" is not a field of the options of a publish .*; for example/,
      ],
      // @ts-expect-error metadata is strings
      [publisher.publish('mail', 1, { metadata: { n: 1 } }), /metadata/],
    ];
    for (const [refused, message] of refusals) {
      await expect(refused).rejects.toThrow(message);
      await expect(refused).rejects.toBeInstanceOf(QueueError);
    }
  });
});

onBoth('results', (it) => {
  it('are null where the worker brought none', async ({ publisher, queue }) => {
    const handle = await publisher.publish('mail', 1);
    const [task] = await queue.lease({ topics: ['mail'] });
    await queue.settle({ ack: [{ leaseId: task!.leaseId }] });
    expect(await handle.result()).toBeNull();
  });

  it('of a task that failed are its reason', async ({ publisher, queue }) => {
    const handle = await publisher.publish('mail', 1);
    const result = handle.result();
    const [task] = await queue.lease({ topics: ['mail'] });
    await queue.settle({ nack: [{ leaseId: task!.leaseId, dead: true, reason: 'no such address' }] });
    await expect(result).rejects.toThrow(TaskFailedError);
    await expect(result).rejects.toMatchObject({ state: 'dead', reason: 'no such address', attempt: 1 });
  });

  it('of a task that was cancelled say so', async ({ publisher, queue }) => {
    const handle = await publisher.publish('mail', 1);
    const result = handle.result();
    await queue.cancel('mail', handle.id, { reason: 'not wanted' });
    await expect(result).rejects.toMatchObject({ name: 'TaskFailedError', state: 'cancelled', reason: 'not wanted' });
  });

  it('time out, and the task goes on', async ({ publisher, queue }) => {
    const handle = await publisher.publish('mail', 1);
    await expect(handle.result({ timeoutMs: 20 })).rejects.toThrow(ResultTimeoutError);
    const late = handle.result({ timeoutMs: 10_000 });
    const [task] = await queue.lease({ topics: ['mail'] });
    await queue.settle({ ack: [{ leaseId: task!.leaseId, result: 'late' }] });
    expect(await late).toBe('late');
    expect(await handle.result({ timeoutMs: 0 })).toBe('late');
  });

  it('are no longer waited for once the caller says so', async ({ publisher }) => {
    const handle = await publisher.publish('mail', 1);
    const stop = new AbortController();
    const result = handle.result({ signal: stop.signal });
    expect(await stands(result)).toBe('pending');
    stop.abort(new Error('no need'));
    await expect(result).rejects.toThrow('no need');
  });

  it('refuse a time that is none', async ({ publisher }) => {
    const handle = await publisher.publish('mail', 1);
    await expect(handle.result({ timeoutMs: -1 })).rejects.toThrow(
      /timeoutMs: "-1" is not an integer from 0 .*; for example: 1000/,
    );
  });

  it('of finished tasks arrive at once, however many other calls wait', async ({ publisher, queue }) => {
    const publish = (topic: string, count: number) => Promise.all(times(count, (n) => publisher.publish(topic, n)));
    const slow = await publish('nobody', 400);
    const quick = await publish('quick', 100);
    const tasks = await queue.lease({ topics: ['quick'], max: 100 });
    await queue.settle({ ack: tasks.map(({ leaseId, payload }) => ({ leaseId, result: payload as number })) });
    const waits = slow.map((handle) => handle.result());
    const results = await Promise.all(quick.map((handle) => handle.result({ timeoutMs: 20_000 })));
    expect(results).toEqual(times(100, (n) => n));
    expect(await stands(Promise.any(waits))).toBe('pending');
  });

  it('of many are waited for at once', async ({ client, publisher }) => {
    const begun = Promise.withResolvers<void>();
    void client.subscriber('echo').run(
      async (task) => {
        await begun.promise;
        return task.payload;
      },
      { concurrency: 50 },
    );
    const handles = await Promise.all(times(200, (n) => publisher.publish('echo', n)));
    const results = handles.map((handle) => handle.result({ timeoutMs: 20_000 }));
    begun.resolve();
    expect(await Promise.all(results)).toEqual(times(200, (n) => n));
  });
});

describe('a client', () => {
  it.each([['localhost:8080'], ['ftp://localhost'], [''], ['not an address']])(
    'refuses %j as an address',
    (address) => {
      expect(() => new Client(address)).toThrow(
        /is not the address of a server .*; for example: "http:\/\/127\.0\.0\.1:8080"/,
      );
    },
  );

  it('refuses an invalid queue and invalid durations', () => {
    // @ts-expect-error not a queue
    expect(() => new Client({})).toThrow(/is not an address or an open queue; for example/);
    expect(() => new Client('http://127.0.0.1:1', { requestTimeoutMs: 0 })).toThrow(
      /requestTimeoutMs: "0" is not an integer/,
    );
    expect(() => new Client('http://127.0.0.1:1', { retryMs: 1.5 })).toThrow(/retryMs: "1.5" is not an integer/);
  });
});

onBoth('publishMany with a source that computes', (it) => {
  it('yields to the event loop, so that the client can extend leases', async ({ publisher }) => {
    let hasTurned = false;
    setImmediate(() => (hasTurned = true));
    function* slowRows() {
      for (let n = 0; n < 3; n++) {
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
        yield { topic: 't', payload: n };
      }
      expect(hasTurned).toBe(true);
    }
    await publisher.publishMany(slowRows());
  });
});

onBoth('publishMany on an idle stream', (it) => {
  it('ends with a refusal, and with a close', async ({ client }) => {
    const stream = new PassThrough({ objectMode: true });
    stream.write({ topic: 't', payload: 1, priority: 99 });
    await expect(client.publisher().publishMany(stream)).rejects.toMatchObject({ code: 'invalid-input' });
    const waiting = client.publisher().publishMany(new PassThrough());
    client.close();
    await expect(waiting).rejects.toMatchObject({ name: 'ClientClosedError' });
  });

  it('waits for the cleanup of a source that is not idle', async ({ publisher }) => {
    let turns = 0;
    async function* source() {
      try {
        for (;;) yield { topic: 't', payload: Number.NaN };
      } finally {
        for (; turns < 5; turns++) await new Promise(setImmediate);
      }
    }
    await expect(publisher.publishMany(source())).rejects.toMatchObject({ code: 'invalid-input' });
    expect(turns).toBe(5);
  });
});
