/** A server that stops, or gives a shard away, leaves each acknowledged task to the next owner (Q1). */
import { expect, onTestFinished, test, vi } from 'vitest';
import type { ClusterQueue } from '../../src/cluster/cluster-queue.ts';
import { Router } from '../../src/cluster/router.ts';
import { QueueError } from '../../src/core/errors.ts';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { inCluster, ROOMY } from './story.ts';
import { tokenOfRow } from './wide-column/memory-database.ts';
import { LEASE_GRACE_MS } from './world/deployment.ts';

const CLUSTER = { servers: 1, shards: 2, timeScale: 1_000, ...ROOMY };

test('a partition lacks a quorum during the stop', () =>
  inCluster(CLUSTER, async ({ queue, loop, servers, running, data }) => {
    await fill(queue, ['t']);
    await loop.sleep(3_000);
    data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('task'), { topic: 't', segment: 0 });
    await fill(queue, ['t']);
    await servers.stop(running[0]!, { isReplaced: false });
    servers.add();
    await loop.sleep(90_000);
    data.hasQuorum = () => true;
    await servers.untilHealthy();
    expect(await servers.direct((queue) => queue.lease({ max: 10, waitMs: 1_000 }))).toHaveLength(2);
  }));

test("the recipient's clock is behind the giver's, after the database's clock was set back", () =>
  inCluster({ ...CLUSTER, keyspaceFaults: ['database clock'] }, async ({ queue, loop, servers, cassandra }) => {
    const topics = namesOf('t/', 6);
    cassandra.clockErrors.fill(60_000);
    await loop.sleep(20_000);
    await fill(queue, topics);
    cassandra.clockErrors.fill(0);
    await servers.start(1);
    await fill(servers.running[1]!.queue, topics);
    await servers.stopAll();
    await servers.start(1);
    expect(await servers.direct((queue) => queue.lease({ max: 100, waitMs: 1_000 }))).toHaveLength(12);
  }));

test.each(['owner', 'front'] as const)("a lease's answer is on its way when the %s stops", (stopping) =>
  inCluster({ ...CLUSTER, servers: 2, timeScale: 1 }, async ({ queue, loop, servers, running, network }) => {
    const [front, owner] = [running[0]!, running[1]!];
    const topics = namesOf('t/', 6);
    await fill(queue, topics);
    const leasing = queue.lease({ max: 10 });
    while (owner.queue.status().leased === 0) await loop.sleep(0.1);
    network.setFault(front.process, owner.process, 'overloaded');
    await servers.stop({ owner, front }[stopping], { isReplaced: false });
    expect(await leasing).toHaveLength(topics.length);
  }),
);

test('a server that stops releases the tasks of an answer that comes too late for its lease call', () =>
  inCluster({ ...CLUSTER, servers: 2, timeScale: 1 }, async ({ queue, loop, servers, running, network }) => {
    const [front, owner] = [running[0]!, running[1]!];
    const topics = namesOf('t/', 6);
    await queue.configure('t/*', { maxAttempts: 1, leaseMs: 1_000 });
    await fill(queue, topics);
    const leasing = queue.lease({ max: 10 });
    while (owner.queue.status().leased === 0) await loop.sleep(0.1);
    network.setFault(front.process, owner.process, 'overloaded');
    // The owner refuses the first release, as during a hand-over.
    const atOwner = vi.spyOn(Router.prototype, 'here').mockRejectedValueOnce(new QueueError('not-owner'));
    onTestFinished(() => atOwner.mockRestore());
    const stopping = servers.stop(front, { isReplaced: false });
    const delivered = await leasing;
    network.setFault(front.process, owner.process, null);
    await stopping;
    await loop.sleep(10_000);
    expect(atOwner.mock.calls.slice(0, 2).map(([method]) => method)).toEqual(['settle', 'settle']);
    // Only the released tasks are ready. The delivered tasks are dead letters, because their only lease has run out.
    expect((await owner.queue.topic('t/*')).counts).toMatchObject({ ready: topics.length - delivered.length });
  }));

test('a server that stops accepts releases until its HTTP server has delivered all tasks', () =>
  inCluster({ ...CLUSTER, servers: 2, timeScale: 1 }, async ({ queue, loop, running }) => {
    await fill(queue, namesOf('t/', 6));
    const release = (await queue.lease({ max: 10 })).map(({ leaseId }) => ({ leaseId }));
    const releasing = loop.sleep(500).then(async () => void (await queue.settle({ release })));
    await Promise.all([releasing, (queue as ClusterQueue).stopAfter(releasing)]);
    expect((await running[1]!.queue.topic('t/*')).counts).toMatchObject({ ready: 6, leased: 0 });
  }));

test('a server that stops waits for the outcome of an enqueue that it has forwarded', () =>
  inCluster({ ...CLUSTER, servers: 2, timeScale: 1 }, async ({ queue, loop, servers, running, network }) => {
    const [front, owner] = [running[0]!, running[1]!];
    const enqueuing = Promise.all(namesOf('t/', 6).map((topic) => queue.enqueue(topic, { payload: 1 })));
    while (owner.queue.status().ready === 0) await loop.sleep(0.1);
    network.setFault(front.process, owner.process, 'overloaded');
    await servers.stop(front, { isReplaced: false });
    expect(await enqueuing).toHaveLength(6);
  }));

test('no lease runs out while a stop waits for a frozen peer', () =>
  inCluster({ ...CLUSTER, servers: 2, timeScale: 1 }, async ({ queue, loop, servers, running }) => {
    await fill(queue, namesOf('t/', 6));
    await loop.sleep(2 * LEASE_GRACE_MS);
    await queue.lease({ max: 10, leaseMs: 1_000 });
    const { leased } = queue.status();
    running[1]!.process.pause();
    const waiting = queue.lease().catch(() => []);
    await loop.sleep(10);
    const stopping = servers.stop(running[0]!, { isReplaced: false });
    await loop.sleep(1_800);
    expect(leased).toBeGreaterThan(0);
    expect(queue.status().leased).toBe(leased);
    await Promise.all([waiting, stopping]);
  }));
