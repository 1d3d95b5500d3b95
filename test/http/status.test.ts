/** The status page, also under load and failures; and the answers for a full topic. */
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { safeText, size } from '../../src/core/text.ts';
import { type Status, StatusCache, statusText } from '../../src/http/observability/status-page.ts';
import { Budgets, type BudgetUsage } from '../../src/http/overload/budgets.ts';
import { limitsFrom } from '../../src/http/overload/sizing.ts';
import { createStatusServer } from '../../src/http/server.ts';
import { clientFor } from '../client/support/queue.ts';
import { memoryQueue } from '../support/memory-queue.ts';
import { times } from '../support/times.ts';
import {
  eventually,
  expectProblem,
  rawGet,
  sendRaw,
  serverForFile,
  serverForTest,
  tasksPath,
  topicPath,
} from './support/server.ts';

const GIB = 1024 ** 3;
const BUDGETS: BudgetUsage = {
  connections: { now: 12, limit: 1_024 },
  tasks: { now: 3, limit: 100_000 },
  memory: { input: { now: 0, limit: 3 * GIB }, rest: { now: 1_500, limit: GIB } },
  refused: { ...new Budgets(limitsFrom({}), () => 0).usage().refused, tasks: 1_000, 'too-large': 2 },
};

describe('the page', () => {
  it('shows the budgets, and the workers of the busiest topics', async () => {
    const server = await serverForTest({ budgets: { tasks: 100_000, connections: 1_024 }, logLinesDropped: () => 7 });
    await server.enqueue('mail', { payload: 'x'.repeat(880) }, { payload: 1, delayMs: 60_000 }, { payload: 2 });
    await server.enqueue('news', { payload: 1 });
    await server.queue.lease({ topics: ['mail'], worker: 'w1' });
    const abort = new AbortController();
    const waits = [
      server.queue.lease({ topics: ['quiet'], worker: 'w1', waitMs: 60_000, signal: abort.signal }),
      server.queue.lease({ topics: ['qu*'], worker: 'w2', waitMs: 60_000, signal: abort.signal }),
      server.queue.lease({ topics: ['other'], waitMs: 60_000, signal: abort.signal }),
    ];
    await eventually(() => server.queue.status().waiting === 3);
    await server.enqueue('quiet', { payload: 1, delayMs: 60_000 });
    const { text } = await server.get('/status');
    const json = (await server.call('GET', '/status', { headers: { accept: 'application/json' } })).json as Status;
    expect(json).toMatchObject({ budgets: { connections: { limit: 1_024 }, tasks: { now: 1, limit: 100_000 } } });
    expect(text).toMatch(/^connections +\d+ of 1,024$/m);
    const lines = statusText({ ...json, budgets: BUDGETS })
      .split('\n')
      .map((line) => line.trimEnd());
    expect(lines).toContain('connections        12 of 1,024');
    expect(lines).toContain('tasks              3 of 100,000');
    expect(lines).toContain('memory, input      0 B (0) of 3.0 GiB (3,221,225,472)');
    expect(lines).toContain('memory, rest       1.5 KiB (1,500) of 1.0 GiB (1,073,741,824)');
    expect(lines).toContain('requests refused   1,002 (tasks 1,000, too-large 2)');
    expect(lines).toContain('log lines dropped  7');
    for (const word of ['published', 'completed', 'failed', 'expired', 'redelivered', 'refused', 'shards owned']) {
      expect(text).toContain(word);
    }
    expect(json.logLinesDropped).toBe(7);
    expect(json.topics[0]).toEqual({
      topic: 'mail',
      counts: { ready: 1, delayed: 1, leased: 1, dead: 0 },
      paused: false,
      waitingBytes: expect.any(Number),
      subscribers: 1,
      idle: 0,
    });
    expect(json.topics[0]!.waitingBytes).toBeGreaterThan(240);
    expect(json.topics.find(({ topic }) => topic === 'quiet')).toMatchObject({ subscribers: 2, idle: 2 });
    expect(json.topics.find(({ topic }) => topic === 'news')).toMatchObject({ subscribers: 0, idle: 0 });
    abort.abort();
    await Promise.all(waits);
  });
});

