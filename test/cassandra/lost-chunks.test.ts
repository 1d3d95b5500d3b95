/** A large payload that has lost a chunk never reaches a worker, and an audit makes its topic work again. */
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { systemEnvironment } from '../../src/api/environment.ts';
import { silentLogger } from '../../src/api/logger.ts';
import type { Queue } from '../../src/api/queue.ts';
import { auditStore } from '../../src/audit/audit.ts';
import { EngineQueue } from '../../src/engine/engine-queue.ts';
import { systemRuntime } from '../../src/storage/cassandra/cql/system-runtime.ts';
import { startKeyspace } from '../../src/storage/cassandra/keyspace.ts';
import { takeKeyspace } from '../../src/storage/cassandra/open-store.ts';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { MemoryDatabase } from '../simulation/wide-column/memory-database.ts';
import { nackAll } from '../support/queue.ts';
import { connectTo } from './memory-keyspace.ts';

const fail = async (queue: Queue, how: object) => nackAll(queue, await queue.lease(), { ...how });

const STATES: Readonly<Record<string, (queue: Queue, id: string) => unknown>> = {
  ready: () => {},
  delayed: (queue, id) => queue.reschedule('t', id, { delayMs: 300 }),
  retried: (queue) => fail(queue, { delayMs: 0 }),
  dead: (queue) => fail(queue, { dead: true }),
};

/** A keyspace without a server. The first task of its topic `t` has lost a chunk. */
async function damaged(prepare: (queue: Queue, id: string) => unknown) {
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
  const queue = await start();
  const { id } = await queue.enqueue('t', { payload: new Uint8Array(200_000), messageId: 'm' });
  await prepare(queue, id!);
  await queue.enqueue('t', { payload: 'healthy' });
  await queue.stop();
  for (const table of [wideTableOf('task'), wideTableOf('delayed')]) {
    for (const key of data.rowsOf(table).filter(({ part }) => String(part).endsWith('/0001')))
      data.write([{ kind: 'delete', table, key, time: (Date.now() + 1_000) * 1_000 }]);
  }
  return { start, audit, id };
}

test.each(Object.entries(STATES))('a task that is %s', async (state, prepare) => {
  const { start, audit, id } = await damaged(prepare);
  let queue = await start();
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

const leased = (queue: Queue) => queue.lease({ topics: ['t'], worker: 'w' });

/** Calls that read the damaged topic `t` and the healthy topic `u`, whose task `id` is leased. */
const CALLS: Readonly<Record<string, (queue: Queue, id: string) => Promise<void>>> = {
  async scanTasks(queue) {
    const { damagedTopic, after } = await queue.scanTasks();
    expect(damagedTopic).toBe('t');
    expect((await queue.scanTasks({ after: after! })).tasks).toMatchObject([{ topic: 'u' }]);
  },
  search: async (queue, id) => expect((await queue.search({ text: id })).tasks).toMatchObject([{ id }]),
  workers: async (queue, id) => expect((await queue.workers()).leases).toMatchObject([{ id }]),
  async endLeases(queue, id) {
    await queue.endLeases('w');
    expect((await queue.task('u', id)).leaseUntil ?? 0).toBeLessThan(Date.now() + 5_000);
  },
  async enqueueMany(queue) {
    const tasks = ['t', 'u'].map((topic) => ({ topic, payload: 1, messageId: 'm', onDuplicate: 'debounce' as const }));
    expect(await queue.enqueueMany(tasks)).toMatchObject([{ code: 'topic-damaged' }, { id: expect.any(String) }]);
  },
};

describe.each(Object.entries({ ...STATES, leased }))('beside a task that is %s', (_state, prepare) => {
  test.each(Object.entries(CALLS))('%s works for another topic', async (_name, call) => {
    const queue = await (await damaged(prepare)).start();
    const { id } = await queue.enqueue('u', { payload: 1 });
    await queue.lease({ topics: ['u'], worker: 'w' });
    await call(queue, id!);
  });
});
