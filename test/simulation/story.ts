/** A story is a scripted test on a simulated cluster without random faults. */
import { type Fixed, inCalmCluster } from './world/calm-cluster.ts';
import type { EventLoop } from './world/event-loop.ts';
import type { KeyspaceDeployment } from './world/keyspace/deployment.ts';
import type { Servers } from './world/servers.ts';

/** Budgets that keep all topics in memory. A server can then accept tasks while a topic's tables are unavailable. */
export const ROOMY = { topicBytes: 2 ** 30, budgets: { cacheBytes: 2 ** 26, spareTopics: 1_000 } };

/** Builds a story's argument. `running` lists the servers at its start, and `queue` is the first server's queue. */
function partsOf(loop: EventLoop, servers: Servers, { cassandra, network }: KeyspaceDeployment) {
  const { running } = servers;
  return { loop, servers, running, queue: running[0]!.queue, network, cassandra, data: cassandra.data };
}

export type Story<T = void> = (cluster: ReturnType<typeof partsOf>) => Promise<T>;

export const inCluster = <T>(fixed: Fixed, story: Story<T>): Promise<T> =>
  inCalmCluster(fixed, (...cluster) => story(partsOf(...cluster)));