describe('a caller of the page', () => {
  const status = { version: '1.0.0' } as Status;

  it('gets the same answer for a second, and a failure only once', async () => {
    let reads = 0;
    const cache = new StatusCache(async () => {
      if (++reads === 1) throw new Error('not now');
      return status;
    });
    await expect(cache.read()).rejects.toThrow('not now');
    for (let index = 0; index < 50; index++) expect(await cache.read()).toBe(status);
    expect(reads).toBe(2);
  });

  it('is one of at most eight', () => {
    const cache = new StatusCache(async () => status);
    const leave = times(8, () => cache.enter());
    expect(() => cache.enter()).toThrow('The server answers at most 8 requests for the status at once');
    leave[0]!();
    leave[0]!();
    cache.enter();
    expect(() => cache.enter()).toThrow('busy');
  });

  it('gets busy after two seconds, or at once as the ninth caller', async () => {
    const queue = await memoryQueue();
    const held = Promise.withResolvers<void>();
    const busiest = vi.spyOn(queue, 'busiest').mockImplementationOnce(() => held.promise.then(() => []));
    const server = createStatusServer(queue, {});
    const url = await server.listen('127.0.0.1', 0);
    onTestFinished(() => server.stop());
    const port = Number(new URL(url).port);
    const at = performance.now();
    const early = await Promise.all(times(8, () => sendRaw(port, rawGet('/status'))));
    await eventually(() => busiest.mock.calls.length === 1);
    await eventually(async () => (await fetch(`${url}/status`)).status === 503);
    expect(performance.now() - at).toBeLessThan(1_900);
    for (const { until } of early)
      expect(await until(/"code":"busy"/)).toMatch(/^HTTP\/1\.1 503 [\s\S]*retry-after: 1/i);
    expect(performance.now() - at).toBeLessThan(5_000);
    held.resolve();
    await eventually(async () => (await fetch(`${url}/status`)).status === 200);
  });

  it('finds only the page at the separate status address', async () => {
    const main = await serverForTest({ statusPage: false });
    const apart = createStatusServer(main.queue, {});
    const url = await apart.listen('127.0.0.1', 0);
    onTestFinished(() => apart.stop());
    expectProblem(await main.get('/status'), 404, 'not-found');
    expect(await (await fetch(`${url}/status`)).text()).toMatch(/^Ebbmark /);
    expect((await fetch(`${url}/v1/topics`)).status).toBe(404);
    expect((await fetch(`${url}/status?x=1`)).status).toBe(400);
  });
});

describe('names', () => {
  it.each([
    ['plain', 'plain'],
    ['a\u202eb', 'a\\u{202e}b'],
    ['a\u001b[2J', 'a\\u{1b}[2J'],
    ['line\nfeed', 'line\\u{a}feed'],
    ['e\u0301', 'e\u0301'],
    ['\u0301e', '\\u{301}e'],
    [`e${'\u0301'.repeat(5)}`, `e${'\u0301'.repeat(3)}\\u{301}\\u{301}`],
    ['a\u3164b\u00adc', 'a\\u{3164}b\\u{ad}c'],
    ['❤\ufe0f😀', '❤\ufe0f😀'],
    ['😀'.repeat(128), '😀'.repeat(128)],
    ['😀'.repeat(129), `${'😀'.repeat(127)}…`],
    ['\u202e'.repeat(200), `${'\\u{202e}'.repeat(15)}…`],
  ])('%j', (name, shown) => {
    expect(safeText(name)).toBe(shown);
    expect(Array.from(safeText(name)).length).toBeLessThanOrEqual(128);
  });

  it.each([
    [0, '0 B'],
    [1_023, '1023 B'],
    [1_024, '1.0 KiB'],
    [1_536 * 1_024, '1.5 MiB'],
    [2 ** 53 - 1, '8.0 PiB'],
  ])('%d bytes are %s', (bytes, shown) => expect(size(bytes)).toBe(shown));
});

describe('a topic that is full', async () => {
  const server = await serverForFile();

  it('answers 429 with Retry-After if it refuses all tasks, and otherwise a result for each', async () => {
    const set = await server.call('PUT', topicPath('full'), { body: { maxWaiting: 2, maxWaitingBytes: 10_000 } });
    expect(set.json.settings).toMatchObject({ maxWaiting: 2, maxWaitingBytes: 10_000 });
    const some = await server.post(tasksPath('full'), { tasks: [{ payload: 1 }, { payload: 2 }, { payload: 3 }] });
    expect(some.status).toBe(201);
    expect(some.json.tasks.map(({ code }: { code?: string }) => code)).toEqual([undefined, undefined, 'topic-full']);
    const none = await server.post(tasksPath('full'), { tasks: [{ payload: 1 }, { payload: 2 }] });
    expectProblem(none, 429, 'topic-full');
    expect(none.headers['retry-after']).toBe('5');
    expect(none.json.errors).toHaveLength(2);
    expect((await server.get('/metrics')).text).toMatch(/^ebbmark_tasks_refused_total 3$/m);
  });

  it.each([
    [{ maxWaiting: 0 }, '/maxWaiting'],
    [{ maxWaitingBytes: '1g' }, '/maxWaitingBytes'],
  ])('is not made by %j', async (body, path) => {
    const answer = await server.call('PUT', topicPath('wrong'), { body });
    expectProblem(answer, 400, 'invalid-input');
    expect(answer.json.errors[0].path).toBe(path);
  });

  it('fails a publisher at once, with one call for its whole batch', async () => {
    await server.queue.configure('busy', { maxWaiting: 1 });
    await server.queue.enqueue('busy', { payload: 0 });
    let calls = 0;
    server.server.app.server.on('request', (request) => {
      if (request.url?.startsWith('/v1/topics/busy/tasks')) calls++;
    });
    const client = clientFor(server.url);
    const publisher = client.publisher();
    const published = await Promise.allSettled(times(50, (index) => publisher.publish('busy', index)));
    for (const one of published) {
      expect(one).toMatchObject({ status: 'rejected', reason: { name: 'QueueError', code: 'topic-full' } });
    }
    // The client sends the first task alone, and the other tasks in one batch.
    expect(calls).toBeLessThanOrEqual(3);
  });
});
