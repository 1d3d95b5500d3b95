/** The index of active logs follows from commits, and an audit restores it. */
import { describe, expect, it } from 'vitest';
import { auditAt } from '../../../src/audit/run.ts';
import { shardOf } from '../../../src/core/message-keys.ts';
import { openQueue } from '../../../src/index.ts';
import { log, put } from '../../storage/rows.ts';
import { keyspaceOf } from '../../support/cassandra/database.ts';
import { database, newKeyspace, openStore, queueOn, storeOn } from './support/keyspace.ts';

describe.skipIf(database === null)('the index of active logs', () => {
  it.each(['stop', 'crash'])('has exactly the active logs after a %s', async (end) => {
    const address = newKeyspace();
    const topics = Array.from({ length: 10_000 }, (_, index) => `t/${index}`).filter((name) => shardOf(name, 32) === 3);
    const active = (topic: string) => log(topic, 5);
    const resting = (topic: string) => ({ ...active(topic), trimmed: active(topic).nextId, delayed: 0, lane: null });
    const first = await openStore(address);
    await first.commit(
      topics.map((topic) => put('checkpoint', null, active(topic))),
      [],
    );
    await first.close();
    const store = await storeOn(address);
    await store.commit(
      topics.slice(10).map((topic) => put('checkpoint', active(topic), resting(topic))),
      [],
    );
    await store.commit(
      topics.slice(-10).map((topic) => put('checkpoint', resting(topic), active(topic))),
      [],
    );
    if (end === 'stop') await store.close();

    const heir = await storeOn(address);
    const listed = (await heir.readActive(3, [5], '', topics.length)).entries.map(({ topic }) => topic);
    expect(listed).toEqual([...topics.slice(0, 10), ...topics.slice(-10)].sort());
  });

  it('is checked and repaired by an audit', async () => {
    const store = newKeyspace();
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
    const second = await queueOn(store);
    expect((await second.topic('t/*')).counts).toMatchObject({ ready: 1, delayed: 1 });
  });
});
