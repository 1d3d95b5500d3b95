/** A story is a scripted test on a calm simulated cluster. */
import type { Scenario } from './scenario.ts';
import { inCalmCluster } from './world/calm-cluster.ts';
import type { EventLoop } from './world/event-loop.ts';
import type { KeyspaceDeployment } from './world/keyspace/deployment.ts';
import type { Servers } from './world/servers.ts';

/** Keeps all topics in memory, so that a server accepts tasks that it cannot write. */
export const ROOMY = { topicBytes: 2 ** 30, budgets: { cacheBytes: 2 ** 26, spareTopics: 1_000 } };

/** `running` has the servers at the start of the story, and `queue` belongs to the first one. */
function partsOf(loop: EventLoop, servers: Servers, { cassandra, network }: KeyspaceDeployment) {
  const { running } = servers;
  return { loop, servers, running, queue: running[0]!.queue, network, cassandra, data: cassandra.data };
}

export type Story<T = void> = (cluster: ReturnType<typeof partsOf>) => Promise<T>;

export const inCluster = <T>(fixed: Partial<Scenario>, story: Story<T>): Promise<T> =>
  inCalmCluster(fixed, (...cluster) => story(partsOf(...cluster)));
