/** Programs that embed the queue and live only for seconds must still get their work done, and leave nothing behind. */
import { expect, test } from 'vitest';
import type { ClusterQueue } from '../../src/cluster/cluster-queue.ts';
import { JOURNAL, SERVER, TIMER, wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { namesOf } from '../engine/support/parking.ts';
import { ackAll } from '../support/queue.ts';
import { inCluster, ROOMY, type Story } from './story.ts';
import { DAY_MS } from './world/deployment.ts';
import { setKnobs } from './world/knobs.ts';

const HOUR_MS = 3_600_000;
const CLUSTER = { servers: 1, shards: 2, timeScale: 1, ...ROOMY };

/** Stops the server, and starts the next one after a pause. */
async function restartAfter(ms: number, { servers, loop }: Parameters<Story>[0]): Promise<void> {
  await servers.stopAll();
  await loop.sleep(ms);
  await servers.start(1);
}

test('hourly programs delete the rows and journals of earlier ones', () =>
  inCluster(CLUSTER, async (cluster) => {
    const { loop, data } = cluster;
    for (let hour = 0; hour < 10; hour++) {
      await loop.sleep(1_000);
      await restartAfter(HOUR_MS, cluster);
    }
    expect(data.rowsOf(SERVER).length).toBeLessThanOrEqual(2);
    expect(new Set(data.rowsOf(JOURNAL).map(({ server }) => server)).size).toBeLessThanOrEqual(2);
  }));

test('a short program closes the journal of a server that has died without shards', () =>
  inCluster({ ...CLUSTER, shards: 1 }, async (cluster) => {
    const { loop, servers, data } = cluster;
    await servers.start(1);
    const idle = servers.running.find(({ queue }) => queue.status().shards.owned === 0)!;
    // Ends the server by a power cut, so that connections to it hang instead of being refused. The next server then
    // needs seconds to presume it dead.
    idle.process.pause();
    const stopping = servers.stop(idle, { isReplaced: false });
    idle.process.exit('power cut');
    await stopping;
    await restartAfter(HOUR_MS, cluster);
    await loop.sleep(10_000);
    expect(data.rowsOf(JOURNAL).filter(({ open }) => open)).toHaveLength(1);
  }));

test('daily programs keep up with the timer index', () =>
  inCluster(CLUSTER, async (cluster) => {
    const { loop, servers, cassandra, data } = cluster;
    const delayed = (topics: readonly string[], delayMs: number) =>
      servers.direct((queue) => queue.enqueueMany(topics.map((topic) => ({ topic, payload: 1, delayMs }))));
    await delayed(namesOf('later/', 10), 300 * DAY_MS);
    cassandra.faults.delay = () => 2;
    for (let day = 0; day < 10; day++) {
      await delayed(namesOf(`day${day}/`, 4), 20 * HOUR_MS);
      await restartAfter(DAY_MS, cluster);
      await loop.sleep(1_000);
      await servers.direct(async (queue) => ackAll(queue, await queue.lease({ max: 10 })));
    }
    const periods = data.rowsOf(TIMER).map(({ period }) => (period as number) * HOUR_MS);
    expect(servers.clock - Math.min(...periods)).toBeLessThan(2 * DAY_MS);
  }));

test('programs that stop right after they have caught up get their tasks, and keep their position', () =>
  inCluster({ ...CLUSTER, topicBytes: 0 }, async ({ loop, servers, cassandra, data }) => {
    cassandra.faults.delay = () => 2;
    for (let week = 0; week < 5; week++) {
      await servers.direct((queue) => queue.enqueue(`week/${week}`, { payload: 1, delayMs: 6 * DAY_MS }));
      await servers.stop(servers.running[0]!, { isReplaced: false });
      await loop.sleep(7 * DAY_MS);
      servers.add();
      // Imitates `openQueue`: waits until the server has caught up, and then stores the positions of its timer readers.
      const queue = () => servers.running[0]?.queue as ClusterQueue | undefined;
      while (queue()?.isCatchingUp !== false) await loop.sleep(1);
      void queue()!.storeTimerPositions();
      await ackAll(queue()!, await queue()!.lease());
      expect((await queue()!.topic('*')).counts).toMatchObject({ ready: 0, delayed: 0 });
    }
    await servers.stopAll();
    const positions = data.rowsOf(wideTableOf('prefixCount')).flatMap(({ timersFrom }) => (timersFrom as number) ?? []);
    expect(servers.clock - Math.min(...positions)).toBeLessThan(2 * DAY_MS);
  }));

test('short programs get through many timers with the same time', () => {
  setKnobs({ indexPageTopics: 4, timerPageRows: 4, lookaheadTopics: 1, lookaheadRows: 20 });
  return inCluster({ ...CLUSTER, topicBytes: 100_000 }, async (cluster) => {
    const { loop, servers, cassandra } = cluster;
    const runAt = Math.ceil(servers.clock) + HOUR_MS;
    await servers.direct((queue) =>
      queue.enqueueMany(namesOf('t/', 300).map((topic) => ({ topic, payload: 1, runAt }))),
    );
    cassandra.faults.delay = () => 100;
    await restartAfter(2 * HOUR_MS, cluster);
    for (let life = 0; life < 10; life++) {
      await loop.sleep(5_000);
      await restartAfter(0, cluster);
    }
    expect((await servers.direct((queue) => queue.topic('*'))).counts).toMatchObject({ ready: 300, delayed: 0 });
  });
});
