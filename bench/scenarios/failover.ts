/**
 * Restarts three servers one by one under load, while many topics have waiting tasks. Then kills one server, and measures when
 * the other two serve its topics. An audit of the store ends the run.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { HttpQueue } from '../../src/client/http-queue.ts';
import { run } from '../../test/cli/support/run.ts';
import {
  kill,
  type ServerProcess,
  startAgain,
  startServer,
  until,
  untilEven,
  untilReady,
} from '../../test/support/server-process.ts';
import type { BenchOptions } from '../options.ts';
import { atMost, type Row, valueRow } from '../support/report.ts';
import { percentile, together } from '../support/rounds.ts';
import type { Stores } from '../support/stores.ts';

const CALLERS = 6;
const TOPICS_PER_CALL = 200;
/** The number of topics that get an enqueue and a lease after the kill. */
const PROBES = 200;
/** The load during the restarts: its number of topics, and its tasks per call. */
const LIVE_TOPICS = 1_000;
const TASKS_PER_LEASE = 20;
const SMALL_HEAP = { env: { NODE_OPTIONS: '--max-old-space-size=512' } };
const RETRY_MS = 20;
const GIVE_UP_MS = 60_000;

export async function failover(stores: Stores, { topics: asked, progress }: BenchOptions): Promise<readonly Row[]> {
  const topics = asked ?? 100_000;
  const store = stores.fresh();
  const servers = await Promise.all([0, 1, 2].map(() => startServer(store, SMALL_HEAP)));
  try {
    for (const server of servers) await untilReady(server);
    await untilEven(servers);
    await fill(servers, topics, progress);
    progress('failover: rolling restart');
    const added = await underLoad(servers, () => restartEach(servers, store));
    const { ready, delayed, leased, dead } = (await servers[0]!.queue.topic('tenant/*')).counts;
    const miscounted = Math.abs(ready + delayed + leased + dead - topics - added);
    progress('failover: kill -9');
    await kill(servers[0]!);
    const recovery = await probe(servers.slice(1), topics, topics + added);
    progress('failover: audit');
    await Promise.all(servers.slice(1).map(stop));
    const audit = await run(['audit', '--store', store]);
    if (audit.code !== 0) throw new Error(`failed to audit the store:\n${audit.out}${audit.err}`);
    return [valueRow('failover', 'miscounted after a rolling restart', miscounted, 'tasks', atMost(0)), ...recovery];
  } finally {
    await Promise.all(servers.map(kill));
  }
}

async function fill(
  servers: readonly ServerProcess[],
  topics: number,
  progress: (text: string) => void,
): Promise<void> {
  let next = 0;
  await together(CALLERS, async () => {
    for (let call = next++; call * TOPICS_PER_CALL < topics; call = next++) {
      const first = call * TOPICS_PER_CALL;
      if (call % 100 === 0) progress(`failover: filled ${first} of ${topics} topics`);
      const length = Math.min(TOPICS_PER_CALL, topics - first);
      const tasks = Array.from({ length }, (_, index) => ({ topic: `tenant/${first + index}`, payload: index }));
      const results = await servers[call % 3]!.queue.enqueueMany(tasks);
      if (results.some(({ id }) => id === null)) throw new Error('a server has refused a task');
    }
  });
}

async function stop({ child, ended }: ServerProcess): Promise<void> {
  child.kill('SIGTERM');
  await ended;
}

async function restartEach(servers: ServerProcess[], store: string): Promise<void> {
  for (const [index, server] of servers.entries()) {
    await stop(server);
    servers[index] = await startAgain(server, store, SMALL_HEAP);
    await untilReady(servers[index]);
    await untilEven(servers);
  }
}

/**
 * Enqueues, leases and completes tasks through each server for as long as `work` runs.
 * @returns the number of enqueued tasks, minus the number of completed tasks
 */
async function underLoad(servers: readonly ServerProcess[], work: () => Promise<void>): Promise<number> {
  let [isOver, sent, added] = [false, 0, 0];
  const load = async (index: number): Promise<void> => {
    const call = async <T>(send: (queue: HttpQueue) => Promise<T>): Promise<T> =>
      (await until(GIVE_UP_MS, () => send(servers[index]!.queue))).value;
    while (!isOver) {
      const tasks = Array.from({ length: TASKS_PER_LEASE }, () => ({
        topic: `tenant/live/${sent % LIVE_TOPICS}`,
        messageId: String(sent++),
        payload: null,
      }));
      await call(async (queue) => {
        if ((await queue.enqueueMany(tasks)).some(({ id }) => id === null)) throw new Error('a task was refused');
      });
      added += tasks.length;
      const leased = await call((queue) => queue.lease({ topics: ['tenant/live/*'], max: TASKS_PER_LEASE }));
      if (leased.length === 0) continue;
      const { ack } = await call((queue) => queue.settle({ ack: leased.map(({ leaseId }) => ({ leaseId })) }));
      added -= ack.filter(({ ok }) => ok).length;
    }
  };
  await Promise.all([work().finally(() => (isOver = true)), ...servers.map((_, index) => load(index))]);
  return added;
}

/** @param tasks the number of tasks that waited before the kill */
async function probe(survivors: readonly ServerProcess[], topics: number, tasks: number): Promise<readonly Row[]> {
  const killedAt = performance.now();
  const sinceKill = (): number => performance.now() - killedAt;
  // Matches only new output, because the earlier restarts logged the same line.
  const takeOvers = survivors.map(({ until, out }) => until(new RegExp(`^[^]{${out().length},}taking over topics`)));
  const detected = Promise.race(takeOvers).then(sinceKill);
  let failedCalls = 0;
  /** Retries a call until it returns true, and returns the milliseconds since the kill. */
  const untilTrue = async (call: () => Promise<boolean>): Promise<number> => {
    while (!(await call().catch(() => void failedCalls++)) && sinceKill() < GIVE_UP_MS) await sleep(RETRY_MS);
    return sinceKill();
  };
  const probes = Array.from({ length: PROBES }, (_, index) => {
    const topic = `tenant/${Math.floor((index * topics) / PROBES)}`;
    const { queue } = survivors[index % 2]!;
    return Promise.all([
      untilTrue(
        async () => (await queue.enqueue(topic, [{ payload: 'new', messageId: `new/${index}` }]))[0]!.id !== null,
      ),
      untilTrue(async () => (await queue.lease({ topics: [topic], waitMs: 1_000 })).length > 0),
    ]);
  });
  const times = await Promise.all(probes);
  const [enqueues, leases] = [times.map(([enqueue]) => enqueue), times.map(([, lease]) => lease)];
  // The count of a prefix is complete only after each shard has an owner.
  const counted = await untilTrue(
    async () => (await survivors[0]!.queue.topic('tenant/*')).counts.ready >= tasks - PROBES,
  );
  const row = (metric: string, ms: number): Row =>
    valueRow('failover', metric, ms / 1_000, 's after the kill', atMost(10));
  return [
    row('a server detects the death', await detected),
    row('an enqueue succeeds, p99', percentile(enqueues, 0.99)),
    row(`all ${PROBES} probed topics are leased`, Math.max(...leases)),
    row(`all ${topics} topics are counted`, counted),
    valueRow('failover', 'failed calls', failedCalls, 'calls'),
  ];
}
