/** Calls over HTTP that a server forwards to a peer. */
import { expect, test } from 'vitest';
import { afterWaiting } from '../../src/cluster/peer-methods.ts';
import { PEER_KEY_HEADER, PEER_PATH } from '../../src/core/wire.ts';
import { tasksPath } from '../http/support/server.ts';
import { tasksOf } from '../support/queue.ts';
import { SOON, startServers } from './support/servers.ts';

test('a long poll asks no peer that reports no task, also in its first attempt', async () => {
  const { servers, tenant, topicAt } = await startServers(2);
  const [entry, peer] = [servers[0]!, servers[1]!];
  const [call, topic] = [await tenant('t/'), await topicAt(entry, 't/')];
  const lease = async (waitMs: number) => {
    await entry.queue.enqueue(topic, { payload: 1 });
    return call(entry, 'POST', '/v1/leases', { max: 10, waitMs });
  };
  for (let round = 0; round < 5; round++) expect(await lease(20_000)).toMatchObject({ json: { tasks: [{ topic }] } });
  expect(entry.peerCalls('lease')).toBe(1);
  await peer.queue.enqueue(await topicAt(peer, 't/'), { payload: 2 });
  expect(await lease(0)).toMatchObject({ json: { tasks: { length: 2 } } });
});

test('the long poll of one server at another is not listed as a worker', async () => {
  const { servers } = await startServers(2);
  const { queue } = servers[0]!;
  const leased = queue.lease({ worker: 'w', waitMs: 20_000 });
  await expect.poll(() => queue.status().waiting, SOON).toBe(1);
  expect((await queue.workers()).workers).toMatchObject([{ name: 'w', waiting: 1 }]);
  await queue.enqueue('a', { payload: 1 });
  await leased;
});

test('one key cannot hold all connections to a peer (Q10)', async () => {
  const { entry, owner, tenant, topicAt, holdMessageIds } = await startServers(2);
  const [evil, good] = [await tenant('evil/'), await tenant('good/')];
  const [slow, topic] = [await topicAt(owner, 'evil/'), await topicAt(owner, 'good/')];
  holdMessageIds(slow);
  const CALLS = 260;
  for (let index = 0; index < CALLS; index++)
    evil(entry, 'POST', tasksPath(slow), { tasks: [{ payload: 1, messageId: `${index}` }] }).catch(() => {});
  await expect.poll(() => entry.budgets.usage().tasks.now, SOON).toBe(CALLS);
  const answer = await good(entry, 'POST', tasksPath(topic), { tasks: [{ payload: 1 }] });
  expect(answer.status).toBe(201);
  // The call did not wait until a call of the other key had timed out.
  expect(entry.peerCalls('enqueue')).toBe(1);
});

test("one key cannot hold an owner's memory by calling it through several servers (Q10)", async () => {
  const { servers, tenant, topicAt, holdMessageIds } = await startServers(3, { budgets: { memoryBytes: 400_000 } });
  const [owner, ...entries] = [servers[0]!, servers[1]!, servers[2]!];
  const [evil, good] = [await tenant('evil/'), await tenant('good/')];
  const [slow, topic] = [await topicAt(owner, 'evil/'), await topicAt(owner, 'good/')];
  const held = holdMessageIds(slow);
  const payload = 'x'.repeat(20_000);
  let refused = 0;
  for (let index = 0; index < 14; index++) {
    const tasks = [{ payload, messageId: `${index}` }];
    evil(entries[index % 2]!, 'POST', tasksPath(slow), { tasks }).then(
      () => refused++,
      () => {},
    );
    await expect.poll(() => held.reads + refused, SOON).toBe(index + 1);
  }
  const { now, limit } = owner.budgets.usage().memory.input;
  expect(await good(entries[0]!, 'POST', tasksPath(topic), { tasks: [{ payload }] })).toMatchObject({ status: 201 });
  expect(now).toBeLessThanOrEqual(limit / 2);
});

test('a peer pauses a key whose forwarded calls stall it, and serves other keys meanwhile (Q10)', async () => {
  const { entry, owner, tenant, topicAt } = await startServers(2);
  const [evil, good] = [await tenant('evil/'), await tenant('good/')];
  const [large, topic] = [await topicAt(owner, 'evil/'), await topicAt(owner, 'good/')];
  await owner.queue.enqueue(large, tasksOf(3, { payload: 'x'.repeat(1_000_000) }));
  // Only the owner sees two tenants, so only the owner can pause a key.
  const enqueue = () => good(owner, 'POST', tasksPath(topic), { tasks: [{ payload: 1 }] });
  const list = () => enqueue().then(() => evil(entry, 'GET', tasksPath(large)));
  await expect.poll(list, SOON).toMatchObject({ status: 503, json: { code: 'busy' } });
  expect(owner.budgets.usage().refused['key-time']).toBe(1);
  expect(await enqueue()).toMatchObject({ status: 201 });
});

