/** One server on a database in memory, where the partitions of some topics lack a quorum. The test moves the clock. */
import { expect, onTestFinished, test } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import type { Queue } from '../../src/api/queue.ts';
import { HttpTransport } from '../../src/cluster/http-transport.ts';
import { ClusterQueue } from '../../src/cluster/queue.ts';
import { startKeyspace } from '../../src/storage/cassandra/keyspace.ts';
import type { RowsQuery, WideColumnDatabase } from '../../src/storage/cassandra/wide-column.ts';
import { PartitionUnavailableError } from '../../src/storage/store.ts';
import { connectTo } from '../cassandra/memory-keyspace.ts';
import { MemoryDatabase } from '../simulation/wide-column/memory-database.ts';
import { manualEnvironment } from '../support/manual-environment.ts';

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
    readClocks: async () => [{ theirs: env.now(), sentAt: env.monotonic(), answeredAt: env.monotonic() }],
  };
  const format = { shards: 2, consistency: 'global', isNew: true } as const;
  const open = () => startKeyspace({ database, runtime: env, log: silentLogger }, format);
  const transport = new HttpTransport({}, silentLogger);
  const settled = async <T>(call: Promise<T>): Promise<T> => {
    let isSettled = false;
    call.then(
      () => (isSettled = true),
      () => (isSettled = true),
    );
    while (!isSettled) await env.advance(10);
    return call;
  };
  const queue = await settled(ClusterQueue.start(open, { env, log: silentLogger, transport }));
  onTestFinished(() => settled(queue.stop()));
  await settled(queue.enqueueMany(TOPICS.map((topic) => ({ topic, payload: 1, delayMs }))));
  await env.advance(4_000);
  await settled(queue.enqueue('evicts', { payload: 1 }));
  isOver = false;
  const lease = (request: Parameters<Queue['lease']>[0]) => settled(queue.lease({ leaseMs: 600_000, ...request }));
  return {
    ...{ env, queue, lease },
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
