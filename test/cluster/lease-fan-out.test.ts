/** A lease call over several servers. Each server is a real queue. */
import { once } from 'node:events';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import type { LeaseRequest } from '../../src/api/queue.ts';
import { Handouts } from '../../src/cluster/handouts.ts';
import { LeaseFanOut, type Source } from '../../src/cluster/lease-fan-out.ts';
import { PEER_TIMEOUT_MS } from '../../src/cluster/peer-client.ts';
import { ANSWER_BYTES } from '../../src/core/bounds.ts';
import { KNOBS } from '../../src/core/knobs.ts';
import type { EngineQueue } from '../../src/engine/engine-queue.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { tasksOf, testQueue } from '../support/queue.ts';

/** @param arrival delays the answers of the peer */
async function twoServers(arrival?: Promise<void>) {
  const [{ queue, env }, second] = [await testQueue(), await testQueue()];
  const [here, peer] = [queue as EngineQueue, second.queue as EngineQueue];
  const [leased, released] = [Promise.withResolvers<void>(), Promise.withResolvers<unknown>()];
  const release = async (leaseIds: readonly string[]): Promise<void> =>
    released.resolve(peer.settle({ release: leaseIds.map((leaseId) => ({ leaseId })) }));
  const calls = { leases: 0, watches: [] as AbortSignal[] };
  const source: Source = {
    name: 'peer',
    lease: async (request) => {
      calls.leases++;
      const tasks = await peer.lease(request);
      leased.resolve();
      await arrival;
      return tasks;
    },
    readyNow: (request) => peer.ready(request),
    ready: (request) => {
      calls.watches.push(request.signal!);
      return peer.ready(request);
    },
  };
  const sources = { isHere: true, others: [source] };
  const leasing = new LeaseFanOut(
    env,
    {
      lease: (request, interrupt) => here.leaseUntil(request, interrupt),
      ready: (request) => here.ready(request),
      listAsWaiting: (request) => here.listAsWaiting(request),
      release,
    },
    () => ({ ...sources }),
  );
  const lease = (request: LeaseRequest) => leasing.lease(request, () => false);
  return { env, here, peer, source, sources, leasing, calls, lease, release, leased, released };
}

test('a server that fails costs no task of another one, whichever is asked first', async () => {
  const { here, peer, lease } = await twoServers();
  await peer.stop();
  for (const payload of [1, 2]) {
    await here.enqueue('t', { payload });
    expect(await lease({ max: 10 })).toMatchObject([{ payload, attempt: 1 }]);
  }
  await here.stop();
  await expect(lease({})).rejects.toMatchObject({ code: 'shutting-down' });
});

test('a call with tasks answers early in their lease, and releases the tasks that arrive later', async () => {
  const arrival = Promise.withResolvers<void>();
  const { env, here, peer, lease, leased, released } = await twoServers(arrival.promise);
  await here.enqueue('a', { payload: 'here' });
  await peer.enqueue('b', { payload: 'late' });
  const answer = lease({ max: 10, leaseMs: 2_000 });
  await leased.promise;
  await env.advance(500);
  expect(await answer).toMatchObject([{ payload: 'here' }]);
  arrival.resolve();
  await released.promise;
  expect(await peer.lease()).toMatchObject([{ payload: 'late', attempt: 1 }]);
});

test('an empty server gives its turns to no particular peer', async () => {
  const { peer, source, sources, lease } = await twoServers();
  sources.others = ['b', 'c'].map((name) => ({
    ...{ ...source, name },
    lease: (request) => peer.lease({ ...request, topics: [name] }),
  }));
  for (const { name } of sources.others) await peer.enqueue(name, tasksOf(30));
  for (let call = 0; call < 30; call++) await lease({});
  for (const { name } of sources.others) expect((await peer.topic(name)).counts.leased).toBe(15);
});

test('leases by priority pass over no part of a long urgent backlog at a peer', async () => {
  const { here, peer, source, lease } = await twoServers();
  const request = { order: 'priority', max: 500, waitMs: 20_000 } as const;
  const first = lease(request);
  await Promise.all([1, 2, 3].map(() => peer.enqueue('urgent', tasksOf(1_000, { priority: 9 }))));
  const tasks = [...(await first)];
  await here.enqueue('other', tasksOf(1_000, { priority: 0 }));
  // Further reports are slow.
  source.ready = () => new Promise(() => {});
  for (let call = 0; call < 4; call++) tasks.push(...(await lease(request)));
  expect(new Set(tasks.map(({ topic }) => topic))).toEqual(new Set(['urgent']));
});

