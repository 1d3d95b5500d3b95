/** A large payload that has lost a chunk never reaches a worker, and an audit makes its topic work again. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { systemEnvironment } from '../../src/api/environment.ts';
import { silentLogger } from '../../src/api/logger.ts';
import type { Queue } from '../../src/api/queue.ts';
import { auditStore } from '../../src/audit/audit.ts';
import { EngineQueue } from '../../src/engine/queue.ts';
import { systemRuntime } from '../../src/storage/cassandra/cql/system-runtime.ts';
import { startKeyspace } from '../../src/storage/cassandra/keyspace.ts';
import { takeKeyspace } from '../../src/storage/cassandra/open-store.ts';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { MemoryDatabase } from '../simulation/wide-column/memory-database.ts';
import { connectTo } from './memory-keyspace.ts';

const fail = async (queue: Queue, how: object) =>
  queue.settle({ nack: (await queue.lease()).map(({ leaseId }) => ({ leaseId, ...how })) });

const STATES: Readonly<Record<string, (queue: Queue, id: string) => unknown>> = {
  ready: () => {},
  delayed: (queue, id) => queue.reschedule('t', id, { delayMs: 300 }),
  retried: (queue) => fail(queue, { delayMs: 0 }),
  dead: (queue) => fail(queue, { dead: true }),
};

test.each(Object.entries(STATES))('a task that is %s', async (state, prepare) => {
  const data = new MemoryDatabase(Date.now);
  const connection = { database: connectTo(data), runtime: systemRuntime, log: silentLogger };
  const open = async () =>
    takeKeyspace(await startKeyspace(connection, { shards: 1, consistency: 'global', isNew: true }));
  const start = async () => {
    const queue = await EngineQueue.start(await open(), { ...systemEnvironment(), soon: setImmediate }, silentLogger);
    onTestFinished(() => queue.stop());
    return queue;
  };
  const audit = async (repair: boolean) => {
    const store = await open();
    return (await auditStore(store, { repair }).finally(() => store.close())).rules.map(({ rule }) => rule);
  };
  let queue = await start();
  const { id } = await queue.enqueue('t', { payload: new Uint8Array(200_000), messageId: 'm' });
  await prepare(queue, id!);
  await queue.enqueue('t', { payload: 'healthy' });
  await queue.stop();
  for (const table of [wideTableOf('task'), wideTableOf('delayed')]) {
    for (const key of data.rowsOf(table).filter(({ part }) => String(part).endsWith('/0001')))
      data.write([{ kind: 'delete', table, key, time: (Date.now() + 1_000) * 1_000 }]);
  }

  queue = await start();
  await expect(queue.task('t', id!)).rejects.toThrow(/payload .* is missing/);
  await queue.stop();
  expect(await audit(false)).toContain('lost-chunks');
  await audit(true);
  expect(await audit(false)).toEqual([]);
  queue = await start();
  expect(await queue.redrive('t')).toMatchObject({ redriven: 0 });
  expect(await queue.lease({ max: 10 })).toMatchObject([{ payload: 'healthy' }]);
  const counts = { ready: 0, delayed: 0, leased: 1, dead: state === 'dead' ? 1 : 0 };
  await vi.waitFor(async () => expect(await queue.topic('t')).toMatchObject({ counts }), 20_000);
});
