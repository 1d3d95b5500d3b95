import { expect, test, vi } from 'vitest';
import { Feeder } from '../../../src/engine/parking/feeder.ts';
import { NO_REPAIRS } from '../../../src/engine/scanner-protocol.ts';
import { Scheduler } from '../../../src/engine/scheduling/scheduler.ts';
import { TimerQueue } from '../../../src/engine/scheduling/timer-queue.ts';
import { IsolatingJob } from '../../../src/engine/services/isolating-job.ts';
import { OpenTasks } from '../../../src/engine/state/open-tasks.ts';
import { Residents } from '../../../src/engine/state/residents.ts';
import { PartitionUnavailableError, StoreDamagedError, StoreUnavailableError } from '../../../src/storage/store.ts';
import { DELAYED_TIER } from '../../../src/storage/tables.ts';
import { inCluster, ROOMY } from '../../simulation/story.ts';
import { ackAll } from '../../support/queue.ts';
import { NO_ROOM, namesOf } from '../support/parking.ts';
import { FaultyStore, Server, started } from '../support/server.ts';

const SCANNER = { rowsPerSecond: 100, intervalMs: 60_000 };

async function serverWith(topics: number) {
  const { server, queue } = await started({ scanner: SCANNER });
  await Promise.all(Array.from({ length: topics }, (_, index) => queue.enqueue(`t/${index}`, { payload: index })));
  return server;
}

/** Makes the first system timer of a timer queue never fire. */
function loseFirstTimer(server: Server, timers: Scheduler['timers'], name: keyof Scheduler['timers']): void {
  const { now, timer } = server.clock.environment;
  const original = timers[name];
  const lossy = new TimerQueue<string>({ now, timer: vi.fn(timer).mockReturnValueOnce(() => {}) }, (topics) => {
    for (const topic of topics) original.set(topic, now());
  });
  Object.assign(timers, { [name]: lossy });
}

test('a pass stays within its budget of rows, and the next pass waits for the interval', async () => {
  const { server, queue } = await serverWith(1_000);
  expect((await queue.cursors('t/0')).scanner).toEqual({ lastPass: null, repairs: NO_REPAIRS, lastRepairAt: null });
  await server.pass(80_000);
  const { lastPass, repairs } = (await queue.cursors('t/0')).scanner;
  // The scanner reads three rows for each active log: its checkpoint, its index entry, and the owner's checkpoint.
  // Each of the five full pages also reads the first row of the next page.
  expect(queue.status().scannedRows).toBe(3_005);
  expect(lastPass!.finishedAt - lastPass!.startedAt).toBe(30_050);
  expect(repairs).toEqual(NO_REPAIRS);
  await server.pass(60_000);
  expect((await queue.cursors('t/0')).scanner.lastPass!.startedAt).toBe(lastPass!.finishedAt + SCANNER.intervalMs);
});

test('on Cassandra, the budget also covers topics that have only settings', () => {
  const budgets = { ...ROOMY.budgets, recordsHistory: false, scanner: SCANNER };
  return inCluster({ ...ROOMY, shards: 2, servers: 1, budgets }, async ({ queue, loop }) => {
    await Promise.all(namesOf('t/', 600).map((topic) => queue.pause(topic)));
    await loop.sleep(25_000);
    const { lastPass } = (await queue.cursors('t/0000')).scanner;
    expect(lastPass!.finishedAt - lastPass!.startedAt).toBeGreaterThanOrEqual(4_000);
  });
});

test.each([
  ['ascending', (index: number) => index],
  ['descending', (index: number) => 99_999 - index],
  ['scattered', (index: number) => (index * 7_919) % 100_000],
])('new topics with %s names do not prolong a pass, and the next pass reads them', async (_order, numberOf) => {
  const { server, queue } = await serverWith(500);
  await queue.enqueue('z', { payload: 0 });
  await server.pass(10_000);
  const nameOf = (index: number) => `u/${String(numberOf(index)).padStart(5, '0')}`;
  for (let second = 0; second < 16; second++) {
    await server.pass(1_000);
    await queue.enqueueMany(Array.from({ length: 200 }, (_, at) => ({ topic: nameOf(200 * second + at), payload: 0 })));
  }
  expect((await queue.cursors('z')).scanner.lastPass).not.toBeNull();
  const { scannedRows } = queue.status();
  await server.pass(SCANNER.intervalMs + 120_000);
  expect(queue.status().scannedRows - scannedRows).toBeGreaterThanOrEqual(3 * (501 + 16 * 200));
});

