import http from 'node:http';
import { expect, it, onTestFinished, vi } from 'vitest';
import { Connection } from '../../src/client/connection.ts';
import { MAX_IDLE_SOCKETS } from '../../src/client/idle-sockets.ts';
import { type ClientOptions, ConnectionError, type ErrorContext } from '../../src/client/index.ts';
import { eventually, serverForTest } from '../http/support/server.ts';
import { listen } from '../support/listen.ts';
import { times } from '../support/times.ts';
import { startProxy } from './support/proxy.ts';
import { clientFor } from './support/queue.ts';

async function startBreakable(options: ClientOptions = {}) {
  const server = await serverForTest();
  const proxy = await startProxy(server.url);
  const told: (ErrorContext & { readonly error: unknown })[] = [];
  const client = clientFor(proxy.url, { onError: (error, trouble) => told.push({ ...trouble, error }), ...options });
  return { server, proxy, client, publisher: client.publisher(), told };
}

/** Makes a call that fails some times. Needs fake timers. @returns the length of each back-off, in milliseconds */
async function backoffsOf(connection: Connection, failures: number): Promise<number[]> {
  const triedAt: number[] = [];
  const send = async () => {
    if (triedAt.push(Date.now()) <= failures) throw new ConnectionError('http://queue', 'gives no answer');
  };
  const call = connection.call(send, { forMs: Infinity, signal: new AbortController().signal });
  await vi.runAllTimersAsync();
  await call;
  return triedAt.slice(1).map((at, index) => at - triedAt[index]!);
}

/** A server that answers every request as it is told. */
const startAnswering = async (answer: http.RequestListener) => (await listen(http.createServer(answer))).url;

function answerEnqueued(response: http.ServerResponse): void {
  response
    .writeHead(201, { 'content-type': 'application/json' })
    .end('{"tasks": [{"id": "t", "deduplicated": false}]}');
}

const connect = (url: string, options?: ClientOptions) => clientFor(url, { onError: () => {}, ...options });

it('a publish whose answer is lost is there once', async () => {
  const { server, proxy, publisher, told } = await startBreakable();
  proxy.hold();
  const published = Promise.all([1, 2, 3].map((n) => publisher.publish('mail', n)));
  await eventually(() => server.queue.status().ready === 3);
  proxy.cut();
  const handles = await published;
  expect(handles.map(({ deduplicated }) => deduplicated)).toEqual([false, false, false]);
  expect(await server.lease('mail', { max: 9 })).toHaveLength(3);
  expect(told).toMatchObject([{ during: 'connection', error: { name: 'ConnectionError' } }]);
});

it('connections that have all gone silent cost one time-out', async () => {
  const { proxy, client, told } = await startBreakable({ requestTimeoutMs: 1_000, retryMs: 1_000 });
  await Promise.all(Array.from({ length: 8 }, () => client.topics()));
  proxy.silence();
  await client.publisher().publish('mail', 1);
  expect(told).toMatchObject([{ during: 'connection' }]);
});

it('a settlement whose answer is lost counts once', async () => {
  const { server, proxy, client, publisher } = await startBreakable();
  await server.queue.configure('mail', { backoffMs: 0 });
  const [done, failed, released] = await Promise.all(
    ['done', 'failed', 'released'].map((w) => publisher.publish(w, w)),
  );
  for (const [topic, end] of [
    ['done', 'success'],
    ['failed', 'fail'],
    ['released', 'release'],
  ] as const) {
    const iterator = client.subscriber(topic)[Symbol.asyncIterator]();
    const { value: task } = await iterator.next();
    proxy.hold();
    const settled = end === 'release' ? task.release() : task[end]('because');
    await eventually(async () => (await server.queue.topic(topic)).counts.leased === 0);
    proxy.cut();
    await settled;
  }
  expect(await server.queue.task('done', done!.id)).toMatchObject({ state: 'done', result: 'because' });
  expect((await server.queue.task('failed', failed!.id)).attempts).toMatchObject([{ reason: 'because' }]);
  expect(await server.queue.task('released', released!.id)).toMatchObject({ state: 'ready', attempt: 0 });
});

it('subscribers and waits for results go on where the connection was broken', async () => {
  const { proxy, client, publisher } = await startBreakable();
  const handle = await publisher.publish('mail', 1);
  const result = handle.result();
  const begun = Promise.withResolvers<void>();
  const go = Promise.withResolvers<void>();
  void client.subscriber('mail').run(async (task) => {
    begun.resolve();
    await go.promise;
    return task.payload;
  });
  await begun.promise;
  proxy.cut();
  go.resolve();
  expect(await result).toBe(1);
  proxy.cut();
  expect(await (await publisher.publish('mail', 2)).result()).toBe(2);
});

