/** A quorum can lack rows after `ALTER KEYSPACE`, so a server must not use the keyspace until it is repaired. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { openKeyspace } from '../../../src/storage/cassandra/cql/connect.ts';
import { META } from '../../../src/storage/cassandra/wide-tables.ts';
import { keyspaceOf } from '../../support/cassandra/database.ts';
import { database, newKeyspace } from './support/keyspace.ts';

describe.skipIf(database === null)('a change of the replication', () => {
  it('halts an open keyspace for good, and refuses a start with the old address', async () => {
    const address = newKeyspace();
    const admin = await database!.connect();
    onTestFinished(() => admin.shutdown());
    const dc = admin.hosts.values()[0]!.datacenter;
    const alter = (copies: number, more = '') =>
      admin.execute(
        `ALTER KEYSPACE ${keyspaceOf(address)} WITH replication = {'class': 'NetworkTopologyStrategy', '${dc}': ${copies}} ${more}`,
      );
    let onWarning = (_message: string): void => {};
    const log = { info() {}, warn: (_: object, message: string) => onWarning(message) };
    const keyspace = await openKeyspace({ address, log });
    onTestFinished(() => keyspace.close());
    const read = () => keyspace.database.read({ table: META, key: { name: 'schema' } });
    const warning = new Promise<string>((resolve) => (onWarning = resolve));

    await alter(1, 'AND durable_writes = false');
    expect(await read()).toHaveLength(1);

    await alter(2);
    const advice = `its replication changed from ${dc}:1 to ${dc}:2. Stop all servers`;
    expect(await warning).toContain(advice);
    await expect(openKeyspace({ address })).rejects.toThrow('has more copies than its address says');

    // With one copy, the node could answer again.
    await alter(1);
    await expect(read()).rejects.toThrow(advice);
    const put = { kind: 'put', table: META, cells: { name: 'new', value: '' }, expect: { value: null } } as const;
    await expect(keyspace.database.writeIf([put])).rejects.toThrow(advice);
  });
});
