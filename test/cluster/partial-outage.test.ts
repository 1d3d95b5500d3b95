/** One server on a database in memory, where the partitions of some topics lack a quorum. The test moves the clock. */
import { expect, onTestFinished, test } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { Client } from '../../src/client/index.ts';
import type { RowsQuery, WideColumnDatabase } from '../../src/storage/cassandra/wide-column.ts';
import { PartitionUnavailableError } from '../../src/storage/store.ts';
import { connectTo } from '../cassandra/memory-keyspace.ts';
import { MemoryDatabase } from '../simulation/wide-column/memory-database.ts';
import { manualEnvironment } from '../support/manual-environment.ts';
import { startOnManualClock } from './support/servers.ts';

const TOPICS = Array.from({ length: 20 }, (_, index) => `t/${index}/jobs`);
const AFFECTED = ['t/0/jobs', 't/11/jobs'];
const OTHERS = TOPICS.filter((topic) => !AFFECTED.includes(topic));

type Query = Pick<RowsQuery, 'table' | 'key'>;
const inTable =
  (name: string) =>
  ({ table, key }: Query): boolean =>
    table.name === name && [key.topic].flat().some((topic) => AFFECTED.includes(topic as string));
const ofPrefixes = ({ key }: Query): boolean => AFFECTED.some((topic) => key.prefix === topic.replace('jobs', '*'));

const NO_ROWS = { cacheBytes: 0 };
const NO_TOPICS = { ...NO_ROWS, topicBytes: 0, spareTopics: 0 };

/** Starts a server with one task in each topic, and then begins the outage. */
async function outage(memory: object, isAffected: (query: Query) => boolean, delayMs = 0) {
  const env = { ...manualEnvironment(), ...memory, soon: setImmediate };
  const direct = connectTo(new MemoryDatabase(env.now));
  let isOver = true;
  const check = async (query: Query): Promise<void> => {
    if (!isOver && isAffected(query)) throw new PartitionUnavailableError('no quorum');
  };
  const database: WideColumnDatabase = {
    ...direct,
    read: (query) => check(query).then(() => direct.read(query)),
    readRange: (query) => check(query).then(() => direct.readRange(query)),
  };
  const settled = async <T>(call: Promise<T>): Promise<T> => {
    let isSettled = false;
    call.then(
      () => (isSettled = true),
      () => (isSettled = true),
    );
    while (!isSettled) await env.advance(10);
    return call;
  };
  const queue = await settled(startOnManualClock(env, database));
  onTestFinished(() => settled(queue.stop()));
  await settled(queue.enqueueMany(TOPICS.map((topic) => ({ topic, payload: 1, delayMs }))));
  await env.advance(4_000);
  await settled(queue.enqueue('evicts', { payload: 1 }));
  isOver = false;
  const lease = (request: Parameters<Queue['lease']>[0]) => settled(queue.lease({ leaseMs: 600_000, ...request }));
  return {
    ...{ env, queue, lease, settled },
    begin: () => (isOver = false),
    end: () => (isOver = true),
    /** Leases until a call has waited in vain. @returns the topics of the tasks, sorted */
    async leaseAll(topics: readonly string[]): Promise<string[]> {
      const found: string[] = [];
      for (;;) {
        const tasks = await lease({ topics, max: 3, waitMs: 2_500 });
        if (tasks.length === 0) return found.sort();
        found.push(...tasks.map(({ topic }) => topic));
      }
    },
  };
}

test.each([
  ['tasks of resident topics', ['t/*'], NO_ROWS, inTable('task')],
  ['tasks of parked topics', ['t/*'], NO_TOPICS, inTable('task')],
  ['checkpoints', ['t/*'], NO_TOPICS, inTable('checkpoint')],
  ['checkpoints of named topics', TOPICS, NO_TOPICS, inTable('checkpoint')],
  ['counts of prefixes', ['t/*'], NO_TOPICS, ofPrefixes],
])('leases skip unavailable %s, and return to them', async (_, topics, memory, isAffected) => {
  const { leaseAll, end } = await outage(memory, isAffected);
  expect(await leaseAll(topics)).toEqual(OTHERS.toSorted());
  end();
  expect(await leaseAll(topics)).toEqual(AFFECTED);
});

test('a lease of only an unavailable topic fails', async () => {
  const { lease } = await outage(NO_TOPICS, inTable('checkpoint'));
  for (let call = 0; call < 2; call++)
    await expect(lease({ topics: [AFFECTED[0]!] })).rejects.toMatchObject({ code: 'store-unavailable' });
});