test('on Cassandra, new topics do not prolong a pass from one slice to the next', () => {
  const budgets = { ...ROOMY.budgets, recordsHistory: false, scanner: SCANNER };
  return inCluster({ ...ROOMY, shards: 16, servers: 1, budgets }, async ({ queue, loop }) => {
    const add = (topics: readonly string[]) => queue.enqueueMany(topics.map((topic) => ({ topic, payload: 0 })));
    await add(namesOf('old/', 100));
    await loop.sleep(10_000);
    for (let second = 0; second < 40; second++) await Promise.all([add(namesOf(`${second}/`, 30)), loop.sleep(1_000)]);
    expect((await queue.cursors('old/0000')).scanner.lastPass).not.toBeNull();
  });
});

test('a pass goes on after a restart where it was', async () => {
  const server = await serverWith(1_000);
  await server.pass(25_000);
  const queue = await server.restart({ scanner: SCANNER });
  await server.pass(60_000);
  expect(queue.status().scannedRows).toBe(3 * (1_000 - 2 * 199) + 3);
  expect((await queue.cursors('t/0')).scanner.lastPass).not.toBeNull();
});

test('a store that fails delays the pass, and causes no repair', async () => {
  const { server, queue, store } = await serverWith(1);
  await queue.lease({ leaseMs: 1_000 });
  store.isFailing = true;
  await server.pass(120_000);
  store.isFailing = false;
  await server.pass(120_000);
  expect((await queue.cursors('t/0')).scanner).toMatchObject({ lastPass: {}, repairs: NO_REPAIRS });
  expect((await queue.topic('t/0')).counts.ready).toBe(1);
});

test('the scanner loads an active topic that a start has skipped', async () => {
  const server = await serverWith(1);
  await server.queue.stop();
  const page = vi.spyOn(server.tables, 'active').mockReturnValue({ entries: [], next: null });
  const queue = await server.start({ scanner: SCANNER });
  page.mockRestore();
  expect(await queue.lease()).toEqual([]);
  await server.pass(20_000);
  expect(await queue.lease()).toHaveLength(1);
  expect(queue.status().repairs).toBe(1);
});

test('a retry that its queue has lost holds up no other topic, and the scanner restores it', async () => {
  const { server, queue } = await serverWith(1);
  const [task] = await queue.lease();
  const track = vi.spyOn(OpenTasks.prototype, 'track');
  track.mockImplementation(function (this: OpenTasks, _, after, __, undo) {
    this.set(after.id, Number.POSITIVE_INFINITY, undo);
  });
  await queue.settle({ release: [{ leaseId: task!.leaseId }] });
  track.mockRestore();
  await queue.enqueue('other', { payload: 1 });
  expect(await queue.lease({ leaseMs: 600_000 })).toMatchObject([{ topic: 'other' }]);
  await server.pass(20_000);
  expect(await queue.lease()).toMatchObject([{ topic: 't/0' }]);
  expect(queue.status().repairs).toBe(1);
});

test('the scanner recovers a lost wake-up of a parked topic in memory', async () => {
  const server = await serverWith(1);
  await server.queue.pause('t/0');
  const queue = await server.restart({ ...NO_ROOM, scanner: SCANNER });
  expect(await queue.lease({ topics: ['t/*'] })).toEqual([]);
  const offer = vi.spyOn(Scheduler.prototype, 'offer').mockImplementation(() => {});
  vi.spyOn(Residents.prototype, 'evict').mockImplementation(() => {});
  await queue.resume('t/0');
  offer.mockRestore();
  expect(await queue.lease({ topics: ['t/*'] })).toEqual([]);
  await server.pass(20_000);
  expect(await queue.lease({ topics: ['t/*'] })).toHaveLength(1);
  expect(queue.status().repairs).toBe(1);
});

