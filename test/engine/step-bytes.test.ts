/** On Cassandra, the row of a task includes its payload. So the engine must bound the bytes that it reads at once (Q10). */
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import type { LeasedTask, TaskInput } from '../../src/api/queue.ts';
import { formatLeaseToken, parseLeaseToken } from '../../src/core/lease-token.ts';
import { Engine } from '../../src/engine/engine.ts';
import type { EngineQueue } from '../../src/engine/engine-queue.ts';
import { SlowLoads } from '../../src/engine/loading/slow-loads.ts';
import { StepScheduler } from '../../src/engine/scheduling/step-scheduler.ts';
import { CacheMiss, forAll } from '../../src/engine/state/cache-miss.ts';
import { DecisionTooLargeError } from '../../src/engine/state/decision-too-large.ts';
import { State } from '../../src/engine/state/state.ts';
import { MemoryStore } from '../../src/storage/memory.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { allPages } from '../support/pages.ts';
import { ackAll, leasesOf, nackAll, payloadsOf, releaseAll } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { fill, namesOf } from './support/parking.ts';
import { Server, started } from './support/server.ts';

const MB = 1_000_000;
const payload = new Uint8Array(MB / 4);

const sizeOf = (row: object | null): number => {
  const { payload, value, progress } = (row ?? {}) as { payload?: string; value?: string; progress?: string };
  return (payload ?? value ?? '').length + (progress ?? '').length;
};

/**
 * Makes a store that measures reads of payloads. `peakBytes` is the peak of bytes in concurrent reads.
 * `peakUncommitted` is the peak of bytes read between two commits.
 * @param isInline whether payloads stay in their tasks' rows, as on Cassandra
 */
function meteredStore(server: Server, isInline: boolean) {
  const store = new MemoryStore(server.tables, server.clock.environment.now);
  const load = { bytes: 0, peakBytes: 0, uncommitted: 0, peakUncommitted: 0 };
  const metered =
    <A extends unknown[]>(read: (...args: A) => Promise<readonly (object | null)[]>) =>
    async (...args: A) => {
      const rows = await read(...args);
      const bytes = rows.reduce((sum, row) => sum + sizeOf(row), 0);
      load.uncommitted += bytes;
      load.peakUncommitted = Math.max(load.peakUncommitted, load.uncommitted);
      load.bytes += bytes;
      load.peakBytes = Math.max(load.peakBytes, load.bytes);
      for (let turn = 0; turn < 10; turn++) await null;
      load.bytes -= bytes;
      return rows;
    };
  const [read, readRange] = [metered(store.read.bind(store)), metered(store.readRange.bind(store))];
  const commit: typeof store.commit = (changes, trimmed) => {
    load.uncommitted = 0;
    return MemoryStore.prototype.commit.call(store, changes, trimmed);
  };
  const largeBytes = isInline ? Number.POSITIVE_INFINITY : store.largeBytes;
  return { store: Object.assign(store, { largeBytes, read, readRange, commit }), load };
}

/** Leases all tasks of a topic. One call may not suffice, because it ends after `KNOBS.leaseLoads` reads. */
async function readyPayloads(queue: EngineQueue, topic: string): Promise<readonly unknown[]> {
  const payloads = payloadsOf(await queue.lease({ topics: [topic], max: 1_000 }));
  return payloads.length === 0 ? [] : [...payloads, ...(await readyPayloads(queue, topic))];
}

async function start(server: Server, isInline = true) {
  const { store, load } = meteredStore(server, isInline);
  const queue = await server.startOn(store, { cacheBytes: MB });
  return { queue, load, store };
}

test.each<[string, number, number, Partial<TaskInput>, number]>([
  ['leases run out in one topic', 1, 100, {}, 5],
  ['leases run out in many topics', 40, 8, {}, 40],
  ['tasks expire', 1, 100, { ttlMs: 1_000 }, 5],
  ['delayed tasks are due', 1, 100, { delayMs: 1_000 }, 5],
])('reads stay small after a restart when %s', async (_case, topics, tasks, more, limitMb) => {
  const server = new Server();
  const first = await start(server);
  for (let topic = 0; topic < topics; topic++)
    await first.queue.enqueue(`t${topic}`, Array(tasks).fill({ payload, ...more }));
  if (more.ttlMs === undefined) while ((await first.queue.lease({ max: 100, leaseMs: 1_000 })).length > 0);
  await first.queue.stop();
  const { queue, load } = await start(server);
  const ready = more.ttlMs === undefined ? topics * tasks : 0;
  await server.pass(2_000);
  await expect.poll(() => server.pass(100).then(() => queue.status())).toMatchObject({ leased: 0, delayed: 0, ready });
  expect(load.peakBytes).toBeLessThan(limitMb * MB);
});