test("a caller without the peers' secret cannot charge a call to a key", async () => {
  const { servers } = await startServers(1);
  const { queue, budgets, url } = servers[0]!;
  const { id } = await queue.keys.createKey({ name: 'victim', roles: ['produce'] });
  const headers = { authorization: 'Bearer guess', [PEER_KEY_HEADER]: id };
  expect((await fetch(`${url}${PEER_PATH}/enqueue`, { method: 'POST', headers })).status).toBe(401);
  expect(budgets.accounts.list()).toEqual([]);
});

test('a schedule for a new topic may use the priorities of its prefix', async () => {
  const { queue } = (await startServers(1)).servers[0]!;
  await queue.configure('t/*', { bands: [1, 101] });
  const schedule = { topic: 't/new', pattern: '@daily', payload: 1, priority: 500 };
  expect(await queue.setSchedule('s', schedule)).toMatchObject({ priority: 500 });
});

test('a purge that arrives after its retry has succeeded deletes no later task (Q1)', async () => {
  const { entry, owner, topicAt } = await startServers(2);
  const topic = await topicAt(owner, 't/');
  await owner.queue.enqueue(topic, { payload: 'before' });
  const held = entry.transport.holdNext('purge');
  await entry.queue.purge(topic);
  await owner.queue.enqueue(topic, { payload: 'after' });
  await (await held)();
  expect(await entry.queue.lease({ topics: [topic], max: 10 })).toMatchObject([{ payload: 'after' }]);
});

test('a write without an answer has an unknown outcome, also if its retry is refused', async () => {
  const { entry, owner, topicAt } = await startServers(2);
  const topic = await topicAt(owner, 't/');
  void entry.transport.holdNext('enqueue').then(() => entry.queue.stop());
  const enqueued = entry.queue.enqueue(topic, { payload: 1, messageId: 'm' });
  await expect(enqueued).rejects.toMatchObject({ code: 'outcome-unknown' });
});

test.each(['enqueue', 'enqueueMany'] as const)(
  '%s is retried only while the topic would know its task (Q2)',
  async (method) => {
    const { servers, topicAt } = await startServers(2);
    const [{ queue, transport }, topic] = [servers[0]!, await topicAt(servers[1]!, 't/')];
    const retried = (messageId: string, options = {}) => {
      const task = { payload: 1, messageId };
      void transport.holdNext(method);
      return method === 'enqueue' ? queue.enqueue(topic, [task]) : queue.enqueueMany([{ topic, ...task }], options);
    };
    expect(await retried('a')).toMatchObject([{ deduplicated: false }]);
    await queue.configure(topic, { dedupWindowMs: 0 });
    expect(await retried('a')).toMatchObject([{ deduplicated: true }]);
    await expect(retried('b')).rejects.toMatchObject({ code: 'outcome-unknown' });
    if (method === 'enqueue') return;
    expect(await retried('b', { producer: { id: 'p', sequence: 0 } })).toMatchObject([{ deduplicated: false }]);
  },
);

test('the retry of a call that waits takes only the rest of its time', () => {
  const left = (waitMs: number) => afterWaiting('task', ['t', 'id', { waitMs }], 15_000)[2];
  expect([20_000, 10_000].map(left)).toEqual([{ waitMs: 5_000 }, { waitMs: 0 }]);
  expect(afterWaiting('topic', ['t'], 15_000)).toEqual(['t']);
});

test('a long poll that its caller cancels is no peer error, but a broken connection is one', async () => {
  const { servers, topicAt } = await startServers(2);
  const { queue, transport, peerCalls } = servers[0]!;
  const topic = await topicAt(servers[1]!, 't/');
  await queue.enqueue(topic, { payload: 1 });
  const leaseIds = (await queue.lease({ topics: [topic] })).map(({ leaseId }) => leaseId);
  const errors = () => queue.metrics().peerCalls.get('watchLeases')?.failed;
  const caller = new AbortController();
  const watching = queue.watchLeases({ leaseIds, waitMs: 20_000, signal: caller.signal }).catch(() => {});
  await expect.poll(errors, SOON).toBe(0);
  caller.abort();
  await watching;
  expect(peerCalls('watchLeases')).toBeGreaterThan(0);
  expect(errors()).toBe(0);

  void transport.holdNext('watchLeases');
  await queue.watchLeases({ leaseIds }).catch(() => {});
  expect(errors()).toBe(1);
});
