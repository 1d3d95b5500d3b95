/** The history behind the dashboard's charts. */
import { expect, test } from 'vitest';
import { QueueError } from '../../src/core/errors.ts';
import { MERGES } from '../../src/engine/bindings.ts';
import { ScopedQueue } from '../../src/http/auth/scoped-queue.ts';
import { ackAll, leasesOf, tasksOf } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { Server, started } from './support/server.ts';

const HOUR = 3_600_000;
/** A step of the ring `1d`. A trend waits for its end. */
const STEP = 600_000;
const START = 480_000 * HOUR;
const RECORDING = { recordsHistory: true };

async function recording(): Promise<Server> {
  const server = new Server(START);
  await server.start(RECORDING);
  return server;
}

/** Enqueues tasks, lets them wait and run, and completes all but one. */
async function work(server: Server, topic: string, waitMs: number, runMs: number): Promise<void> {
  const { queue } = server;
  await queue.enqueue(topic, tasksOf(10));
  await server.pass(waitMs);
  const [failed, ...others] = leasesOf(await queue.lease({ topics: [topic], max: 10, worker: 'w' }));
  await server.pass(runMs);
  await queue.settle({ ack: others, nack: [{ ...failed!, dead: true }] });
}

/** A server that has done this `work` 25 hours ago, and has just started again. */
async function dayAfterWork(topic: string, waitMs: number, runMs: number): Promise<Server> {
  const server = await recording();
  await work(server, topic, waitMs, runMs);
  await server.pass(20_000);
  await server.restart(RECORDING, 25 * HOUR);
  return server;
}

const trendOf = async ({ queue }: Server, name: string) =>
  (await queue.trends()).trends.find(({ scope }) => scope === name)!;

/** The calls of a cluster that the history does not depend on. */
function otherCallsTo({ queue: { enqueue, task, topic } }: Server) {
  return { enqueue, task, topic, hasOwner: () => true, rescue: async () => [] };
}

const sum = (series: readonly (number | null)[]): number =>
  series.reduce<number>((sum, value) => sum + (value ?? 0), 0);
const highest = (series: readonly (number | null)[]): number => Math.max(...series.map((value) => value ?? 0));

test('records rates, backlog and durations for all topics, a prefix and a topic, and keeps them over a restart', async () => {
  const server = await recording();
  await work(server, 'mail/a', 4_000, 500);
  await server.queue.enqueue('other', [{ payload: 1 }, { payload: 2, delayMs: HOUR }]);
  expect((await server.queue.workers()).workers).toMatchObject([{ completed: 9, failed: 1, recentTopics: ['mail/a'] }]);
  await server.pass(20_000);
  await server.restart(RECORDING);
  await server.pass(20_000);
  for (const span of ['5m', '1h', '1d', '7d'] as const) {
    for (const [scope, enqueued, ready] of [
      ['*', 12, 1],
      ['mail/*', 10, 0],
      ['mail/a', 10, 0],
    ] as const) {
      const history = await server.queue.history(scope, { span });
      const events = [history.enqueued, history.completed, history.failed, history.deadLettered];
      expect(events.map(sum), `${scope} ${span}`).toEqual([enqueued, 9, 1, 1]);
      expect([history.ready.at(-1), history.dead.at(-1)]).toEqual([ready, 1]);
      expect(Math.abs(highest(history.waitMs.p95) / 4_000 - 1)).toBeLessThan(0.13);
      expect(Math.abs(highest(history.runMs.p50) / 500 - 1)).toBeLessThan(0.13);
    }
  }
});

