/** API keys over HTTP: their creation and revocation, their rates, and their prefixes. */
import { describe, expect, it } from 'vitest';
import type { LeasedTask } from '../../src/api/queue.ts';
import { RateLimits } from '../../src/http/overload/rate-limits.ts';
import { type Answer, bearer, eventually, expectProblem, serverForFile, tasksPath } from './support/server.ts';

const server = await serverForFile({ needsKeys: true });
const admin = (await server.newKey()).key;

const send = (method: string, path: string, key: string, body?: object): Promise<Answer> =>
  server.call(method, path, { body, headers: bearer(key) });

describe('/v1/admin/keys', () => {
  it('creates a key, shows its secret once, lists it, and revokes it', async () => {
    const input = { name: 'mailer', roles: ['produce'], prefixes: ['mail/'], rate: { perSecond: 5 }, ttlMs: 60_000 };
    const made = await send('POST', '/v1/admin/keys', admin, input);
    expect(made).toMatchObject({ status: 201, headers: { 'cache-control': 'no-store' } });
    const { key, ...rest } = made.json;
    expect(rest).toMatchObject({ name: 'mailer', rate: { perSecond: 5, burst: 5 }, revokedAt: null });
    expect((await send('POST', tasksPath('mail/a'), key, { tasks: [{ payload: 1 }] })).status).toBe(201);

    const listed = await send('GET', '/v1/admin/keys?limit=1000', admin);
    expect(listed.json.keys).toContainEqual(rest);
    expect(listed.text).not.toMatch(/hash|seal|_[0-9a-f]{72}/);

    const revoked = await send('DELETE', `/v1/admin/keys/${rest.id}`, admin);
    expect(revoked).toMatchObject({ status: 200, json: { ...rest, revokedAt: expect.any(Number) } });
    expectProblem(await send('GET', '/v1/topics', key), 401, 'unauthenticated');
    expect((await send('DELETE', `/v1/admin/keys/${rest.id}`, admin)).json).toEqual(revoked.json);
    expectProblem(await send('DELETE', '/v1/admin/keys/nobody', admin), 404, 'key-not-found');
  });

  it.each([
    [{ roles: ['produce'] }],
    [{ name: 'x', roles: ['root'] }],
    [{ name: 'x', roles: [] }],
    [{ name: 'x', roles: ['produce'], prefixes: ['a*'] }],
    [{ name: 'x\n', roles: ['produce'] }],
    [{ name: 'x', roles: ['produce'], expires: 1 }],
  ])('refuses %j', async (input) => {
    expect((await send('POST', '/v1/admin/keys', admin, input)).status).toBe(400);
  });
});

describe('the rate of a key', () => {
  it('is a bucket of `burst`, refilled evenly', () => {
    const limits = new RateLimits();
    const key = { id: 'a', rate: { perSecond: 10, burst: 3 } };
    expect([0, 0, 0, 0].map((at) => limits.take(key, at))).toEqual([0, 0, 0, 100]);
    expect(limits.take(key, 60)).toBeCloseTo(40);
    expect([100, 100].map((at) => limits.take(key, at))).toEqual([0, 100]);
    expect([5_000, 5_000, 5_000, 5_000].map((at) => limits.take(key, at))).toEqual([0, 0, 0, 100]);
    expect(limits.take({ id: 'b', rate: { perSecond: 1, burst: 1 } }, 5_000)).toBe(0);
    expect(limits.take({ id: 'c', rate: null }, 5_000)).toBe(0);
  });

  it('admits exactly the allowed number, for any rate', () => {
    for (const perSecond of [1, 3, 7, 1_000, 999_983]) {
      const limits = new RateLimits();
      const key = { id: 'a', rate: { perSecond, burst: 5 } };
      let taken = 0;
      // The key gets its rate for one second, plus the initial burst.
      for (let index = 0; index <= 5 * perSecond && index < 100_000; index++) {
        const at = 1e9 + (index * 1000) / perSecond / 5;
        if (limits.take(key, at) === 0) taken++;
      }
      const steps = Math.min(5 * perSecond, 99_999);
      expect(taken).toBe(5 + Math.floor(steps / 5));
    }
  });

  it('answers 429 with Retry-After when exceeded, for this key only', async () => {
    const { key } = await server.newKey({ rate: { perSecond: 1, burst: 2 } });
    const answers = [1, 2, 3].map(() => send('GET', '/v1/topics', key));
    const [first, second, third] = [await answers[0]!, await answers[1]!, await answers[2]!];
    expect([first.status, second.status, third.status].sort()).toEqual([200, 200, 429]);
    const over = [first, second, third].find(({ status }) => status === 429)!;
    expectProblem(over, 429, 'rate-limited');
    expect(over.headers['retry-after']).toBe('1');
    expect(over.json.detail).toContain('1 request a second');
    expect((await send('GET', '/v1/topics', admin)).status).toBe(200);
    // Routes that need no key do not count.
    expect((await send('GET', '/healthz', key)).status).toBe(200);
  });

  it.each([
    ['settle', (leaseId: string) => ({ extend: [{ leaseId, leaseMs: 30_000 }] })],
    ['watch', (leaseId: string) => ({ leaseIds: [leaseId], waitMs: 0 })],
  ])('refuses no %s call, which would cost a worker its leases', async (call, bodyOf) => {
    const { key } = await server.newKey({ rate: { perSecond: 1, burst: 1 } });
    await server.queue.enqueue(call, [{ payload: 1 }]);
    const [{ leaseId }] = (await send('POST', '/v1/leases', key, { topics: [call] })).json.tasks;
    await eventually(async () => (await send('GET', '/v1/topics', key)).status === 429);
    for (let count = 0; count < 20; count++) {
      const { status, json } = await send('POST', `/v1/leases/${call}`, key, bodyOf(leaseId));
      expect({ status, json }).toMatchObject({
        status: 200,
        json: call === 'settle' ? { extend: [{ ok: true }] } : { ended: [] },
      });
    }
  });

  it('counts the settlements of a key that may not consume', async () => {
    const { key } = await server.newKey({ roles: ['produce'], rate: { perSecond: 1, burst: 1 } });
    const settle = async () => (await send('POST', '/v1/leases/settle', key, {})).status;
    expect(await settle()).toBe(403);
    await eventually(async () => (await settle()) === 429);
  });
});

