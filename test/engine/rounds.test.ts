/** The rounds of the feeder reach each parked topic (Q8), and keep workers busy. */
import { expect, test, vi } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { pause } from '../../src/core/runtime.ts';
import { Loader } from '../../src/engine/loading/loader.ts';
import { Feed } from '../../src/engine/parking/prefix-feed.ts';
import { TopicScan } from '../../src/engine/queries/topic-scan.ts';
import { LeaseWaiters } from '../../src/engine/scheduling/lease-waiters.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { ackAll } from '../support/queue.ts';
import { fill, MINUTE, NO_ROOM, namesOf, restart, work } from './support/parking.ts';
import { started } from './support/server.ts';

test('a named topic gets turns beside a prefix that always has new topics', async () => {
  const server = await started();
  await fill(server.queue, ['mail'], 3);
  await fill(server.queue, namesOf('orders/old/', 300));
  await work(server.queue, 1, { topics: ['mail'] });
  const queue = await restart(server, { topicBytes: 100_000 });
  const served: string[] = [];
  for (const topic of namesOf('orders/new/', 20)) {
    await fill(queue, [topic]);
    served.push(...(await work(queue, 1, { topics: ['mail', 'orders/*'] })));
  }
  expect(served).toContain('mail');
});

test('a named topic that is always parked leaves turns for a prefix', async () => {
  const { queue } = await started(NO_ROOM);
  await fill(queue, ['mail', 'orders/1'], 10);
  expect(new Set(await work(queue, 4, { topics: ['mail', 'orders/*'] })).size).toBe(2);
});

test.each([0, 1])(
  'a limited topic gets turns between calls that only prefetch, after %d other calls',
  async (calls) => {
    const server = await started();
    await fill(server.queue, namesOf('c/', 600), 3);
    const queue = await restart(server, { topicBytes: 100_000 });
    await work(queue, calls, { topics: ['c/*'] });
    await queue.configure('c/zzz', { maxInFlight: 5 });
    await fill(queue, ['c/zzz'], 3);
    const served: string[] = [];
    for (let pair = 0; pair < 40; pair++)
      for (const max of [3, 2]) served.push(...(await work(queue, 1, { topics: ['c/*'], max, ahead: 2 })));
    expect(served.filter((topic) => topic === 'c/zzz')).toHaveLength(3);
  },
);

test('selections with the same hash keep their places over restarts, and replace those of unused ones', async () => {
  setKnobs({ roundSets: 1, roundsPerSet: 2 });
  const server = await started(NO_ROOM);
  for (const prefix of ['tenant16/', 'tenant41/', 'unused/']) await fill(server.queue, namesOf(prefix, 30), 5);
  await work(server.queue, 1, { topics: ['unused/*'] });
  const served: string[] = [];
  for (let run = 0; run < 6; run++) {
    await server.pass(1);
    const queue = await restart(server);
    for (const prefix of ['tenant16/*', 'tenant41/*']) served.push(...(await work(queue, 5, { topics: [prefix] })));
  }
  expect(new Set(served).size).toBe(60);
});

test('a round ends although topics with rising names arrive faster than they are served', async () => {
  setKnobs({ admittedTopics: 0 });
  const { server, queue } = await started(NO_ROOM);
  await fill(queue, ['a'], 2);
  await fill(queue, namesOf('orders/0/', 300));
  const served: string[] = [];
  for (let minute = 1; minute < 9; minute++) {
    served.push(...(await work(queue, 1, { max: 100, maxPerTopic: 1 })));
    await server.pass(MINUTE);
    await fill(queue, namesOf(`orders/${minute}/`, 150));
  }
  expect(served.filter((topic) => topic === 'a')).toHaveLength(2);
});

test('a worker gets tasks while an old round skips the topics that came after its start', async () => {
  setKnobs({ indexPageTopics: 10, skippedPages: 1 });
  const server = await started(NO_ROOM);
  await fill(server.queue, ['a']);
  await work(server.queue, 1);
  await server.pass(MINUTE);
  await fill(server.queue, namesOf('b/', 500));
  const queue = await restart(server, { topicBytes: 50_000 });
  const reads = vi.spyOn(server.store, 'readActive');
  expect(await queue.lease({ waitMs: 10_000 })).toHaveLength(1);
  expect(reads.mock.calls.length).toBeLessThan(10);
});

