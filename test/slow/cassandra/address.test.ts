import { describe, expect, it } from 'vitest';
import { openKeyspace } from '../../../src/storage/cassandra/cql/connect.ts';
import { database, newKeyspace, queueOn } from './support/keyspace.ts';

describe.skipIf(database === null)('an address that does not fit', () => {
  it('gets an error that names the options to write', async () => {
    const address = newKeyspace();
    await expect(queueOn(address.replace('replication=1', 'replication=7'))).rejects.toThrow('7 copies need 7 nodes');
    await expect(queueOn(address.replace('replication=1', 'replication=typo:1'))).rejects.toThrow(
      '"typo" is not one of the datacenters',
    );
    const queue = await queueOn(`${address}&consistency=global`);
    await expect(queue.backup()).rejects.toThrow('see ebbmark copy --help');
    await expect(queueOn(address)).rejects.toThrow('uses consistency=global. Write that in its address');

    const warnings: string[] = [];
    const log = { info() {}, warn: (_: object, message: string) => void warnings.push(message) };
    const more = `${address.replace('replication=1', 'replication=3')}&consistency=global`;
    await (await openKeyspace({ address: more, log })).close();
    expect(warnings.join('\n')).toContain('To add copies, stop all servers first');
  });
});