test.each([
  ['ack', 20, 20],
  ['nack', 20, 20],
  ['ack', 60_000, 3_000],
] as const)(
  'an %s with a ranMs of %i, three seconds after the lease, counts as a run of %i ms',
  async (kind, ranMs, runMs) => {
    const server = await recording();
    await server.queue.enqueue('sms', { payload: 1 });
    const [task] = await server.queue.lease({ topics: ['sms'], max: 1 });
    await server.pass(3_000);
    await server.queue.settle({ [kind]: [{ leaseId: task!.leaseId, ranMs }] });
    await server.pass(20_000);
    const history = await server.queue.history('sms', { span: '5m' });
    expect(Math.abs(highest(history.runMs.p50) / runMs - 1)).toBeLessThan(0.13);
  },
);

test('counts tasks that expire', async () => {
  const server = await recording();
  await server.queue.enqueue('codes', [...tasksOf(3, { ttlMs: 5_000 }), { payload: 1 }]);
  await server.pass(40_000);
  const { expired, failed } = await server.queue.history('codes', { span: '5m' });
  expect([sum(expired), sum(failed)]).toEqual([3, 0]);
});

test('does not count a dead letter again when its retention ends', async () => {
  const server = await recording();
  await server.queue.configure('mail', { deadRetentionMs: 300_000 });
  await work(server, 'mail', 0, 0);
  await server.pass(400_000);
  const { expired, deadLettered, dead } = await server.queue.history('mail', { span: '1h' });
  expect([sum(deadLettered), sum(expired), dead.at(-1)]).toEqual([1, 0, 0]);
});

test('the counts of a worker cover a whole minute, also early in an interval', async () => {
  const server = await recording();
  for (let round = 0; round < 14; round++) await work(server, 'steady', 0, 5_000);
  // Nine tasks succeed every five seconds, and the minute includes both of its ends.
  expect((await server.queue.workers()).workers).toMatchObject([{ completed: 13 * 9, failed: 13 }]);
});

test('an idle queue writes once in five minutes, and only a stopped one leaves a gap', async () => {
  const server = await recording();
  await server.queue.enqueue('stuck', { payload: 1 });
  await server.pass(30_000);
  const before = server.store.commits;
  await server.pass(15 * 60_000);
  expect(server.store.commits - before).toBe(3);
  const { ready, enqueued } = await server.queue.history('stuck', { span: '5m' });
  expect([new Set(ready), new Set(enqueued)]).toEqual([new Set([1]), new Set([0])]);
  await server.restart(RECORDING, 20 * 60_000);
  await server.pass(30_000);
  expect((await server.queue.history('stuck')).ready.slice(-20)).toEqual([...Array(18).fill(null), 1, 1]);
});

test.each([2, 20])('an outage of %i minutes is a gap from its beginning, not idle time', async (minutes) => {
  const server = await recording();
  await server.queue.enqueue('stuck', { payload: 1 });
  await server.pass(30_000);
  await server.restart(RECORDING, minutes * 60_000);
  await server.pass(31_000);
  const { ready } = await server.queue.history('stuck');
  expect(ready.slice(ready.indexOf(1))).toEqual([1, ...Array(2 * minutes - 1).fill(null), 1, 1]);
});

test('Q10: among thousands of topics it keeps the busy one, and the sums stay exact', async () => {
  const server = await recording();
  await work(server, 'mail/busy', 10_000, 10);
  await Promise.all(times(1_500, (host) => server.queue.enqueue(`crawl/${host}/x`, { payload: 1 })));
  await work(server, 'mail/busy', 10, 10);
  await server.pass(20_000);
  const enqueued = async (scope: string) => sum((await server.queue.history(scope)).enqueued);
  expect([await enqueued('*'), await enqueued('crawl/*'), await enqueued('mail/busy')]).toEqual([1_520, 1_500, 20]);
  for (const { value } of await server.store.scan('history', null, 100))
    expect(JSON.parse(value).length).toBeLessThanOrEqual(40);
});