/** Starts a round of priority 9, and then adds 300 topics of that priority, which the round skips. */
async function withSkippedHighTier() {
  setKnobs({ indexPageTopics: 10 });
  const server = await started(NO_ROOM);
  await fill(server.queue, ['a'], 1, { priority: 9 });
  await work(server.queue, 1, { order: 'priority' });
  await server.pass(MINUTE);
  await fill(server.queue, namesOf('high/', 300), 1, { priority: 9 });
  return server;
}

test('a lease by priority stays at a high tier whose topics the round skips (Q7)', async () => {
  const server = await withSkippedHighTier();
  await fill(server.queue, ['low'], 100, { priority: 1 });
  const queue = await restart(server, { topicBytes: 100_000 });
  expect(await work(queue, 5, { order: 'priority', max: 30, waitMs: 10_000 })).not.toContain('low');
});

test('a parked topic gets all turns of its weight, although its limit interrupts them', async () => {
  setKnobs({ indexPageTopics: 4, admittedTopics: 0 });
  const { queue } = await started(NO_ROOM);
  await queue.configure('heavy', { weight: 3, maxInFlight: 1 });
  await fill(queue, ['heavy', ...namesOf('light/', 40)], 5);
  const served: string[] = [];
  for (let pair = 0; pair < 15; pair++) {
    const tasks = [...(await queue.lease()), ...(await queue.lease())];
    await ackAll(queue, tasks);
    served.push(...tasks.map(({ topic }) => topic));
  }
  expect(served.filter((topic) => topic === 'heavy')).toHaveLength(3);
});

test('a full cache remembers the empty topics that leases name', async () => {
  const { queue } = await started({ topicBytes: 300_000 });
  await fill(queue, namesOf('crawl/', 400));
  const { loads } = queue.status();
  await work(queue, 10, { topics: namesOf('empty/', 10) });
  expect(queue.status().loads - loads).toBe(10);
});

test('a lease goes on to the next prefix if the topics in line for the first have run empty', async () => {
  setKnobs({ admittedTopics: 0 });
  const server = await started(NO_ROOM);
  await fill(server.queue, [...namesOf('a/', 3), ...namesOf('b/', 100)]);
  const topics = ['a/*', 'b/*'];
  await work(server.queue, 2, { topics });
  await work(server.queue, 2, { topics: namesOf('a/', 3) });
  expect(await work(server.queue, 4, { topics, waitMs: 10_000 })).toHaveLength(4);
});

test('a new topic that has had its turn causes no further round', async () => {
  setKnobs({ indexPageTopics: 10 });
  const server = await started();
  await server.queue.configure('held/*', { blockedUntil: server.clock.now + 60 * MINUTE });
  await server.queue.configure('new', { minIntervalMs: 60 * MINUTE });
  await fill(server.queue, namesOf('held/', 100));
  const queue = await restart(server, { topicBytes: 40_000 });
  const readActive = server.store.readActive.bind(server.store);
  vi.spyOn(server.store, 'readActive').mockImplementation((...args) =>
    pause(server.clock.environment, 3_000).then(() => readActive(...args)),
  );
  const working = work(queue, 8, { waitMs: 20_000 });
  await server.pass(1);
  await server.pass(20_000);
  await fill(queue, ['new'], 2);
  await server.pass(4 * MINUTE);
  expect(await working).toEqual(['new']);
  expect(queue.status().rounds).toBe(1);
});

test("a small tenant's task overtakes a crawler that adds more topics than are served (Q10)", async () => {
  setKnobs({ indexPageTopics: 20, newcomers: 5 });
  const { queue } = await started({ topicBytes: 200_000 });
  await fill(queue, namesOf('crawl/', 400));
  const served: string[] = [];
  for (let call = 0; call < 12; call++) {
    if (call === 4) await fill(queue, ['shop/mail']);
    await fill(queue, namesOf(`crawl/${call}-`, 30));
    served.push(...(await work(queue, 1, { max: 10 })));
  }
  expect(served).toContain('shop/mail');
});

test('the prefixes of a lease keep their order of turns over restarts', async () => {
  setKnobs({ admittedTopics: 0 });
  const server = await started(NO_ROOM);
  const prefixes = namesOf('p', 6);
  const topics = prefixes.map((prefix) => `${prefix}/t`);
  await fill(server.queue, topics, 5);
  const served: string[] = [];
  for (let run = 0; run < 3; run++) {
    await server.pass(1);
    served.push(...(await work(await restart(server), 2, { topics: prefixes.map((prefix) => `${prefix}/*`) })));
  }
  expect(new Set(served).size).toBe(6);
});

