/** The client's methods that derive from the table of operations. */
import { expect, onTestFinished, vi } from 'vitest';
import { HTTP_OPERATIONS, OPERATIONS } from '../../src/api/operations/index.ts';
import { Client, ClientClosedError, HttpQueue, QueueError } from '../../src/client/index.ts';
import { serverForTest } from '../http/support/server.ts';
import { times } from '../support/times.ts';
import { startProxy } from './support/proxy.ts';
import { clientFor, it, onBoth, stands, startWorld } from './support/queue.ts';

onBoth('operations', (it) => {
  it('set limits and schedules, with durations, dates and rates as people write them', async ({ client }) => {
    const blockedUntil = new Date('2030-01-31');
    const { settings } = await client.configure('pay/*', { rate: '100/m', cooldownMs: '2s', blockedUntil });
    const rate = { tasks: 100, perMs: 60_000, burst: 100 };
    expect(settings).toMatchObject({ rate, cooldownMs: 2_000, blockedUntil: blockedUntil.getTime() });
    const ifOwn = { rate: '100/m', cooldownMs: '2s', blockedUntil } as const;
    const changed = await client.configure('pay/*', { rate: { tasks: 1, perMs: '1h', burst: 2 }, ifOwn });
    expect(changed.settings.rate).toEqual({ tasks: 1, perMs: 3_600_000, burst: 2 });
    await client.setSchedule('daily', { topic: 'reports', pattern: '0 8 * * *', payload: 1, ttlMs: '1h' });
    expect(await client.schedule('daily')).toMatchObject({ ttlMs: 3_600_000 });
    // @ts-expect-error no unit
    await expect(client.configure('pay/*', { cooldownMs: '2' })).rejects.toThrow(/cooldownMs: "2" is not .* a unit/);
  });

  it('accept the settings that they have returned, and refuse null for an option', async ({ client }) => {
    await client.publisher().publish('mail', 1);
    await client.purge('mail');
    const { settings } = await client.topic('mail');
    expect(await client.configure('mail', settings)).toMatchObject({ settings });
    await expect(client.topics({ after: null as never })).rejects.toMatchObject({ code: 'invalid-input' });
  });

  it('find, cancel and redrive tasks, and wait for a result by its id', async ({ client, connect, queue }) => {
    const { id } = await client.publisher().publish('mail/a', { to: 'ada' }, { messageId: 'm' });
    expect((await client.taskByMessageId('mail/a', 'm')).payload.to).toBe('ada');
    await expect(client.taskByMessageId('mail/a', undefined as never)).rejects.toMatchObject({ code: 'invalid-input' });
    await queue.settle({ nack: (await queue.lease()).map(({ leaseId }) => ({ leaseId, dead: true })) });
    expect(await client.redrive('mail/*')).toMatchObject({ redriven: 1 });
    await queue.settle({ ack: (await queue.lease()).map(({ leaseId }) => ({ leaseId, result: 7 })) });
    expect(await connect().result('mail/a', id, { timeoutMs: '1m' })).toBe(7);
    await expect(client.cancel('mail/a', id)).rejects.toMatchObject({ code: 'task-settled' });
    await expect(client.purge(undefined as never)).rejects.toThrow(/topic/);
  });

  it('purge with a signal, and do not retry after it has aborted', async ({ client }) => {
    await client.publisher().publish('mail/a', 1);
    await expect(client.purge('mail/*', { signal: AbortSignal.abort(new Error('enough')) })).rejects.toThrow('enough');
    expect((await client.topic('mail/*')).counts.ready).toBe(1);
    await client.purge('mail/*', { signal: new AbortController().signal });
    expect((await client.topic('mail/*')).counts.ready).toBe(0);
  });

  it('wait until a prefix is drained', async ({ client }) => {
    expect(await client.drained('unknown')).toBe(true);
    const { id } = await client.publisher().publish('mail/a', 1);
    expect(await client.drained('mail/*', { timeoutMs: 0 })).toBe(false);
    const stop = new AbortController();
    const [drained, stopped] = [client.drained('mail/*'), client.drained('mail/*', { signal: stop.signal })];
    expect(await stands(drained)).toBe('pending');
    stop.abort();
    expect(await stopped).toBe(false);
    await client.cancel('mail/a', id);
    expect(await drained).toBe(true);
  });

  it('that change the queue end before a drain does', async ({ client }) => {
    const paused = client.pause('mail');
    await client.drain();
    expect(await paused).toMatchObject({ settings: { paused: true } });
    await expect(client.topics()).rejects.toThrow(ClientClosedError);
  });
});

