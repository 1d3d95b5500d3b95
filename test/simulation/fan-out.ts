/** Measures what one task costs in calls between servers, in a simulated world without faults. */
import { KNOBS } from '../../src/core/knobs.ts';
import { ALL_TOPICS_FIT } from './scenario.ts';
import { inCalmCluster } from './world/calm-cluster.ts';
import type { EventLoop } from './world/event-loop.ts';
import type { Running, Servers } from './world/servers.ts';

const TASKS = 40;
/** The time in which a worker handles a task, and begins to wait for the next one. */
const PACE_MS = 25;
/** The peer calls to count. Pings and scanner calls are left out, because they also run without tasks. */
const CALLS = ['enqueue', 'ready', 'lease', 'settle'];

export interface FanOut {
  /** The mean number of calls for a task, if one worker waits at each server. */
  readonly everywhere: number;
  /** The mean number of calls for a task, if workers wait at only two servers. Most tasks then cross servers. */
  readonly atTwo: number;
  /**
   * How long a new task takes to reach the only waiting worker. Each other server had a waiting worker until just
   * before. Those servers still poll the topic's owner, but have no worker left to take the task.
   */
  readonly pastBusyMs: number;
  /** The mean number of calls for a lease by priority and its ack, while each server has a backlog. */
  readonly byPriority: number;
}

export function measureFanOut(servers: number): Promise<FanOut> {
  // A large `timeScale` postpones the completion scanner until after the measurement.
  return inCalmCluster(
    { servers, shards: Math.max(32, servers), timeScale: 1_000, topicBytes: ALL_TOPICS_FIT },
    measure,
  );
}

async function measure(loop: EventLoop, servers: Servers): Promise<FanOut> {
  // Lets each server learn of the last moves of shards.
  await loop.sleep(1_500);
  const { running } = servers;
  const producer = running[0]!.queue;
  const lease = ({ queue }: Running, prefix: string, waitMs = KNOBS.peerPollMs) =>
    queue.lease({ topics: [`${prefix}/*`], max: 10, waitMs });
  const peerCalls = (): number =>
    running
      .flatMap(({ queue }) => CALLS.map((name) => queue.metrics().peerCalls.get(name)?.seconds.count ?? 0))
      .reduce((sum, calls) => sum + calls);

  /** Returns the mean number of calls between servers per task, with one worker at each of `withWorkers`. */
  const callsForTask = async (prefix: string, withWorkers: readonly Running[]): Promise<number> => {
    let onAcked = (): void => {};
    const work = async (server: Running): Promise<void> => {
      for (;;) {
        const tasks = await lease(server, prefix);
        if (tasks.length === 0) return;
        await server.queue.settle({ ack: tasks.map(({ leaseId }) => ({ leaseId })) });
        onAcked();
      }
    };
    for (const server of withWorkers) void work(server);
    await loop.sleep(500);
    const before = peerCalls();
    for (let index = 0; index < TASKS; index++) {
      const acked = new Promise<void>((resolve) => {
        onAcked = resolve;
      });
      await Promise.all([producer.enqueue(`${prefix}/${index}`, { payload: index }), acked]);
      await loop.sleep(PACE_MS);
    }
    return (peerCalls() - before) / TASKS;
  };

  const pastBusyMs = async (): Promise<number> => {
    await Promise.all(running.slice(0, -1).map((server) => lease(server, 'busy', 500)));
    const leasing = lease(running.at(-1)!, 'busy');
    await loop.sleep(500);
    const startedAt = loop.now;
    await Promise.all([producer.enqueue('busy/t', { payload: 1 }), leasing]);
    return loop.now - startedAt;
  };

  const byPriority = async (): Promise<number> => {
    const topics = 4 * running.length;
    await producer.enqueueMany(
      Array.from({ length: 3 * topics }, (_, at) => ({ topic: `backlog/${at % topics}`, payload: 1 })),
    );
    const work = async (tasks: number): Promise<number> => {
      const before = peerCalls();
      for (let index = 0; index < tasks; index++) {
        const [task] = await producer.lease({ topics: ['backlog/*'], order: 'priority', waitMs: KNOBS.peerPollMs });
        await producer.settle({ ack: [{ leaseId: task!.leaseId }] });
      }
      return (peerCalls() - before) / tasks;
    };
    // Leaves the first two leases out of the measurement, because they ask every server.
    await work(2);
    await loop.sleep(500);
    return work(2 * running.length);
  };

  return {
    everywhere: await callsForTask('all', running),
    atTwo: await callsForTask('two', running.slice(-2)),
    pastBusyMs: await pastBusyMs(),
    byPriority: await byPriority(),
  };
}