test("a peer's report shows a high tier whose topics the round skips (Q7)", async () => {
  const server = await withSkippedHighTier();
  await restart(server, { topicBytes: 100_000 });
  const reads = vi.spyOn(server.store, 'readActive');
  expect((await server.queue.ready({ order: 'priority' }))[9]).toBe(1);
  expect(reads.mock.calls.length).toBeLessThan(10);
});

/** Starts a server on which the parked topics `p/b` and `p/d` lie between blocked ones. */
async function amongBlockedTopics() {
  setKnobs({ indexPageTopics: 4 });
  const server = await started();
  for (const prefix of ['a/', 'p/a/', 'p/c/']) {
    await server.queue.configure(`${prefix}*`, { blockedUntil: server.clock.now + 60 * MINUTE });
    await fill(server.queue, namesOf(prefix, 60));
  }
  const { id } = await server.queue.enqueue('p/b', { payload: 1 });
  await fill(server.queue, ['p/d'], 1, { priority: 3 });
  const queue = await restart(server, { topicBytes: 280_000, soon: setImmediate });
  // With its task in the cache, the first woken call leases `p/b` at once.
  await queue.task('p/b', id!);
  return server;
}

test('the search of a waiting call goes on after a call of another feed has leased the found task', async () => {
  const { server, queue } = await amongBlockedTopics();
  const calls = [{ priorities: [5] }, { topics: ['p/*'] }].map((one) => queue.lease({ ...one, waitMs: MINUTE }));
  for (let turn = 0; turn < 500; turn++) await server.settle();
  expect(queue.status().leased).toBe(2);
  expect(await Promise.all(calls)).toMatchObject([[{ topic: 'p/b' }], [{ topic: 'p/d' }]]);
});

test('a search goes on for the other waiting calls if the call that it has woken leaves', async () => {
  const { server, queue } = await amongBlockedTopics();
  const callers = Array.from({ length: 10 }, () => new AbortController());
  const { wakeFirstFor } = LeaseWaiters.prototype;
  vi.spyOn(LeaseWaiters.prototype, 'wakeFirstFor').mockImplementation(function (this: LeaseWaiters, ...args) {
    const hasMore = wakeFirstFor.apply(this, args);
    if (hasMore) callers.shift()!.abort();
    return hasMore;
  });
  void queue.lease({ priorities: [5], waitMs: MINUTE });
  for (const { signal } of callers) void queue.lease({ topics: ['p/*'], waitMs: MINUTE, signal });
  for (let turn = 0; turn < 500; turn++) await server.pass(2);
  expect(queue.status().leased).toBe(2);
});

test("a peer's wait continues the search if the topics in the line have run empty", async () => {
  const server = await started();
  await fill(server.queue, [...namesOf('p/a/', 400), 'p/z']);
  const queue = await server.restart({ topicBytes: 600_000 });
  const request = { topics: ['p/*'], max: 1_000, waitMs: MINUTE };
  await queue.ready(request);
  await server.pass(100);
  await work(queue, 10, { topics: ['p/a/*'], max: 100 });
  const onReady = vi.fn();
  void queue.ready(request).then(onReady);
  for (let turn = 0; turn < 20; turn++) await server.pass(10);
  expect(queue.status().ready).toBe(1);
  expect(onReady).toHaveBeenCalledWith(expect.arrayContaining([1]));
});

test('a woken call whose read hangs does not keep other calls from the cached tasks of its topic', async () => {
  const server = await started();
  await server.queue.configure('t', { maxInFlight: 1, paused: true });
  await fill(server.queue, ['t'], 1, { priority: 9 });
  const queue = await server.restart();
  await fill(queue, ['t'], 1, { priority: 1 });
  const [, second] = [9, 1].map((priority) => queue.lease({ priorities: [priority], waitMs: MINUTE }));
  await server.settle();
  server.store.holdRanges();
  await queue.configure('t', { paused: false });
  await server.pass(500);
  expect(queue.status().leased).toBe(1);
  expect(await second).toMatchObject([{ priority: 1 }]);
});

test('a ready topic gets a turn from a worker whose prefixes change with each call', async () => {
  const server = await started();
  await fill(server.queue, namesOf('big/', 600), 3);
  const queue = await restart(server, { topicBytes: 100_000 });
  await work(queue, 1, { topics: ['small/*'] });
  await fill(queue, ['small/new']);
  const served: string[] = [];
  for (const other of namesOf('other/', 20))
    served.push(...(await work(queue, 1, { topics: ['big/*', 'small/*', `${other}/*`] })));
  expect(served).toContain('small/new');
});

