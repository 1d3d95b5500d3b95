/** Commits to the journal: heartbeats, and answers that are lost. */
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import { Journal, readRevisions } from '../../../src/storage/cassandra/journal.ts';
import { openKeyspace } from '../../../src/storage/cassandra/keyspace.ts';
import { joinKeyspace } from '../../../src/storage/cassandra/open-store.ts';
import { CassandraStore } from '../../../src/storage/cassandra/store.ts';
import { testDatabase } from '../../support/cassandra/database.ts';
import { until } from '../faults/support/servers.ts';
import { TcpProxy } from '../faults/support/tcp-proxy.ts';

const database = await testDatabase();
const HOUR_MS = 3_600_000;

describe.skipIf(database === null)('the journal', () => {
  const address = database?.newAddress('replication=1') ?? '';
  afterAll(() => database?.drop(address));

  async function connect() {
    const keyspace = await openKeyspace({ address });
    onTestFinished(keyspace.close);
    const revisionOf = async (name: string) => (await readRevisions(keyspace.cluster, [name])).get(name)!;
    return { keyspace, revisionOf };
  }

  it.each([HOUR_MS, -HOUR_MS])(
    'gets heartbeats by the monotonic clock, with timestamps %i ms off',
    async (offsetMs) => {
      const { keyspace, revisionOf } = await connect();
      const journal = await Journal.open(keyspace.cluster, () => keyspace.clock.now() + offsetMs);
      const store = new CassandraStore(keyspace, journal);
      onTestFinished(() => store.close());
      await store.commit([], []);
      const revision = await revisionOf(journal.name);
      await store.heartbeat(HOUR_MS / 2);
      expect(await revisionOf(journal.name)).toBe(revision);
      await until(20_000, async () => {
        await store.heartbeat(1);
        expect(await revisionOf(journal.name)).toBeGreaterThan(revision);
      });
    },
  );

  it('logs a commit whose answer was lost, and retries it', async () => {
    const { revisionOf } = await connect();
    const node = /\/\/([^/]+)/.exec(address)![1]!;
    const proxy = new TcpProxy(node.split(',')[0]!);
    const warnings: string[] = [];
    const log = { info() {}, warn: (_fields: object, message: string) => void warnings.push(message) };
    const keyspace = await openKeyspace({ address: address.replace(node, `127.0.0.1:${await proxy.listen()}`), log });
    const store = await joinKeyspace(keyspace);
    onTestFinished(() =>
      store
        .close()
        .then(keyspace.close)
        .then(() => proxy.close()),
    );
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
