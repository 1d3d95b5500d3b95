/** A call that spans three owners behaves as on one server, also during a failover. */
import { describe, expect, test, vi } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { Handouts } from '../../src/cluster/handouts.ts';
import { JSON_DEPTH } from '../../src/core/bounds.ts';
import { shardOf } from '../../src/core/message-keys.ts';
import { EventWaits } from '../../src/engine/scheduling/event-waits.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { ackAll, nackAll } from '../support/queue.ts';
import { inCluster, ROOMY } from './story.ts';
import { setKnobs } from './world/knobs.ts';
import { FAILOVER_MS } from './world/servers.ts';

const SHARDS = 6;
const CLUSTER = { servers: 3, shards: SHARDS, timeScale: 1_000, restartMs: 60_000, ...ROOMY };

/** One topic of each server. */
const topicsOf = async (queue: Queue, prefix = 'p/'): Promise<readonly string[]> =>
  (await queue.servers()).map(
    ({ shards }) => namesOf(prefix, 200).find((name) => shards.includes(shardOf(name, SHARDS)))!,
  );

/** A topic that this queue's server owns. */
async function ownTopicOf(queue: Queue): Promise<string> {
  const index = (await queue.servers()).findIndex(({ status }) => status?.startedAt === queue.status().startedAt);
  return (await topicsOf(queue))[index]!;
}

async function failAll(queue: Queue): Promise<void> {
  await nackAll(queue, await queue.lease({ max: 100 }), { dead: true, reason: 'r' });
}

test('a lease call asks no further server once its worker has left', () =>
  inCluster(CLUSTER, async ({ queue, running }) => {
    await fill(queue, await topicsOf(queue));
    const worker = new AbortController();
    const leasing = queue.lease({ max: 3, signal: worker.signal });
    worker.abort();
    expect(await leasing).toEqual([]);
    expect(running.filter((server) => server.queue.status().delivered > 0)).toHaveLength(1);
  }));

test.each([
  [{ ordered: true }, 0],
  [{ maxInFlight: 1 }, 0],
  [{ minIntervalMs: 1_500 }, 500],
  [{ rate: { tasks: 1, perMs: 1_500, burst: 1 } }, 500],
  [{ maxInFlight: 1, cooldownMs: 500 }, 500],
])('a waiting worker gets its task from each owner as soon as %j allows it', (settings, heldBackMs) =>
  inCluster(CLUSTER, async ({ queue, loop }) => {
    await queue.configure('p/*', settings);
    for (const topic of await topicsOf(queue)) {
      await fill(queue, [topic], 2);
      const first = await queue.lease({ topics: [topic] });
      const second = queue.lease({ topics: [topic], waitMs: 20_000 });
      await loop.sleep(1_000);
      await ackAll(queue, first);
      expect(await loop.within(heldBackMs + 100, second)).toBe(true);
      expect(await second).toHaveLength(1);
    }
  }),
);