test('counts an enqueue that ends after the interval of its call was recorded', async () => {
  const server = await recording();
  await server.queue.enqueue('mail', { payload: 1 });
  const read = server.store.read.bind(server.store);
  server.store.read = async (table, keys) => {
    if (table === 'message') await new Promise<void>((resolve) => server.clock.environment.timer(15_000, resolve));
    return read(table, keys);
  };
  const slow = server.queue.enqueue('mail', { payload: 2, messageId: 'slow' });
  await server.settle();
  await server.pass(40_000);
  await slow;
  expect(sum((await server.queue.history('mail')).enqueued)).toBe(2);
});

test('does not count a refused commit', async () => {
  const server = await recording();
  await server.queue.enqueue('mail', { payload: 1 });
  server.store.isFailing = true;
  await expect(server.queue.enqueue('mail', [{ payload: 2 }, { payload: 3, delayMs: 1 }])).rejects.toThrow();
  server.store.isFailing = false;
  await server.pass(20_000);
  expect(sum((await server.queue.history('mail')).enqueued)).toBe(1);
});

test('adds up the events and the backlogs of several servers', async () => {
  const [first, second] = [new Server(START), new Server(START)];
  const both = () => [first.queue, second.queue];
  await second.start();
  await first.start({
    ...RECORDING,
    cluster: {
      ...otherCallsTo(second),
      recentEvents: async (request) =>
        MERGES.recentEvents(await Promise.all(both().map((queue) => queue.recentEvents(request))), request),
      backlogs: async (request) =>
        MERGES.backlogs(await Promise.all(both().map((queue) => queue.backlogs(request))), request),
    },
  });
  await work(first, 'mail/a', 10, 10);
  await work(second, 'mail/b', 10, 10);
  await second.pass(20_000);
  await first.pass(20_000);
  const { completed, dead } = await first.queue.history('mail/*');
  expect([sum(completed), dead.at(-1)]).toEqual([18, 2]);
});

/** Enqueues a task in each interval. */
async function stayBusy(server: Server, intervals: number): Promise<void> {
  for (let interval = 0; interval < intervals; interval++) {
    await server.queue.enqueue('mail', { payload: 1 });
    await server.pass(10_000);
  }
}

test('a cached history does not show the time since its read as idle', async () => {
  const server = await recording();
  await stayBusy(server, 3);
  // After a slow read, the next caller gets the cached rows.
  const read = server.store.read.bind(server.store);
  server.store.read = async (table, keys) => {
    server.store.read = read;
    await new Promise<void>((resolve) => server.clock.environment.timer(100, resolve));
    return read(table, keys);
  };
  const slow = server.queue.history('*', { span: '5m' });
  await server.settle();
  await server.pass(100);
  await slow;
  await stayBusy(server, 5);
  const { enqueued } = await server.queue.history('*', { span: '5m' });
  expect(enqueued.slice(-2)).toEqual([1, 1]);
});

test('the history does not show the time as idle in which the recorder cannot reach a server', async () => {
  const [server, peer] = [new Server(START), await started()];
  let isReachable = true;
  await server.start({
    ...RECORDING,
    cluster: {
      ...otherCallsTo(peer),
      recentEvents: async (request) =>
        isReachable && server.queue ? server.queue.recentEvents(request) : Promise.reject(new QueueError('not-owner')),
      backlogs: (request) => server.queue.backlogs(request),
    },
  });
  await stayBusy(server, 3);
  isReachable = false;
  const latest = async () => (await server.queue.history('*', { span: '5m' })).enqueued.slice(-2);
  await stayBusy(server, 4);
  expect(await latest()).toEqual([1, 1]);
  await stayBusy(server, 12);
  expect(await latest()).toEqual([null, null]);
});

test('tells what got slower since yesterday, and shows a key only its own topics', async () => {
  const server = await recording();
  for (const runMs of [100, 3_000]) {
    await server.restart(RECORDING, 25 * HOUR);
    await work(server, 'mail/a', 10, runMs);
    await work(server, 'other', 10, 100);
    await server.pass(20_000);
  }
  const { trends } = await new ScopedQueue(server.queue, ['mail/']).trends();
  expect(trends.map(({ scope }) => scope)).toEqual(['mail/*', 'mail/a']);
  expect(trends[1]!.recent.runMs! / trends[1]!.yesterday.runMs!).toBeGreaterThan(20);
});