test.each(['run out', 'are purged', 'are acknowledged'])(
  'reads stay small when small tasks %s, and each holds a large successor',
  async (how) => {
    const server = new Server();
    const first = await start(server);
    const tasksWith = (more: Partial<TaskInput>) =>
      times(200, (at) => ({ payload: at, messageId: `m${at}`, maxAttempts: 1, ...more }));
    await first.queue.enqueue('t', tasksWith({}));
    const leased = await first.queue.lease({ max: 200, leaseMs: 60_000 });
    await first.queue.enqueue('t', tasksWith({ payload, onDuplicate: 'debounce' }));
    await first.queue.stop();
    const { queue, load } = await start(server);
    if (how === 'are purged') await queue.purge('t');
    if (how === 'are acknowledged') await ackAll(queue, leased);
    const counts = { leased: 0, delayed: 0, ready: how === 'are purged' ? 0 : 200 };
    await expect.poll(() => server.pass(30_000).then(() => queue.status()), { timeout: 20_000 }).toMatchObject(counts);
    expect(load.peakUncommitted).toBeLessThan(40 * MB);
  },
);

test('reads stay small when a lease ends expired tasks, and each holds a large successor', async () => {
  const server = new Server();
  const { queue, load } = await start(server);
  const tasksWith = (more: Partial<TaskInput>) => times(200, (at) => ({ payload: at, messageId: `m${at}`, ...more }));
  await queue.enqueue('t', tasksWith({ ttlMs: 1_000 }));
  const leased = await queue.lease({ max: 200 });
  await queue.enqueue('t', tasksWith({ payload, onDuplicate: 'debounce' }));
  await server.pass(2_000);
  await releaseAll(queue, leased);
  expect(await queue.lease()).toHaveLength(1);
  expect(load.peakUncommitted).toBeLessThan(20 * MB);
});

test('reads stay small when a watch follows small tasks that have become large dead letters', async () => {
  const { queue, load } = await start(new Server());
  await queue.enqueue('t', Array(200).fill({ payload: 1 }));
  const leaseIds = (await queue.lease({ max: 200 })).map(({ leaseId }) => leaseId);
  await queue.settle({ nack: leaseIds.map((leaseId) => ({ leaseId, payload, dead: true })) });
  expect((await queue.watchLeases({ leaseIds })).ended).not.toEqual([]);
  expect(load.peakUncommitted).toBeLessThan(40 * MB);
});

test.each(['before', 'after'])(
  'reads stay small when a task fails ahead of many with progress, in a topic that became ordered %s the lease',
  async (when) => {
    const { queue, load } = await start(new Server());
    await queue.configure('t', { ordered: when === 'before' });
    await queue.enqueue('t', Array(500).fill({ payload: 1 }));
    const leased = await queue.lease({ max: 500, maxPerTopic: 500 });
    await queue.configure('t', { ordered: true });
    const position = new Uint8Array(60_000);
    await queue.settle({ progress: leased.map(({ leaseId }) => ({ leaseId, position })) });
    await queue.settle({ nack: [{ leaseId: leased[0]!.leaseId }] });
    expect(load.peakUncommitted).toBeLessThan(10 * MB);
    if (when === 'before') expect(await queue.status()).toMatchObject({ leased: 0 });
  },
);

test('one call acknowledges many large tasks in several steps', async () => {
  const server = new Server();
  const first = await start(server);
  await first.queue.enqueue('a', Array(100).fill({ payload }));
  const ack = [];
  while (ack.length < 100) ack.push(...leasesOf(await first.queue.lease({ max: 100 })));
  await first.queue.stop();
  const { queue, load } = await start(server);
  expect((await queue.settle({ ack })).ack).toEqual(ack.map((item) => ({ ...item, ok: true })));
  expect(load.peakBytes).toBeLessThan(5 * MB);
});

