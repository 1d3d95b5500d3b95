/** An audit finds and repairs damage in a keyspace. */
import { describe, expect, it } from 'vitest';
import { auditAt } from '../../../src/audit/run.ts';
import { openQueue } from '../../../src/index.ts';
import { database, newKeyspace, openStore, queueOn } from './support/keyspace.ts';

describe.skipIf(database === null)('an audit on Cassandra', () => {
  it('finds hidden tasks, and its repair makes them deliverable', async () => {
    const store = newKeyspace();
    const first = await openQueue({ store });
    for (let index = 0; index < 30; index++) {
      const tasks = [
        { payload: index },
        { payload: 'named', messageId: `m${index}` },
        { payload: 'later', delayMs: 60_000 },
      ];
      await first.enqueue(`t/${index % 10}`, tasks);
    }
    const [done, retried] = await first.lease({ max: 2 });
    await first.settle({ ack: [{ leaseId: done!.leaseId }], nack: [{ leaseId: retried!.leaseId, delayMs: 0 }] });
    await expect(auditAt({ store }, {})).rejects.toMatchObject({ name: 'StoreInUseError' });
    await first.stop();
    expect(await auditAt({ store }, {})).toMatchObject({ entries: 90, messages: 30, rules: [] });

    const damaged = await openStore(store);
    const [log] = await damaged.read('checkpoint', [{ topic: 't/3', tier: 5 }]);
    await damaged.commit([{ table: 'checkpoint', before: log!, after: null }], []);
    await damaged.close();
    const { rules } = await auditAt({ store }, { repair: true });
    expect(rules).toContainEqual(expect.objectContaining({ rule: 'missing-checkpoint', found: 1, repaired: 1 }));
    expect(await auditAt({ store }, {})).toMatchObject({ rules: [] });
    const second = await queueOn(store);
    expect(await second.lease({ topics: ['t/3'], max: 100 })).toHaveLength(6);
  });
});
