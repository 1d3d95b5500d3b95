/** The fault scenarios on Cassandra. Each one kills, pauses or slows a node or a server under constant load. */
import { setTimeout as wait } from 'node:timers/promises';
import { kill, lastHandedOutAt, type ServerProcess, until, untilEven } from '../../../support/server-process.ts';
import { randomFaults } from './random-faults.ts';
import type { CassandraScenario, Rig } from './rig.ts';
import { PHASE_MS, shownMs } from './scenario.ts';

/** The deadline for a failover. It is generous, because the test machine may be busy. */
const SERVE_MS = 60_000;
const AWAY_MS = 60_000;
const SLOW_DATABASE_MS = 150;

interface TakeOver {
  /** The time until another server logs that it serves the last shard. */
  readonly handedMs: number;
  /** The time until a client has leased a task from each shard. */
  readonly leasedMs: number;
}

/** Enqueues a task into each shard of a server, applies `take` to the server, and measures the failover. */
async function takenOver(rig: Rig, at: number, take: (server: ServerProcess) => Promise<void>): Promise<TakeOver> {
  const probes = rig.probes(at);
  const others = rig.servers.filter((_, index) => index !== at);
  await probes.put(others[0]!.queue);
  const began = Date.now();
  await take(rig.servers[at]!);
  const served = await probes.serve(others[0]!.queue, SERVE_MS);
  if (served.settled < probes.topics.length) throw new Error('settlements of tasks that were just leased were refused');
  return { handedMs: lastHandedOutAt(others, began) - began, leasedMs: served.lastMs };
}

const shownTakeOvers = (all: readonly TakeOver[]): string =>
  `last shard handed out again after ${shownMs(all.map(({ handedMs }) => handedMs))}; a task of each leased after ${shownMs(all.map(({ leasedMs }) => leasedMs))}`;

const serverKilled = (servers: number): CassandraScenario => ({
  name: servers === 2 ? 'server-killed-cassandra' : 'one-of-three-killed',
  about: `one of ${servers} servers killed (-9), started again`,
  nodes: 3,
  servers,
  run(rig, measure) {
    return rig.under(this, measure, async (clients, note) => {
      const all: TakeOver[] = [];
      for (let index = 0; index < measure.kills; index++) {
        const at = index % servers;
        all.push(await takenOver(rig, at, kill));
        await clients.acknowledge(measure.tasksPerPhase / 4, PHASE_MS);
        await rig.restartServer(at);
      }
      note(`${measure.kills} kills; ${shownTakeOvers(all)}`);
    });
  },
});

const serverPaused = (servers: number): CassandraScenario => ({
  name: servers === 2 ? 'server-paused' : 'one-of-three-paused',
  about: `one of ${servers} servers paused until it is presumed dead, then resumed`,
  nodes: 3,
  servers,
  run(rig, measure) {
    return rig.under(this, measure, async (clients, note) => {
      const at = performance.now();
      const { child } = rig.servers[0]!;
      let one: TakeOver;
      try {
        one = await takenOver(rig, 0, async () => void child.kill('SIGSTOP'));
        await clients.acknowledge(measure.tasksPerPhase, PHASE_MS);
        await wait(Math.max(0, measure.pauseMs - (performance.now() - at)));
      } finally {
        child.kill('SIGCONT');
      }
      const again = await untilEven(rig.servers, PHASE_MS);
      note(`paused for ${Math.round((performance.now() - at) / 1_000)} s; ${shownTakeOvers([one])}`);
      note(`shares even ${shownMs([again.tookMs])} after the resume`);
    });
  },
});

