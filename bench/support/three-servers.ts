/** Three real servers with heaps of 512 MB on one keyspace, in which each topic has one waiting task. */
import { setTimeout as sleep } from 'node:timers/promises';
import {
  kill,
  type ServerProcess,
  startAgain,
  startServer,
  untilEven,
  untilReady,
} from '../../test/support/server-process.ts';
import { PAYLOAD } from './payload.ts';
import { percentile, together } from './rounds.ts';

const CALLERS = 6;
const TOPICS_PER_CALL = 200;
/** The number of topics that get an enqueue and a lease after the kill. */
export const PROBES = 200;
const SMALL_HEAP = { env: { NODE_OPTIONS: '--max-old-space-size=512' } };
const RETRY_MS = 20;
const GIVE_UP_S = 60;

export const topicAt = (index: number): string => `tenant/${index}`;

/** Starts three servers, runs `use` once the shards are spread evenly, and then kills the servers. */
export async function withThreeServers<T>(store: string, use: (servers: ServerProcess[]) => Promise<T>): Promise<T> {
  const servers = await Promise.all([0, 1, 2].map(() => startServer(store, SMALL_HEAP)));
  try {
    for (const server of servers) await untilReady(server);
    await untilEven(servers);
    return await use(servers);
  } finally {
    await Promise.all(servers.map(kill));
  }
}

/** Replaces a server that has ended, and waits until the new one has its share of the shards. */
export async function replace(servers: ServerProcess[], index: number, store: string): Promise<void> {
  servers[index] = await startAgain(servers[index]!, store, SMALL_HEAP);
  await untilReady(servers[index]);
  await untilEven(servers);
}

export async function fill(
  servers: readonly ServerProcess[],
  topics: number,
  progress: (text: string) => void,
): Promise<void> {
  let next = 0;
  await together(CALLERS, async () => {
    for (let call = next++; call * TOPICS_PER_CALL < topics; call = next++) {
      const first = call * TOPICS_PER_CALL;
      if (call % 100 === 0) progress(`filled ${first} of ${topics} topics`);
      const length = Math.min(TOPICS_PER_CALL, topics - first);
      const tasks = Array.from({ length }, (_, index) => ({ topic: topicAt(first + index), payload: PAYLOAD }));
      const results = await servers[call % 3]!.queue.enqueueMany(tasks);
      if (results.some(({ id }) => id === null)) throw new Error('a server has refused a task');
    }
  });
}

/** Counts the unsettled tasks and the dead letters of all topics. A lease does not change this sum. */
export async function countTasks({ queue }: ServerProcess): Promise<number> {
  const { ready, delayed, leased, dead } = (await queue.topic('tenant/*')).counts;
  return ready + delayed + leased + dead;
}

/** The seconds from the kill of a server until each stage of the failover, and the number of failed calls. */
export interface Recovery {
  readonly detected: number;
  readonly enqueuedP99: number;
  /** The seconds until a task was leased from each probed topic. */
  readonly leased: number;
  /** The seconds until the task count of `tenant/*` is correct again. */
  readonly counted: number;
  readonly failedCalls: number;
}

/** Kills the first server, and probes topics of all shards through the other two. */
export async function killFirst([first, ...survivors]: readonly ServerProcess[], topics: number): Promise<Recovery> {
  const tasks = await countTasks(first!);
  await kill(first!);
  const killedAt = performance.now();
  const sinceKill = (): number => (performance.now() - killedAt) / 1_000;
  // Waits for the log line of a takeover. The pattern skips each server's output so far, because earlier restarts
  // logged the same line.
  const takeOvers = survivors.map(({ until, out }) => until(new RegExp(`^[^]{${out().length},}taking over topics`)));
  const detected = Promise.race(takeOvers).then(sinceKill);
  let failedCalls = 0;
  /** Retries a call until it returns true, and returns the seconds since the kill. */
  const untilTrue = async (call: () => Promise<boolean>): Promise<number> => {
    while (!(await call().catch(() => void failedCalls++)) && sinceKill() < GIVE_UP_S) await sleep(RETRY_MS);
    return sinceKill();
  };
  const probes = Array.from({ length: PROBES }, (_, index) => {
    const topic = topicAt(Math.floor((index * topics) / PROBES));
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
  // Waits until the count of `tenant/*` is correct again, which needs an owner for every shard. The correct count is
  // `tasks + PROBES`, because each probe has added one task and settled none.
  const counted = await untilTrue(async () => (await countTasks(survivors[0]!)) === tasks + PROBES);
  return {
    detected: await detected,
    enqueuedP99: percentile(enqueues, 0.99),
    leased: Math.max(...leases),
    counted,
    failedCalls,
  };
}
