/** Keyspaces on the test database, and queues, servers and proxies on them. Each one ends with its test. */
import { afterAll, onTestFinished } from 'vitest';
import { openQueue, type Queue } from '../../../../src/index.ts';
import { openKeyspace } from '../../../../src/storage/cassandra/cql/connect.ts';
import { takeKeyspace } from '../../../../src/storage/cassandra/open-store.ts';
import { testDatabase } from '../../../support/cassandra/database.ts';
import { TcpProxy } from '../../../support/tcp-proxy.ts';

/** Null: no Cassandra is available, and the tests are skipped. */
export const database = await testDatabase();

/** Returns the address of a new keyspace, which is dropped after the current test. */
export function newKeyspace(): string {
  const address = database!.newAddress('replication=1');
  onTestFinished(() => database!.drop(address));
  return address;
}

/** Returns the address of a new keyspace, which is dropped after the current `describe` block. */
export function sharedKeyspace(): string {
  const address = database?.newAddress('replication=1') ?? '';
  afterAll(() => database?.drop(address));
  return address;
}

/** Opens a store that takes all shards. The caller closes it, or leaves it open to simulate a crash. */
export const openStore = async (address: string) => takeKeyspace(await openKeyspace({ address }));

export async function storeOn(address: string) {
  const store = await openStore(address);
  onTestFinished(() => store.close());
  return store;
}

export async function queueOn(store: string, options: { readonly maxPayloadBytes?: number } = {}): Promise<Queue> {
  const queue = await openQueue({ store, ...options });
  onTestFinished(() => queue.stop());
  return queue;
}

/** Starts a proxy in front of the first node. Returns it, and the keyspace's address through it. */
export async function behindProxy(direct: string) {
  const proxy = new TcpProxy(/\/\/([^/,]+)/.exec(direct)![1]!);
  const port = await proxy.listen();
  onTestFinished(() => proxy.close());
  return { proxy, port, address: direct.replace(/\/\/[^/]+/, `//127.0.0.1:${port}`) };
}