describe.each([1, 2])('while server %d fails over', (victim) => {
  /** Gives each server a topic with ten dead letters, kills the server `victim`, and runs `check` right away. */
  const afterKill = (
    check: (queue: Queue, topics: readonly string[], sleep: (ms: number) => Promise<void>) => Promise<void>,
  ) =>
    inCluster(CLUSTER, async ({ queue, loop, running }) => {
      const topics = await topicsOf(queue);
      await fill(queue, topics, 10);
      await failAll(queue);
      running[victim]!.process.exit('kill');
      await loop.sleep(100);
      await check(queue, topics, (ms) => loop.sleep(ms));
    });

  test('a discard keeps to its counts', () =>
    afterKill(async (queue, names) => {
      const topics = names.map((topic) => ({ topic, count: 2 }));
      expect(await queue.discardDeadLetters({ reason: 'r', topics })).toEqual({ discarded: 6 });
    }));

  test('a redrive takes each dead letter once', () =>
    afterKill(async (queue, _, sleep) => {
      const [result] = await Promise.all([queue.redrive('p/*'), sleep(300).then(() => failAll(queue))]);
      expect(result.redriven).toBe(30);
    }));

  test('a purge visits each healthy topic once', () =>
    afterKill(async (queue, topics, sleep) => {
      await Promise.all([queue.purge('p/*', { forget: true }), sleep(300).then(() => fill(queue, topics))]);
      const { ready, dead } = (await queue.topic('p/*')).counts;
      expect({ hasSpared: ready >= 2, dead }).toEqual({ hasSpared: true, dead: 0 });
    }));

  test('`endLeases` spares the leases that begin while it waits', () =>
    afterKill(async (queue, topics, sleep) => {
      const ending = queue.endLeases('w');
      const filling = fill(queue, topics);
      await sleep(300);
      const { length } = await queue.lease({ worker: 'w', leaseMs: 600_000 });
      await Promise.all([ending, filling, sleep(2 * FAILOVER_MS)]);
      expect([length, (await queue.topic('p/*')).counts.leased]).toEqual([1, 1]);
    }));

  test('Q10: an answered watch of leases leaves no retries behind', () =>
    inCluster(CLUSTER, async ({ loop, running }) => {
      const { queue, process } = running[0]!;
      await fill(queue, await topicsOf(queue));
      const leaseIds = (await queue.lease({ max: 3 })).map(({ leaseId }) => leaseId);
      await queue.settle({ ack: leaseIds.map((leaseId) => ({ leaseId })) });
      running[victim]!.process.exit('kill');
      for (let call = 0; call < 50; call++) await queue.watchLeases({ leaseIds, waitMs: 20_000 });
      await loop.sleep(500);
      expect(process.timers).toBeLessThan(50);
    }));

  test('a wait for a drain ends in time, and leaves no long poll behind', () =>
    inCluster(CLUSTER, async ({ queue, loop, running }) => {
      await fill(queue, await topicsOf(queue));
      const until = vi.spyOn(EventWaits.prototype, 'until');
      const [startedAt, waiting] = [loop.now, queue.drained('p/*', { timeoutMs: 40_000 })];
      await loop.sleep(20_000);
      running[victim]!.process.exit('kill');
      await loop.sleep(FAILOVER_MS);
      // Allows three pending waits: one on each live server, and the killed server's wait, which never ends.
      expect(until.mock.settledResults.filter(({ type }) => type === 'incomplete').length).toBeLessThanOrEqual(3);
      expect(await waiting).toBe(false);
      expect(loop.now - startedAt).toBeLessThan(41_000);
    }));
});

test.each([
  ['purge', (queue: Queue) => queue.purge('p/*')],
  ['redrive', (queue: Queue) => queue.redrive('p/*')],
  ['discard', (queue: Queue) => queue.discardDeadLetters({ reason: 'r' })],
])('a %s reaches the new owners, through a server that does not know yet that it is fenced', (_, call) =>
  inCluster(CLUSTER, async ({ loop, running: [fenced, other] }) => {
    const { queue } = other!;
    const topics = await topicsOf(queue);
    fenced!.process.pause();
    await loop.sleep(FAILOVER_MS);
    await fill(queue, topics);
    await failAll(queue);
    fenced!.process.resume();
    await call(fenced!.queue);
    expect((await queue.topic('p/*')).counts.dead).toBe(0);
  }),
);

test('Q8: leases by priority go round the owners', () =>
  inCluster(CLUSTER, async ({ queue }) => {
    const topics = await topicsOf(queue);
    await fill(queue, topics, 10);
    const served: string[] = [];
    for (const _ of topics) served.push((await queue.lease({ order: 'priority' }))[0]!.topic);
    expect(served.sort()).toEqual(topics.toSorted());
  }));

