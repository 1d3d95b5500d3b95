/**
 * A model-based test: makes the same random calls on the engine and on a reference queue, and compares the results. It also
 * restarts the engine, copies the queue to another store, and audits the store.
 */
import { expect, test } from 'vitest';
import { auditStore } from '../../src/audit/audit.ts';
import { copyStore } from '../../src/copy/copy.ts';
import { MemoryStore, MemoryTables } from '../../src/storage/memory.ts';
import { Random } from '../simulation/random.ts';
import { CHANGES, Comparison } from './support/comparison.ts';
import { Server } from './support/server.ts';

const SEEDS = Number(process.env.EBBMARK_TEST_SEEDS ?? 24);
const CALLS = 300;

async function restart(server: Server, random: Random): Promise<void> {
  await server.queue?.stop();
  await server.start(random.chance(0.5) ? { cacheBytes: 1, spareTopics: 0 } : {});
}

/** Moves the queue to a store that keeps large content in its tasks, as Cassandra does, and from there to new tables. */
async function copy(server: Server): Promise<void> {
  await server.queue.stop();
  const storeOn = (tables: MemoryTables) => new MemoryStore(tables, server.clock.environment.now);
  const inline = Object.assign(storeOn(new MemoryTables()), { largeBytes: Number.POSITIVE_INFINITY });
  expect((await copyStore(storeOn(server.tables), inline)).rules).toEqual([]);
  server.tables = new MemoryTables();
  expect((await copyStore(inline, storeOn(server.tables))).rules).toEqual([]);
  await server.start();
}

async function audit(server: Server, comparison: Comparison): Promise<void> {
  await comparison.compareTasks();
  expect((await server.queue.workers()).leases).toHaveLength(comparison.reference.in('leased').length);
  expect((await auditStore(server.store)).rules).toEqual([]);
}

test.each(Array.from({ length: SEEDS }, (_, seed) => seed))('seed %i', async (seed) => {
  const [server, random] = [new Server(), new Random(seed)];
  const comparison = new Comparison(random, {
    ask: (invoke) => invoke(server.queue),
    startsAt: server.clock.now,
    unitMs: 1,
    order: { ordered: seed % 2 === 1, stopAtDead: seed % 4 === 3 },
  });
  await restart(server, random);
  await comparison.configure();
  for (let index = 0; index < CALLS; index++) {
    const call = random.weighted({ ...CHANGES, pass: 12, restart: 3, copy: 1, audit: 3 });
    if (call === 'pass') await server.pass(random.pick([1_000, 7_000, 7_000, 25_000, 130_000]));
    else if (call === 'restart') await restart(server, random);
    else if (call === 'copy') await copy(server);
    else if (call === 'audit') await audit(server, comparison);
    else await comparison[call]();
    await server.pass(0);
    comparison.reference.goTo(server.clock.now);
    await comparison.compareCounts();
  }
  await audit(server, comparison);
});
