import { expect, onTestFinished, test } from 'vitest';
import { parseCassandraAddress } from '../../../src/storage/cassandra/cql/address.ts';
import { CqlClient } from '../../../src/storage/cassandra/cql/client.ts';
import { behindProxy, database, newKeyspace } from './support/keyspace.ts';

const SOON = { timeout: 30_000 };

test.skipIf(database === null)(
  'an outage of all nodes leaves no pool behind that would outlive the client',
  async () => {
    const { proxy, port, address } = await behindProxy(newKeyspace());
    const client = await CqlClient.connect(parseCassandraAddress(address), {});
    onTestFinished(() => client.close());
    const [host] = client.hosts;
    for (const _ of [1, 2, 3]) {
      await proxy.close();
      await expect.poll(() => host!.isUp(), SOON).toBe(false);
      await proxy.listen(port);
      await expect.poll(() => host!.isUp() && client.hosts[0]!.isUp(), SOON).toBe(true);
    }
    expect(client.hosts[0] === host).toBe(true);
  },
);