describe.each([
  ['in their rows', true],
  ['in rows of their own', false],
])('with payloads %s', (_where, isInline) => {
  const TASKS = 200;
  const inputs = times(TASKS, (index) => ({ payload, messageId: `m${index}` }));
  const leaseAll = async (queue: EngineQueue) => {
    const leases = [];
    while (leases.length < TASKS) leases.push(...leasesOf(await queue.lease({ max: TASKS })));
    return leases;
  };
  /** Stores 50 MB of tasks, and starts a server that has none of them in its cache. */
  async function restarted<T>(prepare: (queue: EngineQueue) => Promise<T>) {
    const server = new Server();
    const { queue } = await start(server, isInline);
    const ids = (await queue.enqueue('a', inputs)).map(({ id }) => id!);
    const prepared = await prepare(queue);
    await queue.stop();
    const next = await start(server, isInline);
    next.load.uncommitted = next.load.peakUncommitted = 0;
    return { ...next, ids, prepared };
  }

  test('one call replaces many large tasks in several steps', async () => {
    const { queue, load } = await restarted(async () => {});
    const results = await queue.enqueue(
      'a',
      inputs.map(({ messageId }, index) => ({ messageId, payload: index, onDuplicate: 'replace' })),
    );
    expect(results).toMatchObject(inputs.map(() => ({ replaced: true })));
    expect(load.peakUncommitted).toBeLessThan(20 * MB);
    expect(await readyPayloads(queue, 'a')).toEqual([...inputs.keys()]);
  });

  test('the steps of a call grow again after its large tasks', async () => {
    const { queue, store } = await restarted(async () => {});
    const commit = vi.spyOn(store, 'commit');
    const replacements = inputs.slice(0, 40).map(({ messageId }) => ({ messageId, onDuplicate: 'replace' as const }));
    await queue.enqueue(
      'a',
      [...replacements, ...times(960, () => ({}))].map((task) => ({ ...task, payload: 0 })),
    );
    expect(commit.mock.calls.length).toBeLessThan(15);
  });

  test('a producer can repeat a call that took several steps, also after a failure between them', async () => {
    const { queue, load, store } = await restarted(async () => {});
    const tasks = inputs.flatMap(({ messageId }, index) => [
      { topic: 'a', messageId, payload: index, onDuplicate: 'replace' as const },
      { topic: 'b', payload: index },
    ]);
    const call = () => queue.enqueueMany(tasks, { producer: { id: 'p', sequence: 0 } });
    const { commit } = store;
    let commits = 0;
    store.commit = (changes, trimmed) =>
      changes.length > 0 && ++commits === 2
        ? Promise.reject(new StoreUnavailableError('full'))
        : commit(changes, trimmed);
    await expect(call()).rejects.toMatchObject({ code: 'outcome-unknown' });
    const results = await call();
    expect(await call()).toEqual(results);
    expect(load.peakUncommitted).toBeLessThan(20 * MB);
    for (const topic of ['a', 'b']) expect(await readyPayloads(queue, topic)).toEqual([...inputs.keys()]);
  });

  test('one call releases many large tasks with new payloads in several steps', async () => {
    const { queue, load, prepared } = await restarted(leaseAll);
    const { release } = await queue.settle({ release: prepared.map((lease) => ({ ...lease, payload: 1 })) });
    expect(release).toMatchObject(prepared.map(() => ({ ok: true })));
    expect(load.peakUncommitted).toBeLessThan(20 * MB);
  });

  test('a redrive by ids works in several steps, and keeps its limit', async () => {
    const { queue, load, ids } = await restarted(async (queue) =>
      queue.settle({ nack: (await leaseAll(queue)).map((lease) => ({ ...lease, dead: true })) }),
    );
    expect(await queue.redrive('a', { ids, limit: 150 })).toEqual({ redriven: 150, refused: [] });
    expect(load.peakUncommitted).toBeLessThan(20 * MB);
  });

  test.each(['oldest', 'newest'] as const)(
    'concurrent lists share a budget, and miss no task (%s first)',
    async (order) => {
      const { queue, load, ids } = await restarted(async () => {});
      const list = async () =>
        (await allPages((from) => queue.tasks('a', { order, ...from }))).flatMap(({ tasks }) =>
          tasks.map(({ id }) => id),
        );
      for (const found of await Promise.all(Array.from({ length: 20 }, list)))
        expect(found).toEqual(order === 'oldest' ? ids : ids.toReversed());
      expect(load.peakBytes).toBeLessThan(40 * MB);
    },
  );
});

test('why reads only a step of the large tasks that block a topic', async () => {
  const server = new Server();
  const first = await start(server);
  await first.queue.enqueue('a', Array(100).fill({ payload }));
  for (let left = 100; left > 0;) {
    const nack = (await first.queue.lease({ max: 100 })).map(({ leaseId }) => ({ leaseId, delayMs: 60_000 }));
    left -= (await first.queue.settle({ nack })).nack.length;
  }
  await first.queue.configure('a', { ordered: true });
  await first.queue.stop();
  const { queue, load } = await start(server);
  load.uncommitted = load.peakUncommitted = 0;
  expect((await queue.why('a')).blockers[0]).toMatchObject({ code: 'in-order', until: expect.any(Number) });
  expect(load.peakUncommitted).toBeLessThan(5 * MB);
});