test('compares a slow tenant that was not recorded yesterday with its prefix, unless a key may not see that', async () => {
  const server = await dayAfterWork('hooks/first', 10, 100);
  await work(server, 'hooks/second', 10, 30_000);
  await server.pass(20_000);
  const trend = await trendOf(server, 'hooks/second');
  expect(trend.baseline).toBe('hooks/*');
  expect(trend.recent.runMs! / trend.yesterday.runMs!).toBeGreaterThan(200);
  expect(await new ScopedQueue(server.queue, ['hooks/second']).trends()).toEqual({ trends: [] });
});

test('compares with the same time yesterday, not with a nightly batch; and a weekday job with its last run', async () => {
  const server = await recording();
  const later = async (hours: number): Promise<void> => {
    await server.pass(20_000);
    await server.restart(RECORDING, hours * HOUR);
  };
  const mails = async (waitMs: number): Promise<void> => {
    for (let round = 0; round < 20; round++) await work(server, 'mail', waitMs, 10);
  };
  await work(server, 'weekdays', 0, 45_000);
  await later(42);
  await mails(5_000);
  await later(6);
  await mails(100);
  await later(24);
  await mails(4_000);
  await work(server, 'weekdays', 0, 45_000);
  await server.pass(20_000);
  const { trends } = await server.queue.trends();
  const [mail, weekdays] = ['mail', 'weekdays'].map((name) => trends.find(({ scope }) => scope === name)!);
  expect(mail!.recent.waitMs! / mail!.yesterday.waitMs!).toBeGreaterThan(30);
  expect(weekdays).toMatchObject({ baseline: 'weekdays', yesterday: { runMs: weekdays!.recent.runMs } });
});

test('takes a few slow attempts among many for chance', async () => {
  const server = await dayAfterWork('mail', 0, 100);
  const trendAfter = async (rounds: number, runMs: number) => {
    for (let round = 0; round < rounds; round++) await work(server, 'mail', 0, runMs);
    await server.pass(20_000);
    return trendOf(server, 'mail');
  };
  await trendAfter(12, 100);
  const { recent, slowdowns } = await trendAfter(1, 5_000);
  expect([recent.runMs! > 4_000, slowdowns]).toEqual([true, []]);
  expect((await trendAfter(2, 5_000)).slowdowns).toMatchObject([{ measure: 'runMs', percentile: 95 }]);
});

test('shows a slowdown, although the fast attempts before it outnumber the slow ones by far', async () => {
  const server = await dayAfterWork('mail', 0, 100);
  for (let round = 0; round < 300; round++) await work(server, 'mail', 0, 100);
  await server.pass(600_000);
  for (let round = 0; round < 10; round++) await work(server, 'mail', 0, 10_000);
  await server.pass(STEP);
  const { recent } = await trendOf(server, 'mail');
  expect(recent.runMs).toBeGreaterThan(8_000);
});

test.each([
  ['shows a slowdown that lets only a few attempts end', 50, true],
  ['does not judge a finished job by its stragglers', 0, false],
])('%s', async (_, waiting, isSlower) => {
  const server = await dayAfterWork('mail', 0, 100);
  for (let round = 0; round < 30; round++) await work(server, 'mail', 0, 100);
  await server.pass(600_000);
  if (waiting > 0) await server.queue.enqueue('mail', tasksOf(waiting));
  await work(server, 'mail', 0, 20_000);
  await server.pass(STEP);
  const { recent } = await trendOf(server, 'mail');
  expect(recent.runMs! > 1_000).toBe(isSlower);
});

