/** Measures a server with a heap of 512 MB on stores of growing size. Nothing should depend on the number of topics. */
import { hash } from 'node:crypto';
import { statSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import type { LeaseRequest } from '../../src/api/queue.ts';
import type { BenchOptions } from '../options.ts';
import { openBuiltQueue } from '../support/build.ts';
import { cloneTopics } from '../support/cloned-store.ts';
import { PAYLOAD } from '../support/payload.ts';
import { atMost, type Row, ratioAtMost, ratioRow, valueRow } from '../support/report.ts';
import { median, timed } from '../support/rounds.ts';
import { type Server, until, withServer } from '../support/small-server.ts';
import type { Stores } from '../support/stores.ts';

/** The number of topics that a server with a heap of 512 MB keeps in memory, rounded down. */
const RESIDENT_TOPICS = 80_000;
const TASKS_PER_CALL = 500;

/** The kinds of lease calls to time. Each function builds the request for the n-th call. */
const LEASES: Readonly<Record<string, (call: number) => LeaseRequest>> = {
  'by priority': () => ({ order: 'priority' }),
  'by a new prefix': (call) => ({ topics: [`crawl/www.00000${String(9_000 + call)}*`] }),
  'by three overlapping prefixes': (call) => ({ topics: [['crawl/*', 'crawl/w*', 'crawl/www.*'][call % 3]!] }),
};

/** Times the start of a server, up to the answer of its first lease call. Then ends the server with `kill -9`. */
function startMs(store: string): Promise<number> {
  const startedAt = performance.now();
  return withServer(store, ({ queue }) => queue.lease({ max: 100 }).then(() => performance.now() - startedAt));
}

/**
 * Returns the server's processor time, in microseconds, to lease and ack one topic's task (a *turn*). It measures
 * `turns` turns, after a warm-up of the same length.
 */
async function turnUs(server: Server, turns: number): Promise<number> {
  const run = async (): Promise<number> => {
    const before = await server.report();
    let done = 0;
    while (done < turns) done += (await server.work({ max: 100 })).length;
    return ((await server.report()).cpuUs - before.cpuUs) / done;
  };
  await run();
  return run();
}

/** The p99 of the time from a small tenant's enqueue until a busy worker leases that task. */
async function smallTenantMs(server: Server, tasks: number): Promise<number> {
  const times: number[] = [];
  for (let index = 0; index < tasks; index++) {
    const topic = `tenant/${index}`;
    const startedAt = performance.now();
    await server.queue.enqueue(topic, [{ payload: 1 }]);
    while (!(await server.work({ max: 100 })).includes(topic));
    times.push(performance.now() - startedAt);
  }
  return times.sort((a, b) => a - b)[Math.floor(0.99 * (tasks - 1))]!;
}

async function leaseMs(server: Server, calls: number): Promise<readonly number[]> {
  const medians: number[] = [];
  for (const requestOf of Object.values(LEASES)) {
    const times: number[] = [];
    for (let call = 0; call < calls; call++) times.push(await timed(() => server.work(requestOf(call))));
    medians.push(median(times));
  }
  return medians;
}

/**
 * Blocks all topics with `blockedUntil`, and lets one worker wait for a task. Returns the server's processor use
 * meanwhile, in percent of a core.
 */
async function heldBackPercent(server: Server, seconds: number): Promise<number> {
  await server.queue.configure('*', { blockedUntil: Date.now() + 86_400_000 });
  const { status } = await server.report();
  const ending = new AbortController();
  const waiting = (async () => {
    while (!ending.signal.aborted) await server.queue.lease({ waitMs: 20_000, signal: ending.signal });
  })().catch(() => {});
  const before = await until(server, (now) => now.status.rounds > status.rounds || status.ready <= RESIDENT_TOPICS);
  await sleep(seconds * 1000);
  const after = await server.report();
  ending.abort();
  await waiting;
  return (after.cpuUs - before.cpuUs) / seconds / 10_000;
}

/** Enqueues all tasks into one topic, and returns the disk bytes per task. `hasIds` adds 40-character message ids. */
async function bytesPerTask(store: string, tasks: number, hasIds: boolean): Promise<number> {
  const queue = await openBuiltQueue(store);
  const taskAt = (at: number) => ({ payload: PAYLOAD, ...(hasIds && { messageId: hash('sha1', String(at)) }) });
  for (let from = 0; from < tasks; from += TASKS_PER_CALL)
    await queue.enqueue(
      'crawl/www.000000000.example',
      Array.from({ length: TASKS_PER_CALL }, (_, at) => taskAt(from + at)),
    );
  await queue.stop();
  return statSync(store.slice('sqlite:'.length)).size / tasks;
}

export async function scaleOnSqlite(stores: Stores, options: BenchOptions): Promise<readonly Row[]> {
  const { quick, rounds, progress } = options;
  const topics = Math.max(10_000, options.topics ?? 30_000_000);
  const [million, turns, calls] = quick ? [10_000, 500, 10] : [Math.min(topics, 1_000_000), 35_000, 200];
  const filled = async (count: number, task = {}) => {
    const store = stores.fresh();
    return { store, bytes: await cloneTopics(store, count, task, progress) };
  };
  const [empty, large] = [await filled(0), await filled(topics)];
  progress('starts');
  const starts = { empty: [] as number[], large: [] as number[] };
  for (let round = 0; round < rounds; round++) {
    starts.empty.push(await startMs(empty.store));
    starts.large.push(await startMs(large.store));
  }
  const underLoad = async (server: Server) => {
    const leases = await leaseMs(server, calls);
    const turn = await turnUs(server, turns);
    const tenant = await smallTenantMs(server, calls);
    return { leases, turn, tenant, residentMb: (await server.report()).residentMb };
  };
  progress('turns');
  const small = await withServer((await filled(10_000)).store, (server) => leaseMs(server, calls));
  const resident = await withServer((await filled(quick ? 10_000 : RESIDENT_TOPICS)).store, (server) =>
    turnUs(server, turns),
  );
  const medium = await withServer((await filled(million)).store, underLoad);
  const full = await withServer(large.store, underLoad);
  const held = await filled(million);
  progress('topics that a limit holds back');
  const idle = await withServer(held.store, (server) => heldBackPercent(server, quick ? 1 : 20));
  const due = await filled(million, { delayMs: 1_000 });
  progress('topics that are due together');
  const herd = await withServer(due.store, (server) => until(server, ({ status }) => status.delayed === 0));
  const taskBytes = await bytesPerTask(stores.fresh(), turns, false);
  const idBytes = (await bytesPerTask(stores.fresh(), turns, true)) - taskBytes;

  const [many, fewer] = [topics, million].map((count) => `${count.toLocaleString('en')} topics`) as [string, string];
  const ratio = (metric: string, unit: string, value: number, name: string, baseline: number, bound: number): Row =>
    ratioRow('scale', metric, { unit, values: [value] }, { name, values: [baseline] }, ratioAtMost(bound));
  const value = (metric: string, unit: string, value: number, bound: number): Row =>
    valueRow('scale', metric, value, unit, atMost(bound));
  return [
    valueRow('scale', `disk for a topic with one task, ${many}`, large.bytes / topics, 'bytes'),
    valueRow('scale', 'disk for each further task', taskBytes, 'bytes'),
    valueRow('scale', 'disk for a message id', idBytes, 'bytes'),
    ratio(
      'start after kill -9, to the first lease',
      'ms',
      median(starts.large),
      'empty store',
      median(starts.empty),
      2,
    ),
    value('memory of the process', 'MB', full.residentMb, 700),
    ratio('memory of the process', 'MB', full.residentMb, fewer, medium.residentMb, 1.2),
    ratio('processor time of a turn', 'µs', full.turn, fewer, medium.turn, 1.5),
    ratio('processor time of a turn', 'µs', full.turn, 'resident', resident, 4),
    value('new task of a small tenant, p99', 'ms', full.tenant, 100),
    ...Object.keys(LEASES).map((how, at) =>
      ratio(`lease ${how}, and ack`, 'ms', full.leases[at]!, '10,000 topics', small[at]!, 3),
    ),
    value(`longest stall, ${fewer} due together`, 'ms', herd.longestStallMs, 100),
    value(`${fewer} held back, a worker waits`, '% of a core', idle, 2),
  ];
}
