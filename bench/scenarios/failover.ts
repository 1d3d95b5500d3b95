/**
 * Restarts three servers one by one under load, while many topics have waiting tasks. Then kills one server, and times
 * the failover. An audit of the store ends the run.
 */
import type { HttpQueue } from '../../src/client/http-queue.ts';
import { run } from '../../test/cli/support/run.ts';
import { type ServerProcess, until } from '../../test/support/server-process.ts';
import type { BenchOptions } from '../options.ts';
import { atMost, type Row, valueRow } from '../support/report.ts';
import type { Stores } from '../support/stores.ts';
import { countTasks, fill, killFirst, PROBES, replace, withThreeServers } from '../support/three-servers.ts';

/** The number of topics that get new tasks during the restarts. */
const LIVE_TOPICS = 1_000;
const TASKS_PER_LEASE = 20;
const GIVE_UP_MS = 60_000;

export function failover(stores: Stores, { topics: asked, progress }: BenchOptions): Promise<readonly Row[]> {
  const topics = asked ?? 100_000;
  const store = stores.fresh();
  return withThreeServers(store, async (servers) => {
    await fill(servers, topics, progress);
    progress('failover: rolling restart');
    const added = await underLoad(servers, () => restartEach(servers, store));
    const miscounted = Math.abs((await countTasks(servers[0]!)) - topics - added);
    progress('failover: kill -9');
    const recovery = await killFirst(servers, topics);
    progress('failover: audit');
    await Promise.all(servers.slice(1).map(stop));
    const audit = await run(['audit', '--store', store]);
    if (audit.code !== 0) throw new Error(`failed to audit the store:\n${audit.out}${audit.err}`);
    const stage = (metric: string, seconds: number): Row =>
      valueRow('failover', metric, seconds, 's after the kill', atMost(10));
    return [
      valueRow('failover', 'miscounted after a rolling restart', miscounted, 'tasks', atMost(0)),
      stage('a server detects the death', recovery.detected),
      stage('an enqueue succeeds, p99', recovery.enqueuedP99),
      stage(`all ${PROBES} probed topics are leased`, recovery.leased),
      stage(`all ${topics} topics are counted`, recovery.counted),
      valueRow('failover', 'failed calls', recovery.failedCalls, 'calls'),
    ];
  });
}

async function stop({ child, ended }: ServerProcess): Promise<void> {
  child.kill('SIGTERM');
  await ended;
}

async function restartEach(servers: ServerProcess[], store: string): Promise<void> {
  for (const [index, server] of servers.entries()) {
    await stop(server);
    await replace(servers, index, store);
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