/** Some tasks in each minute, and at the full hour a batch that runs for 20 s. */
async function withHourlyBatch(server: Server, minutes: number, runMs: number): Promise<void> {
  for (let minute = 0; minute < minutes; minute++) {
    const end = server.clock.environment.now() + 60_000;
    const isBatch = minute % 60 === 0;
    await server.queue.enqueue('jobs', tasksOf(isBatch ? 40 : 15));
    const leased = await server.queue.lease({ topics: ['jobs'], max: 100 });
    await server.pass(isBatch ? 20_000 : runMs);
    await ackAll(server.queue, leased);
    await server.pass(end - server.clock.environment.now());
  }
}

test.each([
  ['causes no slowdown while it runs', 61, 100, 1],
  ['causes no slowdown after its step', 71, 100, 1],
  ['hides no slowdown of the other tasks', 31, 15_000, 150],
])('a batch in each hour %s', async (_, minutes, runMs, factor) => {
  const server = await recording();
  await withHourlyBatch(server, 120, 100);
  await server.restart(RECORDING, 22 * HOUR);
  await withHourlyBatch(server, minutes, runMs);
  const { recent, yesterday } = await trendOf(server, 'jobs');
  expect(recent.runMs! / yesterday.runMs! / factor).toBeCloseTo(1, 0);
});

test('counts a finished job in whole hours, so that it may start earlier than yesterday', async () => {
  const server = await recording();
  for (const lateMs of [STEP, 0]) {
    await server.pass(lateMs);
    for (const [rounds, runMs] of [
      [30, 10],
      [12, 5_000],
    ] as const) {
      for (let round = 0; round < rounds; round++) await work(server, 'job', 0, runMs);
      await server.pass(STEP);
    }
    const restartAt = lateMs > 0 ? START + 24 * HOUR : START + 25 * HOUR + STEP;
    await server.restart(RECORDING, restartAt - server.clock.now);
  }
  const { recent, yesterday } = await trendOf(server, 'job');
  expect([recent.completed, recent.runMs]).toEqual([yesterday.completed, yesterday.runMs]);
});

test('compares a nightly job hours after its run, and forgets a slow hour of a topic that has recovered', async () => {
  const server = await recording();
  for (const [hoursLater, runMs, topics] of [
    [1, 100, ['nightly', 'steady']],
    [24, 3_000, ['nightly', 'steady']],
    [6, 100, ['steady']],
  ] as const) {
    await server.restart(RECORDING, hoursLater * HOUR);
    for (const topic of topics) await work(server, topic, 10, runMs);
    await server.pass(20_000);
  }
  const { trends } = await server.queue.trends();
  const slower = trends.map(({ scope, recent, yesterday }) => [scope, recent.runMs! > 2 * yesterday.runMs!]);
  expect(Object.fromEntries(slower)).toEqual({ '*': false, nightly: true, steady: false });
});

const enqueueInEach = (server: Server, count: number, nameOf: (index: number) => string, tasks = 1) =>
  Promise.all(times(count, (index) => server.queue.enqueue(nameOf(index), tasksOf(tasks))));

test('counts a burst that comes after more small topics than an interval has room for', async () => {
  const server = await recording();
  await enqueueInEach(server, 1_100, (host) => `crawl/${host}`);
  await server.queue.enqueue('mail', tasksOf(50));
  await enqueueInEach(server, 1_100, (host) => `other/${host}`);
  await server.pass(20_000);
  expect(sum((await server.queue.history('mail')).enqueued)).toBe(50);
});

test('a topic that becomes the busiest in the middle of a step is counted in full', async () => {
  const server = await recording();
  await enqueueInEach(server, 25, (tenant) => `tenant/${tenant}`, 30);
  for (let interval = 0; interval < 8; interval++) {
    await server.pass(10_000);
    await server.queue.enqueue('batch', tasksOf(10));
  }
  await server.pass(20_000);
  for (const span of ['1d', '7d'] as const) {
    const { enqueued, ready } = await server.queue.history('batch', { span });
    expect([sum(enqueued), ready.at(-1)], span).toEqual([80, 80]);
  }
});