test('the scanner recovers a lost wake-up of an evicted topic with a limit and a distant timer', async () => {
  const { server, queue } = await started({ ...NO_ROOM, scanner: SCANNER });
  await queue.configure('t/*', { paused: true, minIntervalMs: 1_000 });
  await queue.enqueue('t/0', { payload: 1, ttlMs: 86_400_000 });
  expect(await queue.lease({ topics: ['t/*'] })).toEqual([]);
  const wake = vi.spyOn(Feeder.prototype, 'onSettingsChanged').mockResolvedValue();
  await queue.resume('t/*');
  wake.mockRestore();
  expect(await queue.lease({ topics: ['t/*'] })).toEqual([]);
  await server.pass(20_000);
  expect(await queue.lease({ topics: ['t/*'] })).toHaveLength(1);
  expect(queue.status().repairs).toBe(1);
});

test('a slow warm-up after a takeover causes no repair', async () => {
  const server = new Server();
  let isOwner = true;
  const { environment } = server.clock;
  const store: FaultyStore = Object.assign(new FaultyStore(server.tables, environment.now), { owns: () => isOwner });
  const queue = await server.startOn(store, { scanner: false });
  await queue.enqueue('t', { payload: 1, delayMs: 1_000 });
  queue.releaseShards(() => (isOwner = false));
  await server.pass(10_000);
  isOwner = true;
  store.holdRanges();
  const entering = queue.loadShards([0]);
  await server.settle();
  const scanned = { topic: 't', tier: DELAYED_TIER, isUnindexed: false, stalledIds: [], isCursorStuck: false };
  const rescuing = queue.rescue([scanned]);
  await server.pass(10_000);
  store.answerRange();
  await entering;
  await rescuing;
  expect(queue.status().repairs).toBe(0);
});

test('the scanner recovers a topic that the warm-up has left parked', async () => {
  const server = await serverWith(1);
  const admit = vi.spyOn(Scheduler.prototype, 'admit').mockReturnValue();
  const queue = await server.restart({ scanner: SCANNER });
  admit.mockRestore();
  await server.pass(20_000);
  expect(await queue.lease()).toHaveLength(1);
  expect(queue.status().repairs).toBe(1);
});

test('after one repair, a lost system timer delays no further lease', async () => {
  const server = await serverWith(1);
  const setTimers = vi.spyOn(Scheduler.prototype, 'setTimers');
  await server.queue.resume('t/0');
  const { timers } = setTimers.mock.contexts[0] as Scheduler;
  setTimers.mockRestore();
  loseFirstTimer(server, timers, 'tasks');
  for (const ms of [30_000, 2_000]) {
    await server.queue.lease({ leaseMs: 1_000 });
    await server.pass(ms);
    expect(server.queue.status()).toMatchObject({ leased: 0, repairs: 1 });
  }
});

test('a cancelled delayed task causes no repair after a restart', async () => {
  const server = await serverWith(1);
  await server.queue.cancel('t/0', (await server.queue.enqueue('t/0', { payload: 1, delayMs: 1_000 })).id!);
  const queue = await server.restart({ scanner: SCANNER });
  await queue.enqueue('t/0', { payload: 2, delayMs: 600_000 });
  await server.pass(120_000);
  expect(queue.status().repairs).toBe(0);
});

test('the scanner recovers the timer of a delayed task in a topic that keeps changing', async () => {
  const server = await serverWith(1);
  const set = vi.spyOn(TimerQueue.prototype, 'set').mockReturnValue();
  await server.queue.enqueue('t/0', { payload: 1, delayMs: 1_000 });
  set.mockRestore();
  for (let second = 0; second < 20; second++) {
    await server.queue.enqueue('t/0', { payload: 2 });
    await server.pass(1_000);
  }
  expect(server.queue.status()).toMatchObject({ delayed: 0, repairs: 1 });
});

test('a query for one leased task costs a pass as much as ten rows', async () => {
  const { server, queue } = await serverWith(50);
  await queue.lease({ max: 50, leaseMs: 3_600_000 });
  await server.pass(30_000);
  expect(queue.status().scannedRows).toBe(50 * (3 + 10));
});

test('a log with many leased tasks costs a pass a bounded number of rows', async () => {
  const { server, queue } = await serverWith(0);
  for (let call = 0; call < 4; call++) {
    await queue.enqueue('t/0', Array(1_000).fill({ payload: 1 }));
    await queue.lease({ max: 1_000, leaseMs: 3_600_000 });
  }
  await server.pass(30_000);
  expect((await queue.cursors('t/0')).scanner.lastPass).not.toBeNull();
  expect(queue.status().scannedRows).toBe(3 + 1_000);
});