const serversRestarted = (servers: number): CassandraScenario => ({
  name: servers === 2 ? 'servers-restarted' : 'three-restarted',
  about: `each of ${servers} servers stopped (SIGTERM) in turn, started again`,
  nodes: 3,
  servers,
  run(rig, measure) {
    return rig.under(this, measure, async (clients, note) => {
      const all: TakeOver[] = [];
      for (let at = 0; at < servers; at++) {
        const { child, ended } = rig.servers[at]!;
        all.push(await takenOver(rig, at, async () => void child.kill('SIGTERM')));
        const { code, err } = await ended;
        if (code !== 0) throw new Error(`a server ended with ${code}: ${err}`);
        await clients.acknowledge(measure.tasksPerPhase / 4, PHASE_MS);
        await rig.restartServer(at);
      }
      note(shownTakeOvers(all));
    });
  },
});

const nodeKilled: CassandraScenario = {
  name: 'node-killed',
  about: 'one of three nodes killed (-9), then restarted',
  nodes: 3,
  servers: 2,
  run(rig, measure) {
    return rig.under(this, measure, async (clients) => {
      await rig.killNode(1);
      await clients.acknowledge(measure.tasksPerPhase, PHASE_MS);
      await rig.restartNode(1);
    });
  },
};

/** A paused node keeps its connections open, but does not answer. */
const nodePaused: CassandraScenario = {
  name: 'node-paused',
  about: 'one of three nodes paused, then resumed',
  nodes: 3,
  servers: 2,
  run(rig, measure) {
    return rig.under(this, measure, async (clients, note) => {
      const paused = rig.pauseNode(0, measure.pauseMs);
      await clients.acknowledge(measure.tasksPerPhase, PHASE_MS);
      await paused;
      note(`paused for ${measure.pauseMs / 1_000} s`);
    });
  },
};

/** Without a quorum, the servers must acknowledge nothing until the nodes return. */
const twoNodesKilled: CassandraScenario = {
  name: 'two-nodes-killed',
  about: 'two of three nodes killed (-9), then restarted',
  nodes: 3,
  servers: 2,
  run(rig, measure) {
    return rig.under(this, measure, async (clients) => {
      await Promise.all([rig.killNode(1), rig.killNode(2)]);
      const refusals = (more: number) => {
        const target = clients.history.retried('store-unavailable') + more;
        return clients.until('refusals', PHASE_MS, (history) => history.retried('store-unavailable') >= target);
      };
      await refusals(10);
      await rig.untilServers(false);
      const { acknowledged } = clients.history;
      await refusals(10);
      if (clients.history.acknowledged !== acknowledged) throw new Error('something was acknowledged without a quorum');
      await Promise.all([rig.restartNode(1), rig.restartNode(2)]);
      await rig.untilServers(true);
    });
  },
};

/** The only replica dies. No task is lost, because the node syncs its commit log before it answers. */
const onlyNodeKilled: CassandraScenario = {
  name: 'only-node-killed',
  about: 'the only node killed (-9), then restarted',
  nodes: 1,
  servers: 2,
  run(rig, measure) {
    return rig.under(this, measure, async () => {
      await rig.killNode(0);
      await rig.restartNode(0);
      await rig.untilServers(true);
    });
  },
};

const databaseAway: CassandraScenario = {
  name: 'database-away',
  about: `the only node paused for ${AWAY_MS / 1_000} s, then resumed`,
  nodes: 1,
  servers: 2,
  run(rig, measure) {
    return rig.under(this, measure, async (_, note) => {
      await untilEven(rig.servers, PHASE_MS);
      const { queue } = rig.servers[0]!;
      await queue.enqueue('held', [{ payload: 1 }]);
      const [held] = await queue.lease({ topics: ['held'], leaseMs: 10_000, waitMs: 10_000 });
      const began = Date.now();
      await rig.pauseNode(0, AWAY_MS);
      const { tookMs } = await until(PHASE_MS, () => queue.enqueue('back', [{ payload: 1, messageId: 'back' }]));
      const { value } = await until(PHASE_MS, () => queue.settle({ ack: [{ leaseId: held!.leaseId }] }));
      if (!value.ack![0]!.ok) throw new Error('a lease ran out while the database was away');
      await untilEven(rig.servers, PHASE_MS);
      if (lastHandedOutAt(rig.servers, began) > began) throw new Error('shards moved because the database was away');
      note(
        `no shard moved; a lease of 10 s still counted; an enqueue was accepted ${shownMs([tookMs])} after the return`,
      );
    });
  },
};