test('a lease passes many queued topics that are no longer leasable with few loads', async () => {
  const server = await started();
  const stems = namesOf('t/', 5);
  for (const stem of stems) await fill(server.queue, namesOf(`${stem}/`, 100), 2);
  const queue = await restart(server);
  const topics = stems.map((stem) => `${stem}/*`);
  for (const prefix of topics) await work(queue, 1, { topics: [prefix] });
  await queue.configure('t/*', { paused: true });
  const loads = vi.spyOn(Loader.prototype, 'load');
  expect(await queue.lease({ topics })).toEqual([]);
  expect(loads.mock.calls.length).toBeLessThan(60);
});

test('a few old paused topics hide no urgent topics that are newer than the round', async () => {
  const options = { topicBytes: 2_000_000 };
  const server = await started(options);
  const urgent = namesOf('crawl/', 3_000);
  const paused = urgent.filter((_, index) => index % 100 === 0).map((name) => `${name}-paused`);
  await fill(server.queue, namesOf('crawl/low-', 2_000), 1, { priority: 1 });
  await fill(server.queue, ['crawl/0', ...paused], 1, { priority: 9 });
  for (const name of paused) await server.queue.pause(name);
  const request = { topics: ['crawl/*'], order: 'priority' } as const;
  expect(await work(await restart(server, options), 1, request)).toEqual(['crawl/0']);
  await server.pass(MINUTE);
  await fill(server.queue, urgent, 1, { priority: 9 });
  const leased = await work(await restart(server, options), 5, { ...request, max: 10 });
  expect(leased.filter((name) => urgent.includes(name))).toHaveLength(50);
});

test.each([2_900, 2_901])(
  'a round that skips %i urgent topics yields no lower priority at its end (Q7)',
  async (count) => {
    const server = await started(NO_ROOM);
    await fill(server.queue, ['a'], 1, { priority: 9 });
    await fill(server.queue, ['low'], 500);
    await work(server.queue, 1, { order: 'priority' });
    await server.pass(MINUTE);
    await fill(server.queue, namesOf('urgent/', count), 1, { priority: 9 });
    const queue = await restart(server, { topicBytes: 3_000_000 });
    expect(await work(queue, 25, { order: 'priority', max: 100, waitMs: 10_000 })).not.toContain('low');
  },
);

/** Restarts a server with 3,000 topics below `crawl/`, which are blocked for a day and do not fit into its memory. */
async function besideBlockedTopics(prepare: (queue: Queue) => Promise<unknown>) {
  const server = await started();
  await fill(server.queue, namesOf('crawl/', 3_000));
  await server.queue.configure('crawl/*', { blockedUntil: server.clock.now + 24 * 60 * MINUTE });
  await prepare(server.queue);
  return restart(server, { topicBytes: 2_000_000 });
}

test.each([
  ['among', namesOf('crawl/', 3_000).filter((_, index) => index % 50 === 0)],
  ['on both sides of', [...namesOf('api/', 150), ...namesOf('mail/', 150)]],
])('a few leasable topics %s many blocked ones get equal turns, and end the search (Q8)', async (_, busy) => {
  const queue = await besideBlockedTopics(async (queue) => {
    for (const name of busy) await queue.configure(name, { blockedUntil: 1 });
    await fill(queue, busy, 30);
  });
  await work(queue, 10 * busy.length, { waitMs: 10_000 });
  const { loads } = queue.status();
  expect((await work(queue, busy.length)).toSorted()).toEqual(busy);
  expect(queue.status().loads).toBe(loads);
});

test('a small tenant is served at once beside many topics of which most are blocked', async ({ onTestFinished }) => {
  setKnobs({ fewTopics: 100 });
  onTestFinished(() => setKnobs());
  const server = await started();
  const hosts = namesOf('crawl/', 5_000);
  const open = hosts.filter((_, index) => index % 5 === 0);
  await Promise.all([fill(server.queue, hosts), fill(server.queue, open, 5)]);
  await server.queue.configure('crawl/*', { blockedUntil: server.clock.now + 24 * 60 * MINUTE });
  await Promise.all(open.map((name) => server.queue.configure(name, { blockedUntil: 1 })));
  const queue = await restart(server, { topicBytes: 8_000_000 });
  await work(queue, 2.5 * open.length);
  await fill(queue, ['mail/a'], 3);
  expect((await work(queue, 200)).filter((name) => name === 'mail/a')).toHaveLength(3);
});

