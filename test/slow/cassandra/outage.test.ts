/** Servers survive an outage of the only node, and recover without an operator. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { openQueue, type Queue, type QueueError } from '../../../src/index.ts';
import { databaseAt } from '../../support/cassandra/database.ts';
import { jarsFault } from '../../support/cassandra/jars.ts';
import { type CassandraNode, type NodeOptions, startCluster, startNode } from '../../support/cassandra/node.ts';

const fault = await jarsFault();
const PATIENCE = { timeout: 60_000 };

describe.skipIf(fault !== null)(`an outage of the node${fault === null ? '' : ` (not: ${fault})`}`, () => {
  let directory: string;
  let options: NodeOptions;
  let node: CassandraNode;
  let store: string;
  let queue: Queue;
  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'ebbmark-outage-'));
    const cluster = await startCluster(directory, 1);
    [node, options] = [cluster.nodes[0]!, cluster.options[0]!];
    store = databaseAt(`${options.address}:${options.cqlPort}`).newAddress();
    queue = await openQueue({ store });
  });
  afterAll(async () => {
    await queue?.stop();
    await node?.stop();
    await rm(directory, { recursive: true });
  });

  it('costs no task, no attempt and no lease, and a server that starts meanwhile serves later', async () => {
    const [stays, waits] = await queue.enqueue('t', [{ payload: 1 }, { payload: 2 }]);
    const [task] = await queue.lease({ leaseMs: 1_000 });
    const { shards } = queue.status();
    node.kill('SIGKILL');
    await node.ended;
    // If a heartbeat was in flight at the kill, calls first wait for it, and end with `outcome-unknown`.
    // The probe uses a resident topic. For another, the read would fail at once, whatever has become of that commit.
    const probe = () => queue.resume('t').catch((error: QueueError) => error.code);
    await expect.poll(probe, PATIENCE).toBe('store-unavailable');

    await expect(queue.lease({ topics: ['t'] })).rejects.toMatchObject({ code: 'store-unavailable' });
    const late = await openQueue({ store, reachMs: 100 });
    try {
      expect(await late.readiness()).toMatchObject({
        ready: false,
        reasons: [expect.stringMatching(/^the server has not reached its store yet: /)],
      });
      await expect(late.enqueue('t', { payload: 3 })).rejects.toMatchObject({ code: 'store-unavailable' });

      node = await startNode(options);
      // The lease has expired, but it still counts, because the worker could not extend it during the outage.
      await expect
        .poll(async () => (await queue.settle({ ack: [{ leaseId: task!.leaseId }] })).ack[0]!.ok, PATIENCE)
        .toBe(true);
      expect(await queue.task('t', stays!.id!)).toMatchObject({ state: 'done', attempt: 1 });
      expect(await queue.lease({ waitMs: 10_000 })).toMatchObject([{ id: waits!.id, attempt: 1 }]);
      expect(queue.status().shards).toEqual(shards);
      await expect.poll(async () => (await late.readiness()).ready, PATIENCE).toBe(true);
      expect(await late.enqueue('t', { payload: 3 })).toMatchObject({ id: expect.any(String) });
    } finally {
      await late.stop();
    }
  });
});