const slowDatabase: CassandraScenario = {
  name: 'slow-database',
  about: `each answer of the database ${SLOW_DATABASE_MS} ms late`,
  nodes: 1,
  servers: 2,
  run(rig, measure) {
    return rig.under(this, measure, async (clients, note) => {
      rig.proxy!.delayMs = SLOW_DATABASE_MS;
      const at = performance.now();
      await clients.acknowledge(measure.tasksPerPhase, PHASE_MS);
      const perSecond = Math.round((1_000 * measure.tasksPerPhase) / (performance.now() - at));
      rig.proxy!.delayMs = 0;
      note(`${perSecond} tasks/s acknowledged meanwhile, of ${measure.tasksPerSecond} asked for`);
    });
  },
};

const PRODUCERS = 64;

/** Enqueues one task into each of `count` topics, through all servers. The message id makes retries safe. */
async function fillTopics({ servers }: Rig, count: number): Promise<void> {
  let next = 0;
  const produce = async ({ queue }: ServerProcess): Promise<void> => {
    while (next < count) {
      const topic = `many/${next++}`;
      await until(PHASE_MS, () => queue.enqueue(topic, [{ payload: topic, messageId: 'only' }]));
    }
  };
  await Promise.all(Array.from({ length: PRODUCERS }, (_, index) => produce(servers[index % servers.length]!)));
}

/** Checks the first answer of each server. A server may refuse to count while it loads topics, but must not miscount. */
async function checkCounts({ servers }: Rig, prefix: string, ready: number, timeoutMs: number): Promise<void> {
  for (const { queue } of servers) {
    const { counts } = (await until(timeoutMs, () => queue.topic(prefix))).value;
    if (counts.ready === ready && counts.delayed + counts.leased + counts.dead === 0) continue;
    throw new Error(`${prefix} should have ${ready} ready tasks and no others, but has ${JSON.stringify(counts)}`);
  }
}

/** It ends with all servers stopped, so no other scenario may share its setup. */
const manyTopics: CassandraScenario = {
  name: 'many-topics',
  about: 'a rolling restart of 3 servers with many topics, then an audit',
  nodes: 1,
  servers: 3,
  async run(rig, measure) {
    const { topics = 2_000 } = measure;
    const timeoutMs = PHASE_MS + 2 * topics;
    await untilEven(rig.servers, PHASE_MS);
    await fillTopics(rig, topics);
    const result = await rig.under(this, measure, async (_clients, note) => {
      const tookMs: number[] = [];
      for (let at = 0; at < this.servers; at++) {
        const startedAt = performance.now();
        await rig.stopServer(at);
        await rig.restartServer(at, timeoutMs);
        tookMs.push(performance.now() - startedAt);
        await checkCounts(rig, 'many/*', topics, timeoutMs);
      }
      note(`${topics} topics, counted exactly after each restart; a restart took ${shownMs(tookMs)}`);
    });
    await checkCounts(rig, '*', topics, timeoutMs);
    return { ...result, notes: [...result.notes, `audit: ${await rig.stopAndAudit()}`] };
  },
};

export const CASSANDRA_SCENARIOS: readonly CassandraScenario[] = [
  nodeKilled,
  nodePaused,
  twoNodesKilled,
  serverKilled(2),
  serverPaused(2),
  serversRestarted(2),
  serverKilled(3),
  serverPaused(3),
  serversRestarted(3),
  onlyNodeKilled,
  slowDatabase,
  databaseAway,
  manyTopics,
  randomFaults,
];