test('Q8: an ordered topic behind a slow link does not starve', () =>
  inCluster({ ...CLUSTER, servers: 2 }, async ({ loop, running: [near, far], network }) => {
    const { queue, process } = near!;
    await queue.configure('p/*', { ordered: true });
    await fill(queue, await topicsOf(queue), 60);
    network.setFault(process, far!.process, 'overloaded');
    for (let call = 0; call < 50; call++) {
      const tasks = await queue.lease({ max: 5 });
      await loop.sleep(200);
      await ackAll(queue, tasks);
    }
    expect(far!.queue.status().ready).toBeLessThan(55);
  }));

test('a limited urgent topic does not hide the lower priorities of its owner', () =>
  inCluster(CLUSTER, async ({ queue }) => {
    const [[urgent], [middle, low]] = [await topicsOf(queue, 'urgent/'), await topicsOf(queue)];
    await queue.configure(urgent!, { maxInFlight: 1 });
    for (const [topic, priority] of [
      [urgent!, 9],
      [middle!, 4],
      [low!, 0],
    ] as const)
      await queue.enqueue(topic, Array(5).fill({ payload: 1, priority }));
    expect((await queue.lease({ order: 'priority', max: 3 })).map(({ priority }) => priority)).toEqual([9, 4, 4]);
  }));

test.each([
  [1, 1],
  [2, 1],
  [1, 2],
  [2, 2],
])('Q8: calls that only prefetch take no turn from a limited topic, on %d servers, %d ahead', (servers, ahead) =>
  inCluster({ ...CLUSTER, servers }, async ({ queue }) => {
    const limited = await topicsOf(queue, 'limited/');
    await queue.configure('limited/*', { maxInFlight: 100 });
    await queue.configure('p/*', { weight: 2 });
    await fill(queue, [...(await topicsOf(queue)), ...limited], 30);
    const served: string[] = [];
    for (let call = 0; call < 24; call++) served.push((await queue.lease({ ahead: call % 2 ? 0 : ahead }))[0]!.topic);
    expect(served).toEqual(expect.arrayContaining([...limited]));
  }),
);

test('a stopping server passes on the tasks of a long poll that it has aborted', () =>
  inCluster({ ...CLUSTER, servers: 1 }, async ({ loop, servers, cassandra: { faults } }) => {
    const [{ queue }, stopping] = [servers.running[0]!, new AbortController()];
    await fill(queue, ['t']);
    faults.delay = () => 100;
    const leasing = queue.lease({ waitMs: 1_000, signal: stopping.signal });
    await loop.sleep(10);
    stopping.abort();
    await servers.stopAll();
    expect(await leasing).toHaveLength(1);
  }));

test('a watch of leases reports a cancelled task at once, whichever server owns it', () =>
  inCluster(CLUSTER, async ({ queue, loop }) => {
    await fill(queue, await topicsOf(queue));
    const tasks = await queue.lease({ max: 3, leaseMs: 600_000 });
    expect(tasks).toHaveLength(3);
    for (const [index, { topic, id, leaseId }] of tasks.entries()) {
      const watching = queue.watchLeases({ leaseIds: tasks.slice(index).map((task) => task.leaseId), waitMs: 20_000 });
      await loop.sleep(1_000);
      await queue.cancel(topic, id);
      expect(await Promise.race([watching, loop.sleep(1_000)])).toMatchObject({
        ended: [{ leaseId, cause: 'cancelled' }],
      });
    }
  }));

test('a wait for a task ends with its ack, also after a hand-over of its shard', () =>
  inCluster({ ...CLUSTER, servers: 1 }, async ({ queue, loop, servers }) => {
    await fill(queue, namesOf('p/', 20));
    const tasks = await queue.lease({ max: 20, leaseMs: 600_000 });
    const waiting = Promise.all(tasks.map(({ topic, id }) => queue.task(topic, id, { waitMs: 20_000 })));
    await servers.start(1);
    await ackAll(queue, tasks);
    expect(await Promise.race([waiting, loop.sleep(1_000)])).toMatchObject(Array(20).fill({ state: 'done' }));
  }));