it('a lease that ends while the server cannot be reached is lost by our own clock', async () => {
  const { proxy, client } = await startBreakable({ requestTimeoutMs: 200 });
  await client.publisher().publish('mail', 1);
  const lost = Promise.withResolvers<unknown>();
  void client.subscriber('mail', { leaseMs: 600 }).run(async (task) => {
    proxy.hold();
    await new Promise<void>((resolve) => task.signal.addEventListener('abort', () => resolve()));
    lost.resolve(task.signal.reason);
  });
  expect(await lost.promise).toMatchObject({ code: 'lease-lost', message: expect.stringContaining('ran out') });
});

it.each([
  [0, [100, 200, 400, 800, 1_000]],
  [1, [200, 400, 800, 1_600, 2_000]],
])('with the random number %d, back-offs take %j ms, and begin anew after a success', async (random, expected) => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  vi.spyOn(Math, 'random').mockReturnValue(random);
  const connection = new Connection(true, () => {});
  expect(await backoffsOf(connection, 5)).toEqual(expected);
  expect(await backoffsOf(connection, 2)).toEqual(expected.slice(0, 2));
});

it('calls that fail together make one pause', async () => {
  const told: ErrorContext[] = [];
  const client = clientFor('http://127.0.0.1:1', { retryMs: 1_000, onError: (_error, trouble) => told.push(trouble) });
  const publisher = client.publisher();
  const outcomes = await Promise.allSettled(Array.from({ length: 100 }, (_, n) => publisher.publish(`topic-${n}`, n)));
  for (const outcome of outcomes)
    expect(outcome).toMatchObject({ status: 'rejected', reason: { name: 'ConnectionError' } });
  // 100–200, 200–400, 400–800 ms, and so on: within a second and a bit there are no more than five.
  expect(told.length).toBeLessThanOrEqual(5);
});

it('a call that began before a back-off and fails after it starts no new one', async () => {
  let pauses = 0;
  const connection = new Connection(true, () => pauses++);
  onTestFinished(() => connection.close());
  const { signal } = new AbortController();
  /** Fails once it is told to, and then does not. */
  const failing = (when: Promise<void>): Promise<void> => {
    let hasFailed = false;
    const send = async (): Promise<void> => {
      await when;
      if (hasFailed) return;
      hasFailed = true;
      throw new ConnectionError('test', 'is gone');
    };
    return connection.call(send, { forMs: 60_000, signal });
  };
  const late = Promise.withResolvers<void>();
  const stragglers = [failing(late.promise), failing(late.promise)];
  await failing(Promise.resolve());
  late.resolve();
  await Promise.all(stragglers);
  expect(pauses).toBe(1);
});

const TRANSIENT = ['busy', 'not-owner', 'store-unavailable', 'outcome-unknown', 'shutting-down'];

it.each(TRANSIENT)('a server that says %s is asked again', async (code) => {
  let asked = 0;
  const url = await startAnswering((_request, response) => {
    if (++asked >= 3) return answerEnqueued(response);
    response.writeHead(503, { 'content-type': 'application/problem+json' });
    response.end(JSON.stringify({ type: `/docs/errors#${code}`, code, detail: 'not now' }));
  });
  expect(await connect(url).publisher().publish('mail', 1)).toMatchObject({ id: 't' });
  expect(asked).toBe(3);
});

it('a server that answers too late is given up, and asked again until that is enough', async () => {
  let asked = 0;
  const url = await startAnswering(() => {
    asked++;
  });
  const refused = connect(url, { requestTimeoutMs: 50, retryMs: 300 }).publisher().publish('mail', 1);
  await expect(refused).rejects.toThrow(ConnectionError);
  await expect(refused).rejects.toThrow(/gives no answer: no answer within 50 ms/);
  expect(asked).toBeGreaterThan(1);
});

it.each([
  [200, '<html>hello</html>'],
  [404, 'not here'],
  [502, '{"error": "bad gateway"}'],
])('what answers %i %j is not taken for a server', async (status, body) => {
  const url = await startAnswering((_request, response) => response.writeHead(status).end(body));
  await expect(connect(url, { retryMs: 0 }).publisher().publish('mail', 1)).rejects.toThrow(
    `answered ${status}, but not like an Ebbmark server`,
  );
});

it('a publish whose answer is lost is there once, also if it has run and its message id is free', async () => {
  const { server, proxy, publisher } = await startBreakable();
  proxy.hold();
  const published = publisher.publish('crawl', 1, { messageId: 'page', onDuplicate: 'again' });
  await eventually(() => server.queue.status().ready === 1);
  const [task] = await server.queue.lease({ topics: ['crawl'] });
  await server.queue.settle({ ack: [{ leaseId: task!.leaseId }] });
  proxy.cut();
  expect(await published).toMatchObject({ id: task!.id, deduplicated: false });
  expect(server.queue.status()).toMatchObject({ ready: 0, enqueued: 1 });
});

