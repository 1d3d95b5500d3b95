/** Counts the calls between eight servers while a worker waits at each of them, and tasks come one by one. */
import { setTimeout as sleep } from 'node:timers/promises';
import { KNOBS } from '../../src/core/knobs.ts';
import { kill, type ServerProcess, startServer, untilEven } from '../../test/support/server-process.ts';
import type { BenchOptions } from '../options.ts';
import { atMost, type Row, valueRow } from '../support/report.ts';
import type { Stores } from '../support/stores.ts';

const SERVERS = 8;
const PACE_MS = 300;
/** The time for all servers to learn the owner of each shard, and to start long-polling each other for tasks. */
const WARM_UP_MS = 4_000;
/**
 * Matches the metrics of the peer calls that tasks cause. Pings and scanner calls are left out, because they also
 * happen without tasks.
 */
const CALLS = /^ebbmark_peer_call_duration_seconds_count\{.*"(?:enqueue|ready|lease|settle)".*\} (\d+)$/gm;

export async function fanOut(stores: Stores, options: BenchOptions): Promise<readonly Row[]> {
  const store = stores.fresh();
  const servers: ServerProcess[] = [];
  try {
    while (servers.length < SERVERS) {
      options.progress(`fan-out: starting server ${servers.length + 1}`);
      servers.push(await startServer(store));
    }
    await untilEven(servers);
    // Sends enough tasks to last `peerPollMs`, the duration of a long poll between servers. So the count includes one
    // renewal of each long poll.
    const tasks = options.quick ? 10 : Math.ceil(KNOBS.peerPollMs / PACE_MS);
    const calls = await countCalls(servers, tasks);
    if (calls === 0) throw new Error('fan-out: the metrics show no call between servers');
    const target = atMost(3);
    return [valueRow('fan-out', `calls between ${SERVERS} servers`, calls / tasks, 'for a task', target)];
  } finally {
    await Promise.all(servers.map(kill));
  }
}

async function countCalls(servers: readonly ServerProcess[], tasks: number): Promise<number> {
  const ending = new AbortController();
  const { signal } = ending;
  const workers = Promise.all(
    servers.map(async ({ queue }) => {
      while (!signal.aborted) {
        const leased = await queue.lease({ topics: ['mail/*'], max: 10, waitMs: 20_000, signal });
        if (leased.length > 0) await queue.settle({ ack: leased.map(({ leaseId }) => ({ leaseId })) });
      }
    }),
  );
  const produce = async (): Promise<number> => {
    const { queue } = servers[0]!;
    await sleep(WARM_UP_MS);
    const before = await peerCallsOf(servers);
    for (let index = 0; index < tasks; index++) {
      await Promise.all([queue.enqueue(`mail/${index}`, [{ payload: index }]), sleep(PACE_MS)]);
    }
    if (!(await queue.drained('mail/*', { timeoutMs: 10_000 }))) throw new Error('fan-out: tasks were left over');
    return (await peerCallsOf(servers)) - before;
  };
  // `workers` is in the race only so that a worker's error rejects it. Workers do not finish before the abort, so the
  // result is never `NaN`.
  return Promise.race([produce(), workers.then(() => Number.NaN)]).finally(() => ending.abort());
}

async function peerCallsOf(servers: readonly ServerProcess[]): Promise<number> {
  const texts = await Promise.all(servers.map(async ({ url }) => (await fetch(`${url}/metrics`)).text()));
  return [...texts.join('\n').matchAll(CALLS)].reduce((sum, [, count]) => sum + Number(count), 0);
}