test('short prefixes that have become quiet make room for a busy longer one', async () => {
  const server = await recording();
  await enqueueInEach(server, 25, (tenant) => `${tenant}/once`);
  await server.pass(60_000);
  await server.queue.enqueue('hooks/acme/paid', tasksOf(10));
  await server.pass(20_000);
  expect(sum((await server.queue.history('hooks/acme/*')).enqueued)).toBe(10);
});

test('gives charts to a topic and a prefix that become the busiest, but not to those that only equal the others', async () => {
  const server = await recording();
  const steady = times(20, (index) => [`steady-${index}/a`, 2] as const);
  for (let interval = 0; interval < 24; interval++) {
    const late = [['busiest/a', 6] as const, ['equal/a', interval % 6 === 0 ? 4 : 2] as const];
    const rates = interval < 6 ? steady : [...steady, ...late];
    await Promise.all(rates.map(([topic, count]) => server.queue.enqueue(topic, tasksOf(count))));
    await server.pass(10_000);
  }
  await server.pass(1_000);
  const enqueued = async (scope: string, span: '5m' | '1h') => (await server.queue.history(scope, { span })).enqueued;
  for (const scope of ['busiest/a', 'busiest/*']) {
    expect((await enqueued(scope, '5m')).slice(-12), scope).toEqual(Array(12).fill(6));
    expect((await enqueued(scope, '1h')).slice(-4), scope).toEqual(Array(4).fill(18));
  }
  expect(sum(await enqueued('equal/a', '5m'))).toBe(0);
  await server.queue.stop();
});

test('a busy topic keeps its chart when it gets so slow that all others have more events', async () => {
  const server = await recording();
  await server.queue.enqueue('slow', tasksOf(100));
  for (let interval = 0; interval < 30; interval++) {
    await enqueueInEach(server, 25, (tenant) => `tenant-${tenant}`, 6);
    const tasks = await server.queue.lease({ topics: ['slow'], max: 2 });
    await server.pass(9_000);
    await ackAll(server.queue, tasks);
    await server.pass(1_000);
  }
  await server.pass(1_000);
  expect((await server.queue.history('slow', { span: '5m' })).completed).toEqual(Array(30).fill(2));
});

test('a topic with the most new tasks keeps its chart when its workers stop', async () => {
  const server = await recording();
  for (let interval = 0; interval < 12; interval++) {
    await enqueueInEach(server, 25, (tenant) => `tenant/${tenant}`, 4);
    await server.queue.enqueue('stopped', tasksOf(6));
    await ackAll(server.queue, await server.queue.lease({ topics: ['tenant/*'], max: 100 }));
    await server.pass(10_000);
  }
  await server.pass(1_000);
  for (const span of ['5m', '1h', '1d', '7d'] as const)
    expect(sum((await server.queue.history('stopped', { span })).enqueued), span).toBe(72);
});

test("yesterday's busiest topic keeps its chart and its trend, also when it is the quietest of thousands", async () => {
  const server = await dayAfterWork('mail', 10, 10);
  const crowd = (name: string) => enqueueInEach(server, 600, (tenant) => `${name}-${tenant}`, 5);
  await crowd('early');
  await server.pass(30_000);
  await crowd('before');
  await server.queue.enqueue('mail', tasksOf(1));
  await crowd('after');
  const [task] = await server.queue.lease({ topics: ['mail'] });
  await server.pass(500);
  await server.queue.settle({ ack: [{ leaseId: task!.leaseId }] });
  await server.pass(20_000);
  const { enqueued, completed } = await server.queue.history('mail', { span: '5m' });
  expect([sum(enqueued), sum(completed)]).toEqual([1, 1]);
  const trend = await trendOf(server, 'mail');
  expect(trend.recent.runMs! / trend.yesterday.runMs!).toBeGreaterThan(20);
});