test('the scanner counts a lost index entry, although loading its topic would return the stalled task', async () => {
  const server = await serverWith(1);
  await server.queue.lease({ leaseMs: 1_000 });
  await server.queue.stop();
  const pages = (['active', 'timers'] as const).map((index) =>
    vi.spyOn(server.tables, index).mockReturnValue({ entries: [], next: null }),
  );
  const queue = await server.start({ scanner: SCANNER });
  for (const page of pages) page.mockRestore();
  await server.pass(30_000);
  expect((await queue.cursors('t/0')).scanner.repairs).toEqual({ ...NO_REPAIRS, indexEntries: 1 });
  expect(await queue.lease()).toMatchObject([{ attempt: 2 }]);
});

test('the scanner restores the index entry of a topic that keeps changing', async () => {
  const { server, queue, store } = await serverWith(1);
  let isMissing = true;
  store.checkpoints.unindexed = async (logs) =>
    isMissing ? (await store.read('checkpoint', logs)).filter((row) => row !== null) : [];
  store.checkpoints.reindex = async () => {
    isMissing = false;
  };
  for (let second = 0; second < 20; second++) {
    await queue.enqueue('t/0', { payload: 2 });
    await server.pass(1_000);
  }
  expect({ isMissing, repairs: queue.status().repairs }).toEqual({ isMissing: false, repairs: 1 });
});

test('topics with unreadable tasks neither stop a pass nor count as repaired', async () => {
  const server = await serverWith(3);
  await server.queue.lease({ topics: ['t/0', 't/1'], max: 2, leaseMs: 1_000 });
  await server.queue.stop();
  const { readRange } = FaultyStore.prototype;
  const read = vi.spyOn(FaultyStore.prototype, 'readRange');
  read.mockImplementation(async function (this: FaultyStore, table, from, limit) {
    if (table === 'task' && from.topic !== 't/2') throw new StoreDamagedError('the payload of a task is missing');
    return readRange.call(this, table, from, limit);
  });
  const queue = await server.start({ scanner: SCANNER });
  // A readable topic with a due timer lets the timer reader pass the timers of the unreadable ones.
  await queue.lease({ topics: ['t/2'], leaseMs: 1_000 });
  await server.pass(30_000);
  expect((await queue.cursors('t/2')).scanner).toMatchObject({
    lastPass: { startedAt: expect.any(Number) },
    repairs: NO_REPAIRS,
  });
});

test("the scanner finds a topic whose lane is missing from its shard's list of lanes", async () => {
  const server = await serverWith(1);
  await server.queue.stop();
  const key = { prefix: '*', shard: 0 };
  const before = (await server.openStore({}).read('prefixCount', [key]))[0]!;
  server.damage('prefixCount', key, () => ({ lanes: 0 }));
  const queue = await server.start({ ...NO_ROOM, scanner: SCANNER });
  await server.pass(150_000);
  expect(await server.store.read('prefixCount', [key])).toMatchObject([{ lanes: before.lanes }]);
  expect(queue.status().repairs).toBe(1);
  expect(await queue.lease()).toHaveLength(1);
});

test('the scanner finds a stored timer that is set too late', async () => {
  const server = await serverWith(0);
  await server.queue.enqueue('t/0', { payload: 1, delayMs: 30_000 });
  await server.queue.stop();
  server.damage('checkpoint', { topic: 't/0', tier: DELAYED_TIER }, (row) => ({ timerAt: row.timerAt! + 86_400_000 }));
  const queue = await server.start({ ...NO_ROOM, scanner: SCANNER });
  await server.pass(150_000);
  expect(queue.status().repairs).toBe(1);
  expect(await queue.lease()).toHaveLength(1);
});

test("the scanner recovers the timer of a shard's timer reader", async () => {
  const server = await started({ ...NO_ROOM, scanner: SCANNER });
  const set = vi.spyOn(TimerQueue.prototype, 'set').mockReturnValue();
  await server.queue.enqueue('t/0', { payload: 1, delayMs: 20_000 });
  await server.pass(1_000);
  await server.queue.topic('*');
  set.mockRestore();
  expect(server.queue.status().residentTopics).toBe(0);
  await server.pass(150_000);
  expect(server.queue.status()).toMatchObject({ delayed: 0, repairs: 1 });
});