test('leases by priority keep the limits for each topic', async () => {
  const { peer, lease } = await twoServers();
  await peer.configure('ordered', { ordered: true });
  for (const topic of ['ordered', 'plain']) {
    const inputs = [9, 9, 5, 5].map((priority) => ({ payload: 1, priority }));
    await peer.enqueue(topic, inputs);
  }
  expect(await lease({ topics: ['ordered'], order: 'priority', max: 10 })).toHaveLength(1);
  expect(await lease({ topics: ['plain'], order: 'priority', max: 10, maxPerTopic: 2 })).toHaveLength(2);
});

test.each([{ max: 0 }, { waitMs: 1e9 }, { order: 'priority', max: -1 }] as const)(
  '%o is refused as by a single server',
  async (request) => {
    const { lease } = await twoServers();
    await expect(lease(request)).rejects.toMatchObject({ code: 'invalid-input' });
  },
);

test.each(['before', 'after'])(
  'a call that is abandoned %s its tasks are leased costs them no attempt',
  async (when) => {
    const { peer, release, released } = await twoServers();
    const handouts = new Handouts(release);
    await peer.enqueue('t', { payload: 1 });
    if (when === 'before') handouts.abandon('call');
    expect(handouts.add('call', await peer.lease())).toHaveLength(when === 'before' ? 0 : 1);
    handouts.abandon('call');
    await released.promise;
    expect(await peer.lease()).toMatchObject([{ attempt: 1 }]);
  },
);

test('an answer from several servers stays within ANSWER_BYTES, and the other tasks keep their first attempt', async () => {
  const { here, peer, lease, released } = await twoServers();
  const large = tasksOf(4, { payload: 'x'.repeat(ANSWER_BYTES / 4 - 1_000) });
  await here.enqueue('a', { payload: 'x'.repeat(100_000) });
  await peer.enqueue('b', large);
  const tasks = await lease({ max: 10 });
  expect(tasks).toHaveLength(4);
  expect(JSON.stringify(tasks).length).toBeLessThanOrEqual(ANSWER_BYTES);
  await released.promise;
  expect(await lease({ max: 10 })).toMatchObject([{ topic: 'b', attempt: 1 }]);
});

test('calls that may wait skip a peer that had no task, until shards move; other calls ask it', async () => {
  const { here, leasing, calls, lease } = await twoServers();
  const askedBy = async (waitMs: number): Promise<number> => {
    calls.leases = 0;
    await here.enqueue('t', { payload: 1 });
    await lease({ max: 100, waitMs });
    return calls.leases;
  };
  expect([await askedBy(5_000), await askedBy(5_000), await askedBy(0)]).toEqual([1, 0, 1]);
  leasing.changed();
  expect([await askedBy(5_000), await askedBy(5_000)]).toEqual([1, 0]);
});

test('a call waits at the new owner if its topic moves while it asks the former one', async () => {
  const arrival = Promise.withResolvers<void>();
  const { here, sources, leasing, lease, leased } = await twoServers(arrival.promise);
  sources.isHere = false;
  const answer = lease({ topics: ['t'], waitMs: 30_000 });
  await leased.promise;
  Object.assign(sources, { isHere: true, others: [] });
  leasing.changed();
  arrival.resolve();
  await here.enqueue('t', { payload: 1 });
  expect(await answer).toMatchObject([{ payload: 1 }]);
});

test('a stopping server ends a waiting call without another lease at a peer', async () => {
  const { leasing, calls } = await twoServers();
  let isStopped = false;
  const answer = leasing.lease({ waitMs: 30_000 }, () => isStopped);
  await expect.poll(() => leasing.waiting).toBe(1);
  isStopped = true;
  leasing.changed();
  expect([await answer, calls.leases]).toEqual([[], 1]);
});