it('publishes and settings for many topics take a few connections', async () => {
  const { client, publisher, proxy } = await startBreakable();
  const topics = Array.from({ length: 1_000 }, (_, n) => `customer/${n}`);
  await Promise.all(topics.map((topic) => publisher.publish(topic, 1)));
  expect(proxy.connections).toBeLessThanOrEqual(4);
  await Promise.all(topics.slice(0, 50).map((topic) => client.configure(topic, { maxInFlight: 1 })));
  expect(proxy.connections).toBeLessThanOrEqual(8);
});

it('many waits share a few connections, and each gets its answer', async () => {
  const { server, client, publisher, proxy } = await startBreakable();
  const tasks = await Promise.all(times(100, (n) => publisher.publish(`customer/${n}`, n)));
  const results = Promise.all(tasks.map((task) => task.result()));
  const drained = Promise.all(tasks.map(({ topic }) => client.drained(topic)));
  // This wait is the last in line, so its end shows that the others have begun.
  await client.task(tasks[0]!.topic, tasks[0]!.id, { waitMs: 1 });
  const leased = await server.queue.lease({ max: 100 });
  await server.queue.settle({ ack: leased.map(({ leaseId, payload }) => ({ leaseId, result: payload })) });
  expect(await results).toEqual(times(100, (n) => n));
  expect(await drained).not.toContain(false);
  expect(proxy.connections).toBeLessThanOrEqual(16);
});

it('a backlog fails with the call before it, and not one batch after the other', async () => {
  let calls = 0;
  const url = await startAnswering((_request, response) => {
    calls++;
    response.writeHead(502).end();
  });
  const publisher = connect(url, { retryMs: 0 }).publisher();
  const outcomes = await Promise.allSettled(Array.from({ length: 1_000 }, (_, n) => publisher.publish('mail', n)));
  expect([calls, outcomes.filter(({ status }) => status === 'rejected').length]).toEqual([1, 1_000]);
});

it('an operation is repeated after a lost answer only if that is safe', async () => {
  const { server, proxy, client } = await startBreakable();
  const [id] = await server.enqueue('mail', { payload: 1 });
  proxy.hold();
  const [paused, cancelled] = [client.pause('mail'), client.cancel('mail', id!)];
  await eventually(async () => {
    const { settings, counts } = await server.queue.topic('mail');
    return settings.paused && counts.ready === 0;
  });
  proxy.cut();
  await expect(cancelled).rejects.toThrow(ConnectionError);
  expect(await paused).toMatchObject({ settings: { paused: true } });
});

it('a connection that the server closed while it lay idle costs no pause', async () => {
  const { publisher, proxy, told } = await startBreakable();
  for (let n = 0; n < 20; n++) {
    await publisher.publish('mail', n);
    proxy.cut();
  }
  await publisher.publish('mail', 'last');
  expect(told).toEqual([]);
});

it('connections are kept and used again', async () => {
  const { publisher, proxy } = await startBreakable();
  for (let n = 0; n < 50; n++) await publisher.publish('mail', n);
  expect(proxy.connections).toBe(1);
});

it('clients that are never closed keep a limited number of connections together', async () => {
  const server = http.createServer({ keepAliveTimeout: 600_000 }, (_, response) => answerEnqueued(response));
  const closed: number[] = [];
  let opened = 0;
  server.on('connection', (socket) => {
    const n = opened++;
    socket.once('close', () => closed.push(n));
  });
  const { url } = await listen(server);
  const busy = connect(url).publisher();
  for (let n = 0; n < MAX_IDLE_SOCKETS + 2; n++) {
    await busy.publish('mail', n);
    await connect(url).publisher().publish('mail', n);
  }
  await eventually(() => closed.length >= 3);
  // The first connection stays, because `busy` keeps using it.
  expect(closed.sort()).toEqual([1, 2, 3]);
});

it('an address may have a path, and a name with a password', async () => {
  const seen = Promise.withResolvers<http.IncomingMessage>();
  const url = await startAnswering((request, response) => {
    seen.resolve(request);
    answerEnqueued(response);
  });
  await connect(`${url.replace('://', '://ada:p%20w@')}/queue/`)
    .publisher()
    .publish('mail', 1);
  const request = await seen.promise;
  expect(request.url).toBe('/queue/v1/tasks');
  expect(request.headers.authorization).toBe(`Basic ${Buffer.from('ada:p w').toString('base64')}`);
});

it('no back-off outlasts the three seconds in which a drain gives tasks back', async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  expect(Math.max(...(await backoffsOf(new Connection(true, () => {}), 29)))).toBeLessThan(3_000);
});
