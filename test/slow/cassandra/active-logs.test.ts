/** The index of active logs: it forgets those at rest, and none that changes meanwhile. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { shardOf } from '../../../src/core/message.ts';
import { openKeyspace } from '../../../src/storage/cassandra/keyspace.ts';
import { openCassandraStore } from '../../../src/storage/cassandra/open.ts';
import type { LogRow } from '../../../src/storage/tables.ts';
import { testDatabase } from '../../support/cassandra/database.ts';

const database = await testDatabase();
const TOPICS = 10_500;
const ACTIVE = 100;
const PAGE = 20_000;

const logOf = (topic: string, version: number, trimmed: number): LogRow => ({
  ...{ topic, tier: 5, version, nextId: 1, scan: trimmed, completion: trimmed, trimmed, ready: 1 - trimmed },
  ...{ delayed: 0, leased: 0, bytes: 0, wakeAt: null, readySince: null, leasedAt: null, settledAt: null, done: 0 },
});

describe.skipIf(database === null)('the index of active logs', () => {
  it('forgets those at rest, and none that becomes active meanwhile', async () => {
    const address = database!.newAddress('replication=1');
    onTestFinished(() => database!.drop(address));
    const topics: string[] = [];
    for (let nth = 0; topics.length < TOPICS; nth++) if (shardOf(`t/${nth}`, 32) === 3) topics.push(`t/${nth}`);
    let store = await openCassandraStore({ address });
    const change = (some: readonly string[], version: number, trimmed: number) =>
      store.commit(
        some.map((topic) => ({
          table: 'log' as const,
          before: version === 1 ? null : logOf(topic, version - 1, 1 - trimmed),
          after: logOf(topic, version, trimmed),
        })),
        [],
      );
    for (let at = 0; at < TOPICS; at += 500) await change(topics.slice(at, at + 500), 1, 0);
    // A write that is still under way would keep its log in the index. That is harmless, but this test counts exactly.
    await store.close();
    store = await openCassandraStore({ address });
    // Reads what is there, and counts it.
    expect(await store.readPage('log', 3, null, PAGE)).toHaveLength(TOPICS);
    for (let at = ACTIVE; at < TOPICS; at += 500) await change(topics.slice(at, at + 500), 2, 1);
    const [early, late] = [topics.slice(-20, -10), topics.slice(-10)];
    await store.tidyIndex(3, async () => {
      // Some wake up before the tables know that they were at rest, and some later.
      await change(early, 3, 0);
      return topics.slice(0, ACTIVE).map((topic) => ({ topic, tier: 5 }));
    });
    await change(late, 3, 0);
    const active = [...topics.slice(0, ACTIVE), ...early, ...late].sort();
    await store.close();

    const { active: index, close } = await openKeyspace({ address });
    expect((await index.page(3, null, PAGE)).map(({ topic }) => topic).sort()).toEqual(active);
    await close();
    const heir = await openCassandraStore({ address });
    expect((await heir.readPage('log', 3, null, PAGE)).map(({ topic }) => topic).sort()).toEqual(active);
    await heir.close();
  });
});