describe('between lease calls', () => {
  async function withRoomFor(idleWatches: number) {
    setKnobs({ idleWatches });
    onTestFinished(() => setKnobs());
    const { env, here, calls, lease } = await twoServers();
    /** Leases from a prefix that only this server has tasks for. @returns whether the call has asked the peer */
    const asksPeer = async (prefix: number, key?: LeaseRequest['key']): Promise<boolean> => {
      const before = calls.leases;
      await here.enqueue(`${prefix}/t`, { payload: 1 });
      await lease({ topics: [`${prefix}/*`], max: 10, waitMs: 5_000, ...(key && { key }) });
      return calls.leases > before;
    };
    const openWatches = () => calls.watches.filter(({ aborted }) => !aborted).length;
    return { env, asksPeer, openWatches };
  }

  test('a full cache of watches keeps serving its selections, although workers go round more of them', async () => {
    const { asksPeer, openWatches } = await withRoomFor(4);
    const asked: boolean[] = [];
    for (let call = 0; call < 12; call++) asked.push(await asksPeer(call % 6));
    expect(asked.slice(6)).toEqual([false, false, false, false, true, true]);
    expect(openWatches()).toBe(4);
  });

  test('a selection that is no longer in use makes room', async () => {
    const { env, asksPeer } = await withRoomFor(1);
    await asksPeer(0);
    await env.advance(KNOBS.peerPollMs);
    expect([await asksPeer(1), await asksPeer(1)]).toEqual([true, false]);
  });

  test('one API key leaves room for the watches of another', async () => {
    const { asksPeer } = await withRoomFor(4);
    const [greedy, other] = ['a', 'b'].map((digit) => ({ id: digit.repeat(12), share: 0.5, limit: 1_000 }));
    for (let prefix = 0; prefix < 8; prefix++) await asksPeer(prefix, greedy);
    expect([await asksPeer(8, other), await asksPeer(8, other)]).toEqual([true, false]);
  });
});

test('a watch whose connection was dropped in silence is replaced, so that it wakes the waiting call', async () => {
  const { env, peer, source, lease } = await twoServers();
  const { ready } = source;
  const dropped = Promise.withResolvers<AbortSignal>();
  source.ready = async ({ signal }) => {
    source.ready = ready;
    dropped.resolve(signal!);
    await once(signal!, 'abort');
    throw signal!.reason;
  };
  const leasing = lease({ waitMs: 30_000 });
  const signal = await dropped.promise;
  await peer.enqueue('t', { payload: 1 });
  await env.advance(KNOBS.peerPollMs + 2 * PEER_TIMEOUT_MS);
  expect(signal.aborted).toBe(true);
  expect(await leasing).toMatchObject([{ payload: 1 }]);
});

test('Q10: calls that wait for a slow peer hold a bounded amount of parsed payloads', async () => {
  const { here, lease, calls } = await twoServers(new Promise(() => {}));
  await here.enqueue('t', Array(3).fill({ payload: Array(200_000).fill({}) }));
  void lease({ max: 2, maxPerTopic: 1 });
  await expect.poll(() => calls.leases).toBe(1);
  // This call begins at the peer, and the next one here.
  void lease({ max: 2, maxPerTopic: 1 });
  expect(await lease({ max: 2, maxPerTopic: 1 })).toHaveLength(1);
});

test('a lease by priority does not ask a peer with a backlog, and still follows its priorities', async () => {
  const { env, here, peer, source, lease } = await twoServers();
  await here.enqueue('a', { payload: 1, priority: 2 });
  const inputs = [5, 5, 5, 5, 5, 5, 5, 5, 3, 1].map((priority) => ({ payload: 1, priority }));
  await peer.enqueue('b', inputs);
  const take = async (calls: number): Promise<string> =>
    calls === 0 ? '' : `${(await lease({ order: 'priority', waitMs: 10_000 }))[0]!.priority}${await take(calls - 1)}`;
  const reports = vi.spyOn(source, 'readyNow');
  expect(await take(5)).toBe('55555');
  expect(reports).toHaveBeenCalledTimes(2);
  await peer.enqueue('c', { payload: 1, priority: 8 });
  await env.advance(1);
  expect(await take(7)).toBe('8555321');
});

test('a lease by priority finds the next tier of a peer whose reported tasks have gone to another worker', async () => {
  const { here, peer, source, lease } = await twoServers();
  await here.enqueue('a', { payload: 1, priority: 2 });
  for (const priority of [9, 5]) await peer.enqueue('b', { payload: 1, priority });
  vi.spyOn(source, 'readyNow').mockImplementationOnce((request) => peer.ready(request).finally(() => peer.lease({})));
  expect(await lease({ order: 'priority' })).toMatchObject([{ priority: 5 }]);
});
