import { describe, expect, it, onTestFinished } from 'vitest';
import { openKeyspace } from '../../../src/storage/cassandra/cql/connect.ts';
import { storeConformance } from '../../storage/conformance.ts';
import { keyspaceOf } from '../../support/cassandra/database.ts';
import { database, openStore } from './support/keyspace.ts';

describe.skipIf(database === null)('Cassandra', () => {
  storeConformance('Cassandra', async () => {
    const address = database!.newAddress();
    const open = () => openStore(address);
    return { store: await open(), restart: open, takeOver: open, dispose: () => database!.drop(address) };
  });

  it('refuses a keyspace of another format with the same schema version, and does not change it', async () => {
    const address = database!.newAddress();
    const keyspace = keyspaceOf(address);
    await (await openKeyspace({ address })).close();
    const client = await database!.connect();
    onTestFinished(() => client.shutdown().then(() => database!.drop(address)));
    const columns = async () =>
      (await client.execute(`SELECT * FROM system_schema.columns WHERE keyspace_name = '${keyspace}'`)).rows;
    for (const [change, missing] of [
      [`DROP TABLE ${keyspace}.message`, 'message.topic'],
      [`ALTER TABLE ${keyspace}.checkpoint DROP scan_cursor`, 'checkpoint.scan_cursor'],
      [`DROP TABLE ${keyspace}.journal`, 'checkpoint.scan_cursor'],
    ] as const) {
      await client.execute(change);
      const before = await columns();
      await expect(openKeyspace({ address })).rejects.toThrow(`this version cannot read: it lacks ${missing}`);
      expect(await columns()).toEqual(before);
    }
  });
});