test('resuming a prefix reloads no blocked topic of another prefix', async () => {
  const queue = await besideBlockedTopics(async (queue) => {
    await queue.pause('mail/*');
    await fill(queue, ['mail/a']);
  });
  while (queue.status().rounds === 0) await queue.lease();
  const { loads } = queue.status();
  await queue.resume('mail/*');
  expect(await work(queue, 2)).toEqual(['mail/a']);
  expect(queue.status().loads - loads).toBeLessThanOrEqual(1);
});

test('a round passes a steady backlog of resident topics with rising names', async () => {
  setKnobs({ indexPageTopics: 10 });
  const server = await started();
  await fill(server.queue, namesOf('crawl/', 2_000));
  const queue = await restart(server, { topicBytes: 1_000_000 });
  const billing = namesOf('billing/', 5_000);
  await fill(queue, billing.splice(0, 100));
  const served: string[] = [];
  for (let second = 0; second < 100; second++) {
    const topics = await work(queue, 1, { max: 10 });
    served.push(...topics);
    await fill(queue, billing.splice(0, topics.filter((name) => name.startsWith('billing/')).length));
    await server.pass(1_000);
  }
  expect(served.filter((name) => name.startsWith('crawl/')).length).toBeGreaterThan(100);
});

test('a small tenant gets its turns soon after a large prefix was resumed', async () => {
  setKnobs({ fewTopics: 300, indexPageTopics: 10 });
  const server = await started();
  await fill(server.queue, namesOf('crawl/', 1_000), 8);
  const queue = await restart(server, { topicBytes: 1_000_000 });
  await queue.pause('crawl/*');
  await work(queue, 5);
  await queue.resume('crawl/*');
  await work(queue, 100, { max: 10 });
  await fill(queue, ['mail/a'], 3);
  expect((await work(queue, 30, { max: 10 })).filter((name) => name === 'mail/a')).toHaveLength(3);
});

test('a change of settings pauses while it looks for the waiting calls to wake', async () => {
  let isTurnLong = false;
  const yieldToEventLoop = () => (isTurnLong ? Promise.resolve() : null);
  const server = await started(NO_ROOM);
  await fill(server.queue, ['a/1']);
  await server.queue.pause('a/*');
  const queue = await restart(server, { ...NO_ROOM, yieldToEventLoop });
  const leasing = queue.lease({ topics: ['a/1'], waitMs: 10_000 });
  await server.settle();
  isTurnLong = true;
  using pause = vi.spyOn(TopicScan.prototype, 'pause');
  await queue.resume('a/*');
  expect(pause).toHaveBeenCalledWith('a/');
  expect(await leasing).toHaveLength(1);
});

test('a round ends although a publisher adds several pages of rising names for each of its steps (Q8)', async () => {
  setKnobs({ indexPageTopics: 4, admittedTopics: 0 });
  const { server, queue } = await started(NO_ROOM);
  await fill(queue, ['a'], 2);
  await fill(queue, namesOf('b/', 10));
  await work(queue, 1);
  await server.pass(MINUTE);
  const names = namesOf('z/', 2_000);
  const publish = () => fill(queue, names.splice(0, 20));
  await publish();
  const { step } = Feed.prototype;
  using _ = vi.spyOn(Feed.prototype, 'step').mockImplementation(async function (this: Feed, topics) {
    await publish();
    await step.call(this, topics);
  });
  expect(await work(queue, 30, { waitMs: 10_000 })).toContain('a');
  expect(names.length).toBeGreaterThan(1_000);
});

test('changes of an unrelated prefix do not keep a few leasable topics parked', async () => {
  const busy = namesOf('crawl/', 3_000).filter((_, index) => index % 50 === 0);
  const queue = await besideBlockedTopics(async (queue) => {
    for (const name of busy) await queue.configure(name, { blockedUntil: 1 });
    await fill(queue, busy, 30);
  });
  const workBesideChanges = async (calls: number) => {
    for (let call = 0; call < calls; call++) {
      await queue.configure('mail/*', { weight: 1 + (call % 2) });
      await work(queue, 1, { waitMs: 10_000 });
    }
  };
  await workBesideChanges(10 * busy.length);
  const { loads } = queue.status();
  await workBesideChanges(busy.length);
  expect(queue.status().loads).toBe(loads);
});