it('the client has each route of the API, or a publisher or subscriber that uses it', async ({ client }) => {
  const tags = HTTP_OPERATIONS.filter((name) => !(name in client)).map((name) => {
    const operation = OPERATIONS[name];
    return 'tag' in operation && operation.tag === 'leases' ? 'leases' : name;
  });
  expect(new Set(tags)).toEqual(new Set(['enqueue', 'enqueueMany', 'leases']));
  await expect(client.me()).rejects.toMatchObject({ code: 'unsupported' });
});

it('a client without an address takes EBBMARK_URL', async () => {
  vi.stubEnv('EBBMARK_URL', (await serverForTest()).url);
  const client = new Client();
  vi.unstubAllEnvs();
  onTestFinished(() => client.close());
  expect(await client.me()).toMatchObject({ requiresKeys: false });
});

it('a wait keeps its time-out, however many others go on', async () => {
  const { client } = await startWorld('over HTTP');
  const { id } = await client.publisher().publish('t', 1);
  const others = times(40, () => client.drained('t'));
  expect(await client.drained('t', { timeoutMs: 50 })).toBe(false);
  expect(await client.task('t', id, { waitMs: 50 })).toMatchObject({ state: 'ready' });
  await client.cancel('t', id);
  expect(await Promise.all(others)).toEqual(Array(40).fill(true));
});

it.for(['down', 'silent'])('drained keeps its time-out while the server is %s', async (state) => {
  const proxy = await startProxy((await serverForTest()).url);
  if (state === 'down') await proxy.close();
  else proxy.hold();
  const client = clientFor(proxy.url, { retryMs: '1h', onError: () => {} });
  expect(await Promise.all([0, 50].map((timeoutMs) => client.drained('t', { timeoutMs })))).toEqual([false, false]);
});

it('a purge that is retried after a lost answer spares newer tasks', async () => {
  const { url, queue } = await serverForTest();
  const client = clientFor(url, { onError: () => {} });
  await queue.enqueue('t', { payload: 'old' });
  const { purge } = queue;
  vi.spyOn(queue, 'purge').mockImplementationOnce(async (...args) => {
    await purge(...args);
    await queue.enqueue('t', { payload: 'new' });
    throw new QueueError('outcome-unknown');
  });
  await client.purge('t');
  expect(queue.purge).toHaveBeenCalledTimes(2);
  expect((await client.topic('t')).counts.ready).toBe(1);
  await client.purge('t');
  expect((await client.topic('t')).counts.ready).toBe(0);
});

it('a read ends with its signal, also while it waits for a connection', async () => {
  const proxy = await startProxy((await serverForTest()).url);
  proxy.hold();
  const client = clientFor(proxy.url, { requestTimeoutMs: 600_000 });
  for (const other of times(8, () => client.topic('other'))) other.catch(() => {});
  const stop = new AbortController();
  const reading = client.task('t', 'id', { signal: stop.signal });
  stop.abort(new Error('enough'));
  await expect(reading).rejects.toThrow('enough');
});

it('drained of an HttpQueue keeps its time-out while the server is silent', async () => {
  const proxy = await startProxy((await serverForTest()).url);
  proxy.hold();
  const queue = new HttpQueue(proxy.url);
  onTestFinished(() => queue.close());
  expect(await queue.drained('t', { timeoutMs: 50 })).toBe(false);
});

it('drained takes a time-out beyond the range of a timer', async () => {
  const proxy = await startProxy((await serverForTest()).url);
  proxy.delayMs = 20;
  expect(await clientFor(proxy.url).drained('t', { timeoutMs: '30d' })).toBe(true);
});

it('calls that wait for a connection fail with the calls before them, and not one after the other', async () => {
  const proxy = await startProxy((await serverForTest()).url);
  proxy.hold();
  const client = clientFor(proxy.url, { retryMs: 0, requestTimeoutMs: 200 });
  const outcomes = await Promise.allSettled(times(100, () => client.topics()));
  expect(outcomes).toMatchObject(Array(100).fill({ reason: { name: 'ConnectionError' } }));
  expect(proxy.connections).toBeLessThanOrEqual(8);
});

it('a long poll works with the longest request time-out', async () => {
  const { connect } = await startWorld('over HTTP');
  const client = connect({ requestTimeoutMs: 2 ** 31 - 1, retryMs: 0 });
  const { id } = await client.publisher().publish('t', 1);
  expect(await client.task('t', id, { waitMs: 100 })).toMatchObject({ state: 'ready' });
});
