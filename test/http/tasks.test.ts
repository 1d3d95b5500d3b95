import { describe, expect, it } from 'vitest';
import { allPages } from '../support/pages.ts';
import { tasksOf } from '../support/queue.ts';
import { expectProblem, serverForFile, tasksPath } from './support/server.ts';

const server = await serverForFile();

const taskPath = (topic: string, id: string) => `${tasksPath(topic)}/${encodeURIComponent(id)}`;

describe('POST /v1/topics/{topic}/tasks', () => {
  const enqueueOnce = (topic: string, key: string, ...tasks: readonly object[]) =>
    server.post(tasksPath(topic), { tasks }, { 'idempotency-key': key });

  it('answers 201 with an id per task, in order', async () => {
    const answer = await server.post(tasksPath('e1'), { tasks: [{ payload: 1 }, { payload: null }, { payload: 'x' }] });
    expect(answer.status).toBe(201);
    expect(answer.json.tasks).toHaveLength(3);
    expect(new Set(answer.json.tasks.map((task: { id: string }) => task.id)).size).toBe(3);
    for (const task of answer.json.tasks) expect(task).toEqual({ id: expect.any(String), deduplicated: false });
  });

  const PAYLOADS: readonly unknown[] = [
    null,
    false,
    0,
    -1.5e300,
    '',
    'é 😀 \u0000 \u2028 " \\',
    [],
    {},
    [[[1]], { a: { b: [null] } }],
    { constructor: 1, toString: 2, hasOwnProperty: 3 },
    '\ud800',
  ];
  it.each(PAYLOADS.map((payload) => ({ payload })))('gives back the payload $payload', async ({ payload }) => {
    const [id] = await server.enqueue('e2', { payload });
    expect((await server.get(taskPath('e2', id!))).json.payload).toStrictEqual(payload);
    const [task] = await server.lease('e2');
    expect(task.payload).toStrictEqual(payload);
    await server.settle({ ack: [{ leaseId: task.leaseId }] });
  });

  it('takes bytes as payloadBase64, and gives them back so', async () => {
    const payloadBase64 = Buffer.from([0, 255, 1, 254, 0xc3]).toString('base64');
    const [id] = await server.enqueue('e3', { payloadBase64 }, { payload: 'text' });
    const info = (await server.get(taskPath('e3', id!))).json;
    expect(info.payloadBase64).toBe(payloadBase64);
    expect(info).not.toHaveProperty('payload');
    const [bytes, text] = await server.lease('e3', { max: 2 });
    expect(bytes.payloadBase64).toBe(payloadBase64);
    expect(bytes).not.toHaveProperty('payload');
    expect(text.payload).toBe('text');
    expect(text).not.toHaveProperty('payloadBase64');
  });

  it('keeps every field of a task', async () => {
    const metadata = { traceparent: '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01', 'line\nbreak': 'ü' };
    const [id] = await server.enqueue('e4', {
      payload: 1,
      priority: 9,
      messageId: 'm ü/?',
      ttlMs: 60_000,
      metadata,
      maxAttempts: 2,
    });
    const task = (await server.get(taskPath('e4', id!))).json;
    expect(task).toMatchObject({
      topic: 'e4',
      id,
      state: 'ready',
      messageId: 'm ü/?',
      priority: 9,
      metadata,
      maxAttempts: 2,
      attempt: 0,
    });
    expect(task.expiresAt - task.enqueuedAt).toBe(60_000);
  });

  it('makes a retry safe by an Idempotency-Key', async () => {
    const body = { tasks: [{ payload: 1 }, { payload: 2 }] };
    const first = await server.post(tasksPath('e6'), body, { 'idempotency-key': 'call-1' });
    const second = await server.post(tasksPath('e6'), body, { 'idempotency-key': 'call-1' });
    const other = await server.post(tasksPath('e6'), body, { 'idempotency-key': 'call-2' });
    const ids = (answer: typeof first) => answer.json.tasks.map((task: { id: string }) => task.id);
    expect(ids(second)).toEqual(ids(first));
    expect(second.json.tasks.every((task: { deduplicated: boolean }) => task.deduplicated)).toBe(true);
    expect(new Set([...ids(first), ...ids(other)]).size).toBe(4);
  });

  it('refuses a reused Idempotency-Key also if the first task of its call is not stored', async () => {
    const send = (payload: string) => enqueueOnce('e11b', 'call-1', { payload: 0, priority: 99 }, { payload });
    expect((await send('two')).json.tasks).toMatchObject([{ id: null }, { deduplicated: false }]);
    expectProblem(await send('other'), 422, 'idempotency-key-reused');
  });

  it('refuses an Idempotency-Key that comes with other payloads, and enqueues nothing', async () => {
    const send = (...payloads: readonly unknown[]) =>
      enqueueOnce('e11', 'call-1', ...payloads.map((payload) => ({ payload })));
    expect((await send({ a: 1, b: [-0] }, 'two')).status).toBe(201);
    expect((await send({ b: [-0], a: 1 }, 'two')).status).toBe(201);
    for (const payloads of [
      ['other', 'two'],
      [{ a: 1, b: [0] }, 'other'],
      [null, 'two', 'three'],
    ]) {
      const refused = await send(...payloads);
      expectProblem(refused, 422, 'idempotency-key-reused');
      expect(refused.json.detail).toMatch(/"call-1" belongs to an earlier call .*; for example: make a new UUID/);
    }
    expect((await server.queue.topic('e11')).counts.ready).toBe(2);
    const sendBytes = (text: string) => enqueueOnce('e11', 'call-2', { payloadBase64: btoa(text) });
    expect((await sendBytes('a')).status).toBe(201);
    expect((await sendBytes('a')).status).toBe(201);
    expectProblem(await sendBytes('b'), 422, 'idempotency-key-reused');
    expectProblem(await enqueueOnce('e11', 'call-2', { payload: 'a' }), 422, 'idempotency-key-reused');
  });

  it('refuses one of two concurrent calls with one Idempotency-Key and different payloads', async () => {
    const send = (payload: string) => enqueueOnce('e12', 'k', { payload });
    const answers = await Promise.all([send('a'), send('b')]);
    expect(answers.map(({ status }) => status).sort()).toEqual([201, 422]);
  });

  it.each([
    ['e13a', 'release', {}],
    ['e13b', 'nack', { timedOut: true }],
  ])(
    'accepts the repetition of a call after a worker has replaced the payload (%s, %s)',
    async (topic, kind, fields) => {
      const send = () => enqueueOnce(topic, 'k', { payload: 'a' });
      await send();
      const [task] = await server.queue.lease({ topics: [topic] });
      await server.queue.settle({ [kind]: [{ leaseId: task!.leaseId, payload: 'b', ...fields }] });
      expect((await send()).json.tasks).toMatchObject([{ deduplicated: true }]);
    },
  );

  it('refuses one task and takes the others', async () => {
    const answer = await server.post(tasksPath('e7'), {
      tasks: [{ payload: 'x'.repeat(1_100_000) }, { payload: 'small' }, { payload: 1, priority: 10 }],
    });
    expect(answer.status).toBe(201);
    expect(answer.json.tasks).toEqual([
      { id: null, deduplicated: false, code: 'payload-too-large', detail: expect.any(String) },
      { id: expect.any(String), deduplicated: false },
      { id: null, deduplicated: false, code: 'invalid-input', detail: expect.stringContaining('10') },
    ]);
  });

  it('refuses a call whose every task is refused, and names each', async () => {
    const invalid = await server.post(tasksPath('e10'), {
      tasks: [{ payload: 'x'.repeat(1_100_000) }, { payload: 1, priority: 10 }],
    });
    expectProblem(invalid, 400, 'invalid-input');
    expect(invalid.json.detail).toMatch(/^All 2 tasks were refused; first reason: /);
    expect(invalid.json.errors).toEqual([
      { path: '/tasks/0', code: 'payload-too-large', message: expect.any(String) },
      { path: '/tasks/1', code: 'invalid-input', message: expect.stringContaining('10') },
    ]);
    const large = { tasks: tasksOf(6, { payload: 'x'.repeat(1_100_000) }) };
    const tooLarge = await server.post(tasksPath('e10'), large);
    expectProblem(tooLarge, 413, 'payload-too-large');
    expect(tooLarge.json.errors).toHaveLength(6);
    expectProblem(await server.get('/v1/topics/e10'), 404, 'topic-not-found');
  });

  it('takes a thousand at once', async () => {
    const ids = await server.enqueue('e9', ...tasksOf(1000));
    expect(new Set(ids).size).toBe(1000);
    expect((await server.get('/v1/topics/e9')).json.counts.ready).toBe(1000);
  });
});