test('the timer reader skips unavailable topics, reports the lag, and returns to them', async () => {
  const { env, queue, end } = await outage(NO_TOPICS, inTable('checkpoint'), 20_000);
  await env.advance(22_000);
  expect(queue.status().delayed).toBe(AFFECTED.length);
  expect(queue.status().timerLagMs).toBeGreaterThan(5_000);
  end();
  await env.advance(3_000);
  expect(queue.status()).toMatchObject({ delayed: 0, timerLagMs: 0 });
});

/** Starts an outage of the table `message`, which the ack of a task with a message id reads. */
async function outageOfMessages() {
  const world = await outage(NO_ROWS, inTable('message'));
  const { env, queue, settled, begin, end } = world;
  end();
  await settled(queue.purge('t/*'));
  await settled(queue.enqueueMany(TOPICS.map((topic) => ({ topic, payload: 1, messageId: 'm' }))));
  await env.advance(4_000);
  begin();
  return world;
}

test('a settle call applies the reports whose rows are available, and refuses the others', async () => {
  const { queue, lease, settled, end } = await outageOfMessages();
  const tasks = await lease({ topics: ['t/*'], max: TOPICS.length });
  const ack = tasks.map(({ leaseId }) => ({ leaseId }));
  const codes = async () => (await settled(queue.settle({ ack }))).ack.map((item) => (item.ok ? 'ok' : item.code));
  expect(await codes()).toEqual(tasks.map(({ topic }) => (AFFECTED.includes(topic) ? 'store-unavailable' : 'ok')));
  expect(queue.status().leased).toBe(AFFECTED.length);
  const affected = ack.filter((_, at) => AFFECTED.includes(tasks[at]!.topic));
  await expect(settled(queue.settle({ ack: affected }))).rejects.toMatchObject({ code: 'store-unavailable' });
  end();
  expect(await codes()).toEqual(TOPICS.map(() => 'ok'));
});

test('a worker completes the other tasks at once, and the affected ones after the outage', async () => {
  const { queue, settled, end } = await outageOfMessages();
  const client = new Client(queue);
  const acks = new Map<string, Promise<void>>();
  const allTaken = Promise.withResolvers<void>();
  const handle = (task: { readonly topic: string; success(): Promise<void> }): void => {
    if (acks.set(task.topic, task.success()).size === TOPICS.length) allTaken.resolve();
  };
  void client.subscriber('t/*', { leaseMs: 3_600_000 }).run(handle, { concurrency: TOPICS.length });
  await settled(allTaken.promise);
  await settled(Promise.all(OTHERS.map((topic) => acks.get(topic))));
  end();
  await settled(Promise.all(acks.values()));
  expect((await settled(queue.topic('t/*'))).done).toBe(TOPICS.length);
  await settled(client.drain());
});

test.each([
  ['go on', { topicBytes: 20_000_000, spareTopics: 0 }, { ready: 1, isLagging: false }],
  ['go on, and the lag shows, if the affected topics fill the memory', NO_TOPICS, { ready: 1, isLagging: true }],
])('while many topics cannot move their delayed tasks, the timers of others %s', async (_, memory, expected) => {
  const isAffected = ({ table, key }: Query) => table.name === 'delayed' && String(key.topic).startsWith('many/');
  const { env, queue, settled } = await outage(memory, isAffected, 3_600_000);
  for (const part of [0, 1]) {
    const tasks = Array.from({ length: 650 }, (_, at) => ({ topic: `many/${part}.${at}`, payload: 1, delayMs: 3_000 }));
    await settled(queue.enqueueMany(tasks));
  }
  await settled(queue.enqueue('healthy', { payload: 1, delayMs: 5_000 }));
  await env.advance(8_000);
  const { counts } = await settled(queue.topic('*'));
  // The topic `evicts` has a ready task too.
  expect({ ready: counts.ready - 1, isLagging: queue.status().timerLagMs > 2_000 }).toEqual(expected);
});

test.each(['checkpoint', 'task', 'active'])(
  'a server that cannot read the table %s at all is not ready',
  async (name) => {
    const { queue, lease, settled, end } = await outage(NO_TOPICS, ({ table }) => table.name === name);
    await lease({ topics: ['t/*'] }).catch(() => {});
    expect(await settled(queue.readiness())).toMatchObject({
      ready: false,
      reasons: [expect.stringContaining('no quorum')],
    });
    end();
    expect(await settled(queue.readiness())).toMatchObject({ ready: true });
  },
);

test('a server stays ready if only some partitions are unreadable', async () => {
  const { queue, lease, settled } = await outage(NO_TOPICS, inTable('checkpoint'));
  await expect(lease({ topics: [AFFECTED[0]!] })).rejects.toMatchObject({ code: 'store-unavailable' });
  expect(await settled(queue.readiness())).toMatchObject({ ready: true });
});