test('a long poll survives two failovers that lie more than `ownerWaitMs` apart', () =>
  inCluster(CLUSTER, async ({ loop, running: [first, ...others] }) => {
    await fill(first!.queue, await topicsOf(first!.queue));
    const waiting = first!.queue.drained('p/*', { timeoutMs: 60_000 }).catch((error: unknown) => error);
    for (const [index, { process }] of others.entries()) {
      await loop.sleep(1_000 + index * 40_000);
      process.exit('kill');
    }
    expect(await waiting).toBe(false);
  }));

test.each(['redrive', 'purge'] as const)('a stop does not wait for the end of a %s', (call) =>
  inCluster({ ...CLUSTER, servers: 1 }, async ({ queue, loop, servers, cassandra: { faults } }) => {
    await fill(queue, namesOf('p/', 30));
    await failAll(queue);
    faults.delay = () => 10;
    setKnobs({ indexPageTopics: 4 });
    const running = queue[call]('p/*').catch((error: unknown) => error);
    while (queue.status().dead > 28) await loop.sleep(10);
    await servers.stopAll();
    expect(await running).toMatchObject({ code: 'outcome-unknown' });
  }),
);

test('a forwarded write is not reported as refused if its unanswered first try has caused the refusal', () =>
  inCluster({ ...CLUSTER, servers: 2 }, async ({ loop, running: [caller, owner], network }) => {
    const { queue } = owner!;
    const topic = await ownTopicOf(queue);
    const { id } = await queue.enqueue(topic, { payload: 1, delayMs: 600_000 });
    network.lostAnswers = 1;
    const calls = Promise.allSettled([caller!.queue.reschedule(topic, id!, { runAt: 0 })]);
    caller!.process.pause();
    await loop.sleep(100);
    network.lostAnswers = 0;
    expect(await queue.lease({ topics: [topic] })).toHaveLength(1);
    caller!.process.resume();
    expect(await calls).toMatchObject([{ reason: { code: 'outcome-unknown' } }]);
  }));

test.each(['full', 'leased'])('an unanswered replacement is not reported as refused when its topic is %s', (state) =>
  inCluster({ ...CLUSTER, servers: 2 }, async ({ loop, running: [caller, owner], network }) => {
    const { queue } = owner!;
    const topic = await ownTopicOf(queue);
    const task = { payload: 'a long payload', messageId: 'a', onDuplicate: 'replace' } as const;
    await queue.enqueue(topic, task);
    network.lostAnswers = 1;
    const calls = Promise.allSettled([
      caller!.queue.enqueue(topic, [task]),
      caller!.queue.enqueueMany([{ topic, ...task }]),
    ]);
    caller!.process.pause();
    await loop.sleep(100);
    network.lostAnswers = 0;
    await queue.enqueue(topic, { ...task, payload: 1 });
    await (state === 'full' ? queue.configure(topic, { maxWaitingBytes: 1 }) : queue.lease({ topics: [topic] }));
    caller!.process.resume();
    expect(await calls).toMatchObject(Array(2).fill({ reason: { code: 'outcome-unknown' } }));
  }),
);

test('a forwarded redrive keeps to its limit if its answer is lost', () =>
  inCluster({ ...CLUSTER, servers: 2 }, async ({ loop, running: [caller, owner], network }) => {
    const { queue } = owner!;
    const topic = await ownTopicOf(queue);
    await fill(queue, [topic], 10);
    await failAll(queue);
    network.lostAnswers = 1;
    const calls = Promise.allSettled([caller!.queue.redrive(topic, { limit: 3 })]);
    caller!.process.pause();
    await loop.sleep(100);
    network.lostAnswers = 0;
    caller!.process.resume();
    const outcomes = await calls;
    expect((await queue.topic(topic)).counts).toMatchObject({ ready: 3, dead: 7 });
    expect(outcomes).toMatchObject([{ reason: { code: 'outcome-unknown' } }]);
  }));