describe('GET /v1/topics/{topic}/tasks/{id}', () => {
  it.each(['nothing', '01ARZ3NDEKTSV4RRFFQ69G5FAV.5.0', '01ARZ3NDEKTSV4RRFFQ69G5FAV~YQ', '%00', 'a%2Fb', '..%2F..'])(
    'answers 404 for %s',
    async (id) => expectProblem(await server.get(`${tasksPath('g4')}/${id}`), 404, 'task-not-found'),
  );
});

describe('GET /v1/topics/{topic}/tasks', () => {
  it('lists the newest first, page by page', async () => {
    const ids = await server.enqueue('l3', ...tasksOf(990));
    const pages = await allPages(
      async (from) => (await server.get(`${tasksPath('l3')}?order=newest&limit=350&${new URLSearchParams(from)}`)).json,
    );
    const seen = pages.flatMap(({ tasks }) => tasks.map((task: { id: string }) => task.id));
    expect(seen).toEqual(ids.reverse());
  });

  it('finds a text, and shows the beginning of payloads', async () => {
    await server.enqueue(
      'l4',
      { payload: { to: 'Ännchen@example.org', text: 'x'.repeat(1_000) } },
      { payload: 1, messageId: 'ännchen-2' },
      { payload: 2, metadata: { by: 'somebody' } },
    );
    const found = async (query: string) =>
      (await server.get(`${tasksPath('l4')}?preview=true&${query}`)).json.tasks.map(
        ({ payload }: { payload: string }) => payload,
      );
    const [long, short] = await found(`contains=${encodeURIComponent('ÄNNCHEN')}`);
    expect(long).toMatch(/^\{"to":"Ännchen@example.org","text":"x+$/);
    expect(long).toHaveLength(200);
    expect(short).toBe('1');
    expect(await found('contains=SOMEbody')).toEqual(['2']);
    expect(await found('contains=nothing')).toEqual([]);
  });

  it('finds the task of a message id', async () => {
    const [id] = await server.enqueue('l2', { payload: 1, messageId: 'https://example.org/?a=1&b=ü' });
    const found = await server.get(
      `${tasksPath('l2')}?messageId=${encodeURIComponent('https://example.org/?a=1&b=ü')}`,
    );
    expect(found.json.tasks).toMatchObject([{ id }]);
    expect((await server.get(`${tasksPath('l2')}?messageId=other`)).json).toEqual({ tasks: [] });
    expectProblem(await server.get(`${tasksPath('l2')}?messageId=a&state=done`), 400, 'invalid-input');
  });
});

it('cancels many tasks by their ids, and lists the refused ids', async () => {
  const [first, second] = await server.enqueue('c0', { payload: 1 }, { payload: 2 }, { payload: 3 });
  const { json } = await server.post('/v1/admin/topics/c0/cancel?reason=old', { ids: [first, 'x', second, first] });
  expect(json).toMatchObject({
    cancelled: 2,
    refused: [
      { id: 'x', code: 'task-not-found' },
      { id: first, code: 'task-settled' },
    ],
  });
  expect((await server.get(taskPath('c0', second!))).json).toMatchObject({ state: 'cancelled', reason: 'old' });
  expect(await server.lease('c0', { max: 3 })).toMatchObject([{ payload: 3 }]);
});

describe('DELETE and PATCH /v1/topics/{topic}/tasks/{id}', () => {
  it('cancels a task that waits, once', async () => {
    const [id] = await server.enqueue('c1', { payload: 1 });
    const cancelled = await server.call('DELETE', `${taskPath('c1', id!)}?reason=not+wanted`);
    expect(cancelled.json).toMatchObject({ id, state: 'cancelled', reason: 'not wanted' });
    expect(await server.lease('c1')).toEqual([]);
    expectProblem(await server.call('DELETE', taskPath('c1', id!)), 409, 'task-settled');
    expectProblem(await server.call('DELETE', taskPath('c1', 'nothing')), 404, 'task-not-found');
  });

  it('refuses an empty change, and delayMs together with runAt', async () => {
    const [id] = await server.enqueue('c4', { payload: 1 });
    expectProblem(await server.call('PATCH', taskPath('c4', id!), { body: {} }), 400, 'invalid-input');
    const both = await server.call('PATCH', taskPath('c4', id!), { body: { delayMs: 1, runAt: 1 } });
    expectProblem(both, 400, 'invalid-input');
  });
});
