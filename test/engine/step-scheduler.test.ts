/** Long work shares the event loop with ordinary calls (Q10). The clock counts work, not real time. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, onTestFinished, test, vi } from 'vitest';
import { TURNS_OF_A_CALL } from '../../src/core/bounds.ts';
import { KNOBS } from '../../src/core/knobs.ts';
import { StepScheduler } from '../../src/engine/scheduling/step-scheduler.ts';
import { times } from '../support/times.ts';
import { started } from './support/server.ts';

function setUp() {
  const clock = { ms: 0 };
  const steps = new StepScheduler({ soon: setImmediate, monotonic: () => clock.ms, isTenantActive: () => true }, false);
  const done: string[] = [];
  const step = async (name: string, ms: number, turn = steps.turn(name)) => {
    await turn;
    // As after a read of SQLite, the cost follows an `await`.
    await null;
    clock.ms += ms;
    done.push(name);
  };
  return { clock, steps, done, step };
}

test('a call meets at most one costly step, however many wait', async () => {
  const { done, step } = setUp();
  for (let index = 0; index < 20; index++) void step(`a/${index}`, 5);
  for (let before = 0; before < 20; before = done.length) {
    for (let turn = 0; turn < TURNS_OF_A_CALL; turn++) await nextTurn();
    expect(done.length - before).toBeLessThanOrEqual(1);
  }
});

test('loaded steps go first, and then tenants take turns', async () => {
  const { steps, done, step } = setUp();
  await Promise.all([...['a/1', 'a/2', 'b/1'].map((name) => step(name, 5)), step('loaded', 5, steps.resume())]);
  expect(done).toEqual(['loaded', 'a/1', 'b/1', 'a/2']);
});

test('a step that holds a shared pool waits behind no backlog', async () => {
  const { steps, done, step } = setUp();
  await Promise.all([...['a/1', 'a/2', 'x', 'y'].map((name) => step(name, 5)), step('holder', 5, steps.turn())]);
  expect(done.slice(0, 3)).toEqual(['a/1', 'x', 'holder']);
});

test.each([1, 5, 20])('steps get a tenth of the time or more, if calls take %i ms of each turn', async (callsMs) => {
  const { clock, done, step } = setUp();
  for (let index = 0; index < 300; index++) void step('a', 1);
  for (; done.length < 300; await nextTurn()) clock.ms += callsMs;
  expect(clock.ms).toBeLessThan(10 * 300);
});

test('the purge of a prefix cancels one step of tasks in a commit, although it must load them first', async () => {
  const server = await started();
  for (let topic = 0; topic < 10; topic++)
    await server.queue.enqueue(`a/${topic}`, new Array(KNOBS.stepRows).fill({ payload: 1 }));
  await server.queue.stop();
  let [ms, largest] = [0, 0];
  const queue = await server.start({ soon: setImmediate, monotonic: () => ms, isTenantActive: () => true });
  const { store } = server;
  const [read, commit] = [store.read.bind(store), store.commit.bind(store)];
  store.read = (table, keys) => read(table, keys).finally(() => (ms += keys.length / 50));
  store.commit = (changes, trimmed) => {
    largest = Math.max(largest, changes.filter(({ table }) => table === 'task').length);
    return commit(changes, trimmed);
  };
  await queue.purge('a/*');
  expect(largest).toBe(KNOBS.stepRows / 4);
});

test('a long step is followed by many short turns, in each of which Node can accept a connection', async () => {
  const { done, step } = setUp();
  const both = Promise.all([step('a', 40), step('b', 40)]);
  for (let turn = 0; turn < 40; turn++) await nextTurn();
  expect(done).toEqual(['a']);
  await both;
});

/** Starts an engine beside a tenant. Each step uses up its slice. */
async function startedWithSlowSteps() {
  let ms = 0;
  const { turn } = StepScheduler.prototype;
  const slowTurn = vi.spyOn(StepScheduler.prototype, 'turn').mockImplementation(function (this: StepScheduler, name) {
    return turn.call(this, name).finally(() => (ms += 5));
  });
  onTestFinished(() => slowTurn.mockRestore());
  const { server, queue, store } = await started({
    soon: setImmediate,
    monotonic: () => ms,
    isTenantActive: () => true,
  });
  const commit = vi.spyOn(store, 'commit');
  const mostRows = (name: string): number =>
    Math.max(...commit.mock.calls.map(([changes]) => changes.filter(({ table }) => table === name).length));
  return { server, queue, commit, mostRows };
}

test('the purge of a prefix begins with each topic in a step of its own', async () => {
  const { queue, mostRows } = await startedWithSlowSteps();
  await queue.enqueueMany(times(50, (at) => ({ topic: `a/${at}`, payload: 1 })));
  await queue.purge('a/*');
  expect(mostRows('topic')).toBeLessThanOrEqual(2);
});

test('concurrent redrives by ids take turns', async () => {
  const { queue, commit, mostRows } = await startedWithSlowSteps();
  await queue.enqueue('t', Array(200).fill({ payload: 1 }));
  const tasks = await queue.lease({ max: 200 });
  await queue.settle({ nack: tasks.map(({ leaseId }) => ({ leaseId, dead: true })) });
  commit.mockClear();
  // Unknown ids fill the first step, for which the HTTP server charges the key.
  const idsOf = (at: number) => [
    ...Array(KNOBS.stepRows).fill('x'),
    ...tasks.slice(50 * at, 50 * at + 50).map(({ id }) => id),
  ];
  await Promise.all(times(4, (at) => queue.redrive('t', { ids: idsOf(at) })));
  expect(mostRows('task')).toBe(2 * 50);
});

test('schedules that are due together take turns', async () => {
  const { server, queue, mostRows } = await startedWithSlowSteps();
  for (let at = 0; at < 20; at++) await queue.setSchedule(`s${at}`, { topic: 't', pattern: '* * * * *', payload: 1 });
  await server.pass(60_000);
  while (queue.status().firings < 20) await nextTurn();
  expect(mostRows('task')).toBe(1);
});

test.each(['extended', 'reaped'])('large tasks are %s in small commits, however many calls or topics', async (how) => {
  const { server, queue, store } = await started({ isTenantActive: () => true });
  const [count, position] = [100, 'x'.repeat(60_000)];
  await queue.enqueueMany(times(count, (at) => ({ topic: `a/${at % 5}`, payload: 1 })));
  const tasks = await queue.lease({ max: count, leaseMs: 1_000 });
  await queue.settle({ progress: tasks.map(({ leaseId }) => ({ leaseId, position })) });
  const commit = vi.spyOn(store, 'commit');
  const extend = tasks.map(({ leaseId }) => ({ leaseId, leaseMs: 5_000 }));
  if (how === 'reaped') await server.pass(2_000);
  else await Promise.all(times(5, (call) => queue.settle({ extend: extend.slice(20 * call, 20 * call + 20) })));
  const rows = commit.mock.calls.map(([changes]) => changes.filter(({ table }) => table === 'task').length);
  expect(rows.reduce((sum, some) => sum + some)).toBeGreaterThanOrEqual(count);
  expect(Math.max(...rows)).toBeLessThanOrEqual(count / 10);
});
