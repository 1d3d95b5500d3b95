/** The index of active logs follows from commits, and an audit restores it. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { auditAt } from '../../../src/audit/run.ts';
import { shardOf } from '../../../src/core/message.ts';
import { openQueue } from '../../../src/index.ts';
import { openCassandraStore } from '../../../src/storage/cassandra/open-store.ts';
import { log, put } from '../../storage/rows.ts';
import { keyspaceOf, testDatabase } from '../../support/cassandra/database.ts';

const database = await testDatabase();

describe.skipIf(database === null)('the index of active logs', () => {
  it.each(['stop', 'crash'])('has exactly the active logs after a %s', async (end) => {
    const address = database!.newAddress('replication=1');
    onTestFinished(() => database!.drop(address));
    const topics = Array.from({ length: 10_000 }, (_, index) => `t/${index}`).filter((name) => shardOf(name, 32) === 3);
    const active = (topic: string) => log(topic, 5);
    const resting = (topic: string) => ({ ...active(topic), trimmed: active(topic).nextId, delayed: 0 });
    const first = await openCassandraStore({ address });
    await first.commit(
      topics.map((topic) => put('checkpoint', null, active(topic))),
      [],
    );
    await first.close();
    const store = await openCassandraStore({ address });
    onTestFinished(() => store.close());
    await store.commit(
      topics.slice(10).map((topic) => put('checkpoint', active(topic), resting(topic))),
      [],
    );
    await store.commit(
      topics.slice(-10).map((topic) => put('checkpoint', resting(topic), active(topic))),
      [],
    );
    if (end === 'stop') await store.close();

    const heir = await openCassandraStore({ address });
    onTestFinished(() => heir.close());
    const listed = (await heir.readPage('checkpoint', 3, null, topics.length)).map(({ topic }) => topic);
    expect(listed).toEqual([...topics.slice(0, 10), ...topics.slice(-10)].sort());
  });

  it('is checked and repaired by an audit', async () => {
    const store = database!.newAddress('replication=1');
    onTestFinished(() => database!.drop(store));
    const first = await openQueue({ store });
    await first.enqueue('t/a', [{ payload: 1 }, { payload: 2, delayMs: 600_000 }]);
    await first.stop();
    const client = await database!.connect();
    await client.execute(`TRUNCATE ${keyspaceOf(store)}.active`);
    await client.shutdown();
    expect(await auditAt({ store }, { repair: true })).toMatchObject({
      rules: [{ rule: 'unlisted-log', found: 2, repaired: 2 }],
    });
    expect(await auditAt({ store }, {})).toMatchObject({ rules: [] });
    const second = await openQueue({ store });
    onTestFinished(() => second.stop());
    expect((await second.topic('t/*')).counts).toMatchObject({ ready: 1, delayed: 1 });
  });
});