test('a server that was frozen beyond the dedup window does not repeat an unanswered enqueue', () =>
  inCluster({ ...CLUSTER, servers: 2 }, async ({ loop, running: [frozen, other], network }) => {
    const [{ queue }, dedupWindowMs] = [other!, 120_000];
    const topic = await ownTopicOf(queue);
    await queue.configure(topic, { dedupWindowMs });
    network.lostAnswers = 1;
    const calls = Promise.allSettled([
      frozen!.queue.enqueue(topic, { payload: 1, messageId: 'a' }),
      frozen!.queue.enqueueMany([{ topic, payload: 2, messageId: 'b' }]),
    ]);
    frozen!.process.pause();
    await loop.sleep(100);
    network.lostAnswers = 0;
    const tasks = await queue.lease({ topics: [topic], max: 2 });
    expect(tasks).toHaveLength(2);
    await ackAll(queue, tasks);
    await loop.sleep(dedupWindowMs + 1_000);
    frozen!.process.resume();
    expect(await calls).toMatchObject(Array(2).fill({ reason: { code: 'outcome-unknown' } }));
    expect((await queue.topic(topic)).counts.ready).toBe(0);
  }));

test("Q8: on a slow store, a peer's fast leases do not make those of its parked topics time out", () => {
  const tight = { ...CLUSTER, servers: 2, topicBytes: 0, budgets: { ...CLUSTER.budgets, spareTopics: 0 } };
  return inCluster(tight, async ({ queue, loop, cassandra: { faults } }) => {
    const peer = (await queue.servers()).findIndex(({ status }) => status?.startedAt !== queue.status().startedAt);
    const [busy, parked] = [(await topicsOf(queue))[peer]!, (await topicsOf(queue, 'parked/'))[peer]!];
    await fill(queue, [busy, parked], 150);
    const lease = (topic: string) => queue.lease({ topics: [topic], leaseMs: 600_000 });
    await lease(busy);
    await loop.sleep(3_000);
    faults.delay = () => 300;
    const end = loop.now + 40_000;
    const work = async (topic: string, pauseMs: number): Promise<number> => {
      let tasks = 0;
      for (; loop.now < end; await loop.sleep(pauseMs)) tasks += (await lease(topic)).length;
      return tasks;
    };
    const [served] = await Promise.all([work(parked, 5_000), work(busy, 100)]);
    expect(served).toBeGreaterThan(0);
  });
});

test('Q8: owners that are empty at regular intervals take no turn from an owner with a backlog', () =>
  inCluster({ ...CLUSTER, servers: 4 }, async ({ queue, loop }) => {
    const here = (await queue.servers()).findIndex(({ status }) => status?.startedAt === queue.status().startedAt);
    const topics = await topicsOf(queue);
    const [often, backlog, seldom] = topics.toSpliced(here, 1);
    await queue.lease({ waitMs: 1_000 });
    await fill(queue, [topics[here]!, backlog!], 40);
    await fill(queue, [often!, seldom!]);
    const served: string[] = [];
    while (served.length < 40) {
      await loop.sleep(100);
      served.push((await queue.lease({ waitMs: 1_000 }))[0]!.topic);
      if (served.at(-2) === often) await fill(queue, [often!]);
      if (served.at(-3) === seldom) await fill(queue, [seldom!]);
    }
    expect(served.slice(20).filter((topic) => topic === backlog)).toHaveLength(5);
  }));

test('Q8: leases by priority go round the owners, although each task has an urgent successor', () =>
  inCluster({ ...CLUSTER, servers: 2 }, async ({ queue, running }) => {
    const topics = await topicsOf(queue);
    await fill(queue, topics, 10);
    for (let call = 0; call < 10; call++) {
      await queue.lease({ order: 'priority' });
      await queue.enqueue('urgent', { payload: 1, priority: 9 });
      await queue.lease({ order: 'priority' });
    }
    expect(running.map(({ queue }) => queue.status().ready)).toEqual([5, 5]);
  }));