test('a lease call reads only a few large tasks that it may not prefetch (Q10)', async () => {
  const server = new Server();
  const store = Object.assign(server.openStore({}), { largeBytes: Number.POSITIVE_INFINITY });
  const queue = await server.startOn(store, { cacheBytes: 0, scanner: false });
  onTestFinished(() => queue.stop());
  await fill(queue, namesOf('t', 40), 1, { payload: 'x'.repeat(1_000_000), maxAttempts: 1 });
  const reads = vi.spyOn(store, 'readRange');
  expect(await queue.lease({ max: 100, ahead: 100 })).toEqual([]);
  expect(reads.mock.calls.filter(([table]) => table === 'task').length).toBeLessThan(15);
});

test('reports that name one large task many times do not measure it each time in one step (Q10)', async () => {
  const { queue } = await started({ isTenantActive: () => true });
  await queue.enqueue('t', { payload: 1, metadata: { text: 'x'.repeat(8_000) } });
  const [{ leaseId }] = (await queue.lease()) as [LeasedTask];
  const [serializations, turn] = [vi.spyOn(JSON, 'stringify'), vi.spyOn(StepScheduler.prototype, 'turn')];
  await queue.settle({ extend: times(1_000, () => ({ leaseId, leaseMs: 60_000 })) });
  const [firstTurn] = turn.mock.invocationCallOrder;
  expect(serializations.mock.invocationCallOrder.filter((order) => order < firstTurn!).length).toBeLessThan(20);
});

/** Returns a function that gives the most changes of large tasks in one decision so far, also in aborted ones. */
function watchRewrites(): () => number {
  const [attempt, put] = [State.prototype.attempt, State.prototype.put];
  let [count, most] = [0, 0];
  vi.spyOn(State.prototype, 'attempt').mockImplementation(function (this: State, ...args) {
    count = 0;
    return attempt.apply(this, args);
  });
  vi.spyOn(State.prototype, 'put').mockImplementation(function (this: State, table, before, after) {
    if (sizeOf(before) >= payload.length) most = Math.max(most, ++count);
    put.call(this, table, before, after);
  });
  return () => most;
}

test('a call that moves two large tasks many times does so in steps (Q10)', async () => {
  const server = new Server();
  const { queue } = await start(server);
  await queue.enqueue(
    't',
    times(2, (at) => ({ payload: 0, messageId: `m${at}`, maxAttempts: 100 })),
  );
  const error = { name: 'Error', stack: 'x'.repeat(2_000) };
  for (let attempt = 0; attempt < 20; attempt++) {
    await nackAll(queue, await queue.lease({ max: 2 }), { reason: 'y'.repeat(1_000), error, delayMs: 0 });
    await server.pass(1_000);
  }
  const commits = vi.spyOn(MemoryStore.prototype, 'commit');
  const replacement = (at: number) => ({ payload: at, priority: at % 7, messageId: `m${at % 2}` });
  const results = await queue.enqueue(
    't',
    times(1_000, (at) => ({ ...replacement(at), onDuplicate: 'replace' as const })),
  );
  expect(results.filter((result) => 'replaced' in result && result.replaced)).toHaveLength(1_000);
  expect(commits.mock.calls.length).toBeGreaterThan(10);
  expect(payloadsOf(await queue.lease({ max: 9 })).toSorted()).toEqual([998, 999]);
});

test('a nack in an ordered topic does not exempt later reports from the limit of a step (Q10)', async () => {
  const { queue } = await start(new Server());
  await queue.configure('t', { ordered: true });
  await queue.enqueue(
    't',
    times(2, () => ({ payload })),
  );
  const [first, second] = (await queue.lease({ max: 2, maxPerTopic: 2 })) as [LeasedTask, LeasedTask];
  const mostRewrites = watchRewrites();
  await queue.settle({
    nack: [{ leaseId: formatLeaseToken('A'.repeat(22), parseLeaseToken(first.leaseId)!.place) }],
    extend: times(300, (at) => ({ leaseId: second.leaseId, leaseMs: 60_000 + at })),
  });
  expect(mostRewrites()).toBeLessThan(20);
});

test('calls that ask for the same large task measure it once (Q10)', async () => {
  const { queue } = await start(new Server());
  const { id } = await queue.enqueue('t', { payload: ','.repeat(100_000) });
  const measurements = vi.spyOn(Buffer, 'byteLength');
  await Promise.all(times(50, () => queue.task('t', id!)));
  expect(measurements.mock.calls.filter(([text]) => String(text).length > 100_000).length).toBeLessThan(5);
});