describe('a key that is revoked while its call waits', () => {
  it('gets no task: the server releases it', async () => {
    const { id, key } = await server.newKey({ roles: ['consume'], prefixes: ['wait/'] });
    const polling = send('POST', '/v1/leases', key, { waitMs: 60_000 });
    await eventually(() => server.queue.status().waiting === 1);
    await server.queue.keys.revokeKey(id);
    await server.queue.enqueue('wait/a', { payload: 1 });
    expectProblem(await polling, 401, 'unauthenticated');
    const tasks = await server.queue.lease({ topics: ['wait/a'], waitMs: 10_000 });
    expect(tasks).toMatchObject([{ topic: 'wait/a', attempt: 1 }]);
  });

  it('is told so, even if no task arrives', async () => {
    const { id, key } = await server.newKey({ roles: ['consume'], prefixes: ['empty/'] });
    const polling = send('POST', '/v1/leases', key, { waitMs: 60_000 });
    await eventually(() => server.queue.status().waiting === 1);
    await server.queue.keys.revokeKey(id);
    expectProblem(await polling, 401, 'unauthenticated');
  });

  it('does not get the result', async () => {
    const { id, key } = await server.newKey({ roles: ['produce'] });
    const { id: task } = await server.queue.enqueue('result/a', { payload: 'secret' });
    const waiting = send('GET', `${tasksPath('result/a')}/${task}?waitMs=1100`, key);
    await send('GET', '/healthz', admin);
    await server.queue.keys.revokeKey(id);
    const answer = await waiting;
    expectProblem(answer, 401, 'unauthenticated');
    expect(answer.text).not.toContain('secret');
  });

  it('does not get a result that arrives right after the revocation', async () => {
    const { id, key } = await server.newKey({ roles: ['produce'] });
    const { id: task } = await server.queue.enqueue('result/b', { payload: 1 });
    const [{ leaseId }] = (await server.queue.lease({ topics: ['result/b'] })) as [LeasedTask];
    const waiting = send('GET', `${tasksPath('result/b')}/${task}?waitMs=60000`, key);
    await eventually(() =>
      server.server.budgets.accounts.list().some((one) => one.key?.id === id && one.holds('tasks') > 0),
    );
    await server.queue.keys.revokeKey(id);
    await server.queue.settle({ ack: [{ leaseId, result: 'secret' }] });
    expectProblem(await waiting, 401, 'unauthenticated');
  });
});