test.each([
  ['without a timer', {}],
  ['with a timer', { ttlMs: 86_400_000 }],
])('the scanner recovers an evicted topic %s of which the feeder was not told', async (_, options) => {
  const { server, queue } = await started({ ...NO_ROOM, scanner: SCANNER });
  await queue.pause('paused');
  await queue.enqueue('paused', { payload: 1 });
  await server.pass(1_000);
  expect(await queue.lease()).toEqual([]);
  const onEvicted = vi.spyOn(Feeder.prototype, 'onEvicted').mockReturnValue();
  await queue.enqueue('t/0', { payload: 1, ...options });
  await server.pass(1_000);
  await queue.topic('*');
  onEvicted.mockRestore();
  expect(await queue.lease()).toEqual([]);
  await server.pass(150_000);
  expect((await queue.cursors('paused')).scanner.repairs).toEqual({ ...NO_REPAIRS, wakeUps: 1 });
  expect(await queue.lease()).toMatchObject([{ topic: 't/0' }]);
});

test('a pass loads no healthy topic that has settings of its own', async () => {
  const { server, queue } = await started({ ...NO_ROOM, scanner: SCANNER });
  await queue.enqueue('t/0', { payload: 1, priority: 9 });
  await queue.configure('t/0', { ordered: true });
  await server.pass(70_000);
  const { loads } = queue.status();
  await server.pass(200_000);
  expect(queue.status().loads).toBe(loads);
});

test.each(['expiry', 'retention'])('the scanner replaces the lost %s timer of a busy topic', async (kind) => {
  const { server, queue } = await serverWith(0);
  const update = vi.spyOn(Scheduler.prototype, 'update');
  await queue.configure('t', { retentionMs: 300_000 });
  const { timers } = update.mock.contexts[0] as Scheduler;
  update.mockRestore();
  loseFirstTimer(server, timers, kind === 'expiry' ? 'waiting' : 'trims');
  for (let round = 0; round < 200; round++) {
    await queue.enqueue('t', { payload: round, ttlMs: 1_000 });
    if (kind === 'retention') await ackAll(queue, await queue.lease());
    await server.pass(500);
  }
  expect((await queue.cursors('t')).scanner.repairs).toEqual({ ...NO_REPAIRS, timers: 1 });
});

test('the scanner counts no repair for a delayed task whose row is lost', async () => {
  const server = await serverWith(0);
  await server.queue.enqueue('t', { payload: 1, delayMs: 5_000 });
  const [row] = await server.store.scan('delayed', null, 1);
  await server.store.commit([{ table: 'delayed', before: row!, after: null }], []);
  const queue = await server.restart({ scanner: SCANNER });
  await server.pass(200_000);
  expect(queue.status().repairs).toBe(0);
});

test('a pass goes on after a topic whose tasks are unavailable', async () => {
  const server = await serverWith(2);
  await server.queue.lease({ topics: ['t/0'], leaseMs: 600_000 });
  vi.spyOn(server.store, 'readRange').mockRejectedValue(new StoreUnavailableError('no quorum'));
  await server.pass(30_000);
  expect((await server.queue.cursors('t/1')).scanner.lastPass).not.toBeNull();
});

test('a pass goes on while the index is unavailable', async () => {
  const server = await serverWith(2);
  vi.spyOn(server.store.checkpoints, 'unindexed').mockRejectedValue(new PartitionUnavailableError('no quorum'));
  await server.pass(30_000);
  expect((await server.queue.cursors('t/1')).scanner).toMatchObject({
    lastPass: { startedAt: expect.any(Number) },
    repairs: NO_REPAIRS,
  });
});

test('the scanner finishes a purge that the purge finisher has missed', async () => {
  const server = await serverWith(1);
  const add = vi.spyOn(IsolatingJob.prototype, 'add').mockReturnValue();
  server.store.failCommit(2);
  await server.queue.purge('t/0');
  add.mockRestore();
  await server.pass(120_000);
  const { scanner, priorities } = await server.queue.cursors('t/0');
  expect([scanner.repairs, priorities]).toMatchObject([{ wakeUps: 1 }, [{ completionCursor: 1 }]]);
});