test("the later steps of a call wait in its tenant's queue (Q10)", async () => {
  const { queue } = await started();
  const turn = vi.spyOn(StepScheduler.prototype, 'turn');
  await queue.enqueueMany(namesOf('evil/', 1_000).map((topic) => ({ topic, payload: 1 })));
  expect(turn.mock.calls.filter(([name]) => name?.startsWith('evil/')).length).toBeGreaterThanOrEqual(4);
});

test.each([
  ['open tasks', 'task', {}],
  ['due delayed tasks', 'delayed', { delayMs: 1_000 }],
])('after a long turn of the event loop, each read of %s waits for a step (Q10)', async (_what, table, more) => {
  const server = await started();
  await fill(server.queue, namesOf('t', 20), 1, more);
  await server.queue.lease({ max: 20, leaseMs: 60_000 });
  await server.queue.stop();
  const [turn, read] = [vi.spyOn(StepScheduler.prototype, 'turn'), vi.spyOn(MemoryStore.prototype, 'readRange')];
  await server.start({ yieldToEventLoop: () => Promise.resolve() });
  await server.pass(2_000);
  const reads = read.mock.invocationCallOrder.filter((_, at) => read.mock.calls[at]![0] === table);
  expect(reads.length).toBeGreaterThanOrEqual(20);
  expect(turn.mock.calls.filter(([name]) => name?.startsWith('/t')).length).toBeGreaterThanOrEqual(20);
});

test('a decision stops at its limit even after a cache miss (Q10)', () => {
  const decide = vi.fn((index: number) => {
    throw index === 0 ? new CacheMiss([{ topic: 't' }]) : new DecisionTooLargeError();
  });
  expect(() => forAll([0, 1, 2, 3], decide)).toThrow(expect.any(CacheMiss));
  expect(decide).toHaveBeenCalledTimes(2);
});

test('a call reads no more large rows than it has reserved (Q10)', async () => {
  const server = new Server();
  const first = await start(server);
  const inputs = times(20, (at) => ({ payload, messageId: `m${at}` }));
  await first.queue.enqueue('t', inputs);
  await first.queue.stop();
  const { store, load } = meteredStore(server, true);
  const queue = await server.startOn(store, { cacheBytes: MB, isTenantActive: () => true });
  await queue.enqueue(
    't',
    inputs.map((input) => ({ ...input, payload: 1, onDuplicate: 'replace' as const })),
  );
  expect(load.peakBytes).toBeLessThan(MB);
});

test('calls that read many small tasks share the read budget (Q10)', async () => {
  const server = new Server();
  const first = await start(server);
  await first.queue.enqueue(
    't',
    times(1_000, () => ({ payload: 'x'.repeat(3_900) })),
  );
  const ack: { leaseId: string }[] = [];
  while (ack.length < 1_000) ack.push(...leasesOf(await first.queue.lease({ max: 1_000 })));
  await first.queue.stop();
  const { queue, load } = await start(server);
  await Promise.all(times(40, () => queue.settle({ ack })));
  expect(load.peakBytes).toBeLessThan(40 * MB);
});

test('topics load together with their batch only within a budget (Q10)', async () => {
  const [server, topics] = [await started(), namesOf('t', 10)];
  await fill(server.queue, topics, 400);
  for (const topic of topics) await server.queue.lease({ topics: [topic], max: 400, leaseMs: 3_600_000 });
  setKnobs({ readPoolBytes: 100_000 });
  const slowLoads = vi.spyOn(SlowLoads.prototype, 'start');
  const queue = await server.restart();
  for (const topic of topics) expect((await queue.topic(topic)).counts.leased).toBe(400);
  expect(slowLoads.mock.calls.length).toBeGreaterThan(5);
});

test('a call that has loaded its limit of large rows still loads small rows together', async () => {
  const server = new Server();
  const { queue } = await start(server);
  await queue.enqueue('large', { payload });
  await fill(queue, ['small'], 50);
  await queue.stop();
  const executions = vi.spyOn(Engine.prototype, 'execute');
  await (await start(server)).queue.topic('large');
  const engine = executions.mock.contexts.at(-1) as Engine;
  const keysOf = (topic: string, count: number) => times(count, (id) => ({ topic, tier: 5, id }));
  const decide = vi.fn(() => [
    engine.state.all('task', keysOf('large', 1)),
    engine.state.all('task', keysOf('small', 50)),
  ]);
  await engine.execute(decide, undefined, { maxBytes: 1_000 });
  expect(decide.mock.calls.length).toBeLessThan(6);
});
