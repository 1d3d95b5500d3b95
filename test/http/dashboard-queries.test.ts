/** The dashboard's queries: top topics, dead letters, workers, history, and the caller's identity. */
import { expect, it } from 'vitest';
import { tasksOf } from '../support/queue.ts';
import { bearer, expectProblem, serverForFile, serverForTest } from './support/server.ts';

const server = await serverForFile();
await server.queue.enqueue('crawl/a', tasksOf(3));
await server.queue.enqueue('crawl/b', tasksOf(5));
await server.queue.enqueue('mail', tasksOf(1));
await server.queue.pause('crawl/a');

const names = async (query: string) =>
  (await server.get(`/v1/admin/topics${query}`)).json.topics.map(({ topic }: { topic: string }) => topic);

it('sorts topics', async () => {
  expect(await names('')).toEqual(['crawl/b', 'crawl/a', 'mail']);
  expect(await names('?sort=bytes&limit=1')).toEqual(['crawl/b']);
  expect(await names('?sort=oldest')).toHaveLength(3);
  expect(await names('?sort=paused')).toEqual(['crawl/a']);
  expect(await names('?sort=dead')).toEqual([]);
  expect(await names('?prefix=crawl/&sort=ready')).toEqual(['crawl/b', 'crawl/a']);
  expectProblem(await server.get('/v1/admin/topics?sort=name'), 400, 'invalid-input');
});

it('sums up prefixes', async () => {
  expect((await server.get('/v1/admin/topics')).json).toMatchObject({
    count: 3,
    prefixes: [{ prefix: 'crawl/', topics: 2, counts: { ready: 8, delayed: 0, leased: 0, dead: 0 } }],
  });
});

it('tells which topics are stuck, and why', async () => {
  await server.lease('mail');
  await server.queue.configure('crawl/b', { blockedUntil: 4e12 });
  // A worker also asks for this topic, so it is not stuck.
  await server.enqueue('turns/a', { payload: 1 }, { payload: 2 });
  await server.lease('turns/*');
  // The server may still cache the ranking of the last test.
  const stuck = async () => (await server.get('/v1/admin/topics?sort=stuck')).json.topics;
  // An operator has paused crawl/a.
  await expect.poll(stuck, { timeout: 10_000 }).toMatchObject([
    {
      topic: 'crawl/b',
      stuckMs: expect.any(Number),
      hasWorkers: false,
      blocker: { code: 'blocked', detail: expect.any(String), until: 4e12 },
    },
  ]);
});

it('shows a key with a prefix nothing of other topics', async () => {
  const closed = await serverForTest({ needsKeys: true });
  await closed.queue.enqueue('mine/a', { payload: 1 });
  await closed.queue.enqueue('other/a', { payload: 1 });
  const { key } = await closed.newKey({ roles: ['observe'], prefixes: ['mine/'] });
  const { json } = await closed.call('GET', '/v1/admin/topics', { headers: bearer(key) });
  expect(json).toMatchObject({ count: 1, topics: [{ topic: 'mine/a' }], prefixes: [{ prefix: 'mine/' }] });
});

it('groups dead letters by reason, and redrives those of one reason', async () => {
  const reasons = ['550 mailbox 7 is full', '550 mailbox 12 is full', 'connect ETIMEDOUT 10.0.0.1:25', undefined];
  for (const topic of ['bounce/a', 'bounce/b']) {
    await server.queue.enqueue(topic, tasksOf(reasons.length));
    const leased = await server.queue.lease({ topics: [topic], max: 4 });
    await server.queue.settle({
      nack: leased.map(({ leaseId }, index) => ({
        leaseId,
        dead: true,
        ...(reasons[index] !== undefined && { reason: reasons[index] }),
      })),
    });
  }
  const { json } = await server.get('/v1/admin/dead-letters?prefix=bounce/');
  expect(json).toMatchObject({
    dead: 8,
    read: 8,
    groups: [
      { reason: '550 mailbox … is full', count: 4, topicCount: 2, topics: [{ count: 2 }, { count: 2 }] },
      { reason: 'connect ETIMEDOUT …', count: 2 },
      { count: 2 },
    ],
  });
  const [{ reason }] = json.groups;
  const redrive = (topic: string, body: object) =>
    server.post(`/v1/admin/topics/${encodeURIComponent(topic)}/redrive`, body);
  expect((await redrive('bounce/*', { reason })).json).toEqual({ redriven: 4, refused: [] });
  expect((await redrive('bounce/a', { reason })).json).toEqual({ redriven: 0, refused: [] });
  expect((await redrive('bounce/*', { limit: 3 })).json).toEqual({ redriven: 3, refused: [] });
  expectProblem(await redrive('bounce/*', { ids: ['a'] }), 400, 'invalid-input');
});

it('lists workers, and the tasks that they have had for the longest time', async () => {
  await server.queue.enqueue('work', [{ payload: 1 }, { payload: 2, messageId: 'second' }, { payload: 3 }]);
  await server.queue.lease({ topics: ['work'], worker: 'slow', max: 2 });
  await server.queue.lease({ topics: ['work'], worker: 'fast' });
  const stop = new AbortController();
  const waiting = server.queue.lease({ topics: ['none'], worker: 'idle', waitMs: 30_000, signal: stop.signal });
  const { workers, leases } = (await server.get('/v1/admin/workers')).json;
  expect(workers).toEqual(
    expect.arrayContaining([
      { name: 'slow', leases: 2, topics: 1, waiting: 0, completed: 0, failed: 0, recentTopics: ['work'] },
      { name: 'fast', leases: 1, topics: 1, waiting: 0, completed: 0, failed: 0, recentTopics: ['work'] },
      { name: 'idle', leases: 0, topics: 0, waiting: 1, completed: 0, failed: 0, recentTopics: ['none'] },
    ]),
  );
  expect(leases).toContainEqual(expect.objectContaining({ topic: 'work', messageId: 'second', worker: 'slow' }));
  stop.abort();
  await waiting;
});

it('lists the servers', async () => {
  const { servers } = (await server.get('/v1/admin/servers')).json;
  expect(servers).toMatchObject([{ address: null, shards: [0], status: { shards: { owned: 1, total: 1 } } }]);
});

it('has a history of each span, with one value for each step', async () => {
  for (const span of ['5m', '1h', '1d', '7d']) {
    const { json } = await server.get(`/v1/admin/topics/*/history?span=${span}`);
    expect(json.at.length).toBeGreaterThan(0);
    for (const series of [json.enqueued, json.ready, json.runMs.p99]) expect(series).toHaveLength(json.at.length);
  }
});

it('tells callers what they may do', async () => {
  expect((await server.get('/v1/me')).json).toEqual({
    requiresKeys: false,
    name: null,
    roles: ['produce', 'consume', 'observe', 'admin'],
    prefixes: null,
    expiresAt: null,
  });
});