test('the scanner replaces a lost system timer that would end the back-off of a topic', async () => {
  const server = new Server();
  const timer = vi.fn(server.clock.environment.timer);
  const queue = await server.start({ scanner: SCANNER, timer });
  const offer = vi.spyOn(Scheduler.prototype, 'offer');
  await queue.enqueue('t/0', { payload: 1 });
  const scheduler = offer.mock.contexts[0] as Scheduler;
  offer.mockRestore();
  timer.mockReturnValueOnce(() => {});
  scheduler.backOff(['t/0']);
  await server.pass(5_000);
  expect(await queue.lease()).toEqual([]);
  await server.pass(25_000);
  expect(await queue.lease()).toHaveLength(1);
  expect((await queue.cursors('t/0')).scanner.repairs).toEqual({ ...NO_REPAIRS, timers: 1 });
});

test('the scanner replaces the lost system timer of the schedules, although no log is active', async () => {
  const server = new Server();
  const timer = vi.fn(server.clock.environment.timer);
  const queue = await server.start({ scanner: SCANNER, timer });
  timer.mockReturnValueOnce(() => {});
  await queue.setSchedule('tick', { topic: 'ticks', pattern: '*/5 * * * * *', payload: 1 });
  await server.pass(30_000);
  expect(await queue.lease({ topics: ['ticks'] })).toHaveLength(1);
  expect(queue.status().repairs).toBe(1);
});

test('a repair is shown although the walk that caused it never finishes its page', async () => {
  const server = await started();
  const { queue } = server;
  const offer = vi.spyOn(Scheduler.prototype, 'offer').mockReturnValue();
  await queue.enqueue('t/0', { payload: 1 });
  offer.mockRestore();
  const scanned = { topic: 't/0', tier: 5, stalledIds: [], isCursorStuck: false, isUnindexed: false };
  await Promise.all([queue.rescue([scanned]), server.settle().then(() => server.pass(5_000))]);
  expect((await queue.cursors('t/0')).scanner).toMatchObject({ lastPass: null, repairs: { wakeUps: 1 } });
});

test('a repair does not offer a topic that was evicted during an earlier repair', async () => {
  const server = await started();
  const { queue } = server;
  const offer = vi.spyOn(Scheduler.prototype, 'offer').mockReturnValue();
  const update = vi.spyOn(Residents.prototype, 'update');
  for (const topic of ['a', 'b']) await queue.enqueue(topic, { payload: 1 });
  offer.mockReset();
  const residents = update.mock.contexts[0] as Residents;
  offer.mockImplementationOnce(() => {
    Object.assign(residents.limits, NO_ROOM);
    residents.evict(null, false, Number.POSITIVE_INFINITY);
  });
  const findings = { tier: 5, stalledIds: [], isCursorStuck: false, isUnindexed: false };
  const rescuing = queue.rescue(['a', 'b'].map((topic) => ({ topic, ...findings })));
  await server.settle();
  await server.pass(5_000);
  await rescuing;
  expect(offer.mock.calls.map(([{ name }]) => name)).toEqual(['a']);
  expect(await queue.lease({ max: 2 })).toHaveLength(2);
});

test.each(['timer', 'system timer'])('the scanner replaces the lost %s for the retry of a service', async (kind) => {
  const server = new Server();
  const timer = vi.fn(server.clock.environment.timer);
  const queue = await server.start({ scanner: SCANNER, timer });
  await queue.enqueue('t/0', { payload: 1, delayMs: 1_000 });
  server.store.isFailing = true;
  const set = vi.spyOn(TimerQueue.prototype, 'set');
  if (kind === 'timer') set.mockReturnValue();
  else timer.mockImplementation((ms, call) => (ms === 500 ? () => {} : server.clock.environment.timer(ms, call)));
  await server.pass(2_000);
  timer.mockReset();
  set.mockRestore();
  server.store.isFailing = false;
  await server.pass(30_000);
  expect(await queue.lease()).toHaveLength(1);
  expect((await queue.cursors('t/0')).scanner.repairs).toEqual({ ...NO_REPAIRS, timers: 1 });
});

test('the scanner replaces the lost wake-up of a service', async () => {
  const soon = vi.fn((call: () => void) => queueMicrotask(call));
  const { server, queue } = await started({ scanner: SCANNER, soon });
  await queue.enqueue('t', { payload: 1 });
  await queue.lease({ leaseMs: 3_000 });
  await server.pass(2_500);
  soon.mockReturnValueOnce();
  await server.pass(5_000);
  expect(queue.status().leased).toBe(1);
  await server.pass(100_000);
  expect(queue.status()).toMatchObject({ ready: 1, repairs: 1 });
});
