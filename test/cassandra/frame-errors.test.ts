import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import cassandra from 'cassandra-driver';
import { expect, onTestFinished, test } from 'vitest';
import { closeOnFrameErrors } from '../../src/storage/cassandra/cql/frame-errors.ts';

/** An EVENT frame of protocol version 4. Its body announces a text of 50 bytes, but has only one. */
const TRUNCATED_EVENT = Buffer.from('8400ffff0c00000003003241', 'hex');

test('a malformed frame fails the requests of its connection, instead of ending the process', async () => {
  const node = createServer((socket) => socket.on('error', () => {}).once('data', () => socket.write(TRUNCATED_EVENT)));
  await once(node.listen(0, '127.0.0.1'), 'listening');
  const address = `127.0.0.1:${(node.address() as AddressInfo).port}`;
  const client = new cassandra.Client({ contactPoints: [address], localDataCenter: 'none' });
  onTestFinished(() => client.shutdown().finally(() => node.close()));
  closeOnFrameErrors();
  await expect(client.connect()).rejects.toThrow(/RangeError|Socket was closed/);
});
