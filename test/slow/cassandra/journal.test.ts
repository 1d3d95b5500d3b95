/** Commits to the journal: heartbeats, and answers that are lost. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { openKeyspace } from '../../../src/storage/cassandra/cql/connect.ts';
import { Journal, readRevisions } from '../../../src/storage/cassandra/journal.ts';
import { joinKeyspace } from '../../../src/storage/cassandra/open-store.ts';
import { CassandraStore } from '../../../src/storage/cassandra/store.ts';
import { until } from '../../support/server-process.ts';
import { behindProxy, database, sharedKeyspace } from './support/keyspace.ts';

const HOUR_MS = 3_600_000;

describe.skipIf(database === null)('the journal', () => {
  const address = sharedKeyspace();

  async function connect() {
    const keyspace = await openKeyspace({ address });
    onTestFinished(keyspace.close);
    const revisionOf = async (name: string) => (await readRevisions(keyspace, [name])).get(name)!;
    return { keyspace, revisionOf };
  }

  it.each([HOUR_MS, -HOUR_MS])(
    'raises its revision at an empty commit, with timestamps %i ms off',
    async (offsetMs) => {
      const { keyspace, revisionOf } = await connect();
      const journal = await Journal.open(keyspace, () => keyspace.clock.now() + offsetMs);
      const store = new CassandraStore(keyspace, journal);
      onTestFinished(() => store.close());
      const revision = await revisionOf(journal.name);
      await store.commit([], []);
      expect(await revisionOf(journal.name)).toBeGreaterThan(revision);
    },
  );

  it('logs a commit whose answer was lost, and retries it', async () => {
    const { revisionOf } = await connect();
    const { proxy, address: through } = await behindProxy(address);
    const warnings: string[] = [];
    const log = { info() {}, warn: (_fields: object, message: string) => void warnings.push(message) };
    const keyspace = await openKeyspace({ address: through, log });
    const store = await joinKeyspace(keyspace);
    onTestFinished(() => store.close().then(keyspace.close));
    await store.commit([], []);
    const { name } = store.shardTable;
    const revision = await revisionOf(name);
    proxy.hold();
    const commit = store.commit([], []);
    await until(20_000, async () => expect(await revisionOf(name)).toBeGreaterThan(revision));
    proxy.cut();
    await commit;
    expect(warnings).toContain('failed to learn the outcome of a conditional write; will retry');
  });
});