describe('a key for some topics', () => {
  it('leases only from its own topics, whatever it asks for', async () => {
    const { key } = await server.newKey({ prefixes: ['l/a/', 'l/b/'] });
    for (const topic of ['l/a/', 'l/a/b', 'l/ab', 'l/b', 'l/b/1', 'l/c'])
      await server.queue.enqueue(topic, { payload: topic });
    const ask = async (topics?: readonly string[]) => {
      const { json } = await send('POST', '/v1/leases', key, { max: 100, ...(topics && { topics }) });
      const names: string[] = json.tasks.map(({ topic }: { topic: string }) => topic);
      const release = json.tasks.map(({ leaseId }: { leaseId: string }) => ({ leaseId }));
      await send('POST', '/v1/leases/settle', key, { release });
      return names.sort();
    };
    expect(await ask()).toEqual(['l/a/', 'l/a/b', 'l/b/1']);
    expect(await ask(['*'])).toEqual(['l/a/', 'l/a/b', 'l/b/1']);
    expect(await ask(['l/*', 'l/c'])).toEqual(['l/a/', 'l/a/b', 'l/b/1']);
    expect(await ask(['l/b*'])).toEqual(['l/b/1']);
    expect(await ask(['l/a/b', 'l/c', 'l/b'])).toEqual(['l/a/b']);
  });

  it('is refused at once if a lease call names none of its topics', async () => {
    const { key } = await server.newKey({ prefixes: ['l/a/', 'l/b/'] });
    const answer = await send('POST', '/v1/leases', key, { topics: ['l/c', 'm*'], waitMs: 60_000 });
    expectProblem(answer, 403, 'forbidden');
    expect(answer.json.detail).toMatch(/begin with "l\/a\/" or "l\/b\/", and none of \["l\/c","m\*"\] does/);
  });

  it('is woken only by its own topics', async () => {
    const { key } = await server.newKey({ prefixes: ['w/'] });
    const polling = send('POST', '/v1/leases', key, { waitMs: 60_000 });
    await eventually(() => server.queue.status().waiting === 1);
    await server.queue.enqueue('x/1', { payload: 1 });
    await server.queue.enqueue('w/1', { payload: 2 });
    expect((await polling).json.tasks).toMatchObject([{ topic: 'w/1' }]);
  });

  it('cannot settle, extend or save the leases of other tenants', async () => {
    const { key } = await server.newKey({ prefixes: ['mine/'] });
    await server.queue.enqueue('theirs', [{ payload: 1 }, { payload: 2 }]);
    const [one, two] = await server.queue.lease({ topics: ['theirs'], max: 2 });
    const leaseId = one!.leaseId;
    const answer = await send('POST', '/v1/leases/settle', key, {
      ack: [{ leaseId }, { leaseId: 'nonsense' }, { leaseId: two!.leaseId }],
      nack: [{ leaseId, dead: true }],
      extend: [{ leaseId, leaseMs: 1_000 }],
      progress: [{ leaseId, position: 1 }],
      release: [{ leaseId }],
    });
    const refused = (token: string) => ({
      leaseId: token,
      ok: false,
      code: 'lease-invalid',
      detail: expect.any(String),
    });
    expect(answer.json).toEqual({
      ack: [refused(leaseId), refused('nonsense'), refused(two!.leaseId)],
      nack: [refused(leaseId)],
      extend: [refused(leaseId)],
      progress: [refused(leaseId)],
      release: [refused(leaseId)],
    });
    const settled = await server.queue.settle({ ack: [{ leaseId }, { leaseId: two!.leaseId }] });
    expect(settled.ack.map(({ ok }) => ok)).toEqual([true, true]);
  });

  it('cannot reach a delayed task of others by its id, in whichever topic it looks', async () => {
    const { key } = await server.newKey({ prefixes: ['mine/'] });
    const { id } = await server.queue.enqueue('theirs', { payload: 'secret', delayMs: 60_000 });
    for (const topic of ['theirs', 'mine/a']) {
      const answer = await send('GET', `${tasksPath(topic)}/${id}`, key);
      expectProblem(answer, 404, 'task-not-found');
      expect(answer.text).not.toContain('secret');
    }
    expectProblem(await send('DELETE', `${tasksPath('mine/a')}/${id}`, key), 404, 'task-not-found');
  });

  it('pages through its topics, whose cursors name no others', async () => {
    const { key } = await server.newKey({ prefixes: ['p/b/', 'p/d/'] });
    for (const topic of ['p/a', 'p/b/1', 'p/b/2', 'p/c', 'p/d/1', 'p/e'])
      await server.queue.enqueue(topic, { payload: 1 });
    const pages: object[] = [];
    for (let after = ''; pages.length < 10;) {
      const { json } = await send('GET', `/v1/topics?limit=1&after=${encodeURIComponent(after)}`, key);
      pages.push({ topics: json.topics.map(({ topic }: { topic: string }) => topic), after: json.after });
      if (json.after === undefined) break;
      after = json.after;
    }
    expect(pages).toEqual([
      { topics: ['p/b/1'], after: 'p/b/1' },
      { topics: ['p/b/2'], after: 'p/b/2' },
      { topics: ['p/d/1'], after: undefined },
    ]);
  });

  it('cannot use schedule names outside its prefixes, or see foreign schedules inside them', async () => {
    const { key } = await server.newKey({ prefixes: ['s/'] });
    const schedule = { topic: 's/1', pattern: '0 0 1 1 *', payload: 1 };
    await server.queue.setSchedule('s/foreign', { ...schedule, topic: 'theirs' });
    const put = (name: string) => send('PUT', `/v1/schedules/${encodeURIComponent(name)}`, key, schedule);
    expectProblem(await put('taken-or-not'), 403, 'forbidden');
    expectProblem(await put('s/foreign'), 403, 'forbidden');
    expect((await put('s/mine')).status).toBe(200);
    expect((await send('GET', '/v1/schedules', key)).json.schedules).toMatchObject([{ name: 's/mine' }]);
    expectProblem(await send('GET', '/v1/schedules/s%2Fforeign', key), 404, 'schedule-not-found');
    expectProblem(await send('DELETE', '/v1/schedules/s%2Fforeign', key), 404, 'schedule-not-found');
    expect(await server.queue.schedule('s/foreign')).toMatchObject({ topic: 'theirs' });
  });
});