test('a prefix is not drained while failing tasks enqueue their successors at other owners', () =>
  inCluster({ ...CLUSTER, servers: 2 }, async ({ loop, running: [waiter, worker], network }) => {
    const { queue } = worker!;
    const topics = await topicsOf(queue);
    await fill(queue, [topics[0]!]);
    network.setFault(waiter!.process, worker!.process, 'overloaded');
    const waiting = waiter!.queue.drained('p/*', { timeoutMs: 30_000 });
    for (let hop = 1; hop < 100; hop++) {
      const [task] = await queue.lease();
      await loop.sleep(410 + (hop % 50));
      await fill(queue, [topics[hop % 2]!]);
      await queue.settle({ nack: [{ leaseId: task!.leaseId, dead: true }] });
    }
    expect(await waiting).toBe(false);
  }));

test('the list of workers shows each waiting call once, whichever server owns its topic', () =>
  inCluster(CLUSTER, async ({ queue, loop }) => {
    const topics = await topicsOf(queue);
    const polls = topics.map((topic) => queue.lease({ topics: [topic], worker: topic, waitMs: 2_000 }));
    await loop.sleep(1_000);
    const { workers } = await queue.workers();
    expect(workers.map(({ name, waiting }) => [name, waiting]).sort()).toEqual(topics.map((name) => [name, 1]).sort());
    await Promise.all([...polls, loop.sleep(5_000)]);
    expect((await queue.workers()).workers).toEqual([]);
  }));

test('a payload that is too deep is refused, and the deepest valid one is delivered, whichever server owns it', () =>
  inCluster(CLUSTER, async ({ queue }) => {
    const nested = (levels: number) => JSON.parse('['.repeat(levels) + ']'.repeat(levels));
    for (const topic of await topicsOf(queue)) {
      const refused = queue.enqueue(topic, { payload: nested(JSON_DEPTH + 1) });
      await expect(refused).rejects.toThrow('/payload: it nests arrays and objects more than 128 levels deep');
      await queue.enqueue(topic, { payload: nested(JSON_DEPTH) });
      expect(await queue.lease({ topics: [topic], max: 10 })).toMatchObject([{ payload: nested(JSON_DEPTH) }]);
    }
  }));

test('a limit of null means the default, as on one server', () =>
  inCluster(CLUSTER, async ({ queue }) => {
    const [topics, none] = [await topicsOf(queue), null as never];
    await fill(queue, topics);
    expect((await queue.topics({ limit: none })).topics).toHaveLength(3);
    expect((await queue.topTopics({ limit: none })).topics).toHaveLength(3);
    expect((await queue.findTasks({ limit: none })).tasks).toHaveLength(3);
    await failAll(queue);
    expect(await queue.redrive('p/*', { limit: none })).toMatchObject({ redriven: 3 });
    for (const topic of topics) expect(await queue.lease({ topics: [topic], max: none })).toHaveLength(1);
  }));

test('an owner that cannot encode a lease answer releases its tasks without using an attempt', () =>
  inCluster(CLUSTER, async ({ queue }) => {
    const own = await ownTopicOf(queue);
    const topic = (await topicsOf(queue)).find((one) => one !== own)!;
    await fill(queue, [topic]);
    const { add } = Handouts.prototype;
    const toJSON = vi.fn(() => {
      throw new RangeError('Invalid string length');
    });
    vi.spyOn(Handouts.prototype, 'add').mockImplementationOnce(function (this: Handouts, callId, tasks) {
      return add.call(this, callId, tasks).map((task) => ({ ...task, toJSON }));
    });
    await expect(queue.lease({ topics: [topic], leaseMs: 600_000 })).rejects.toThrow();
    expect(toJSON).toHaveBeenCalled();
    expect(await queue.lease({ topics: [topic], waitMs: 5_000 })).toMatchObject([{ attempt: 1 }]);
  }));
