/** Temporary keyspaces on Cassandra, either on running nodes or on a node that the benchmark starts. */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { CqlClient } from '../../src/storage/cassandra/cql/client.ts';
import { dockerFault, startContainer } from '../../test/support/cassandra/docker.ts';
import { startCluster } from '../../test/support/cassandra/node.ts';
import { built } from './build.ts';
import type { Stores } from './stores.ts';

export interface CassandraStores extends Stores {
  /** Connects to the keyspace of an address from `fresh()`, with the same driver settings as the store. */
  connect(address: string): Promise<CqlClient>;
}

/** The node's heap is small, because the node shares the machine with the benchmark. */
const HEAP_MB = 1024;

export async function cassandraStores(store: string, progress: (text: string) => void): Promise<CassandraStores> {
  const given = store === 'cassandra' ? null : partsOf(store);
  const started = given === null ? await startOne(progress) : null;
  const hosts = given?.hosts ?? started?.hosts ?? '';
  const parameters = given?.parameters ?? 'replication=1';
  const addresses: string[] = [];
  return {
    fresh: () => {
      const keyspace = `bench_${randomBytes(6).toString('hex')}`;
      const address = `cassandra://${hosts}/${keyspace}${parameters === '' ? '' : `?${parameters}`}`;
      addresses.push(address);
      return address;
    },
    connect,
    clear: async () => {
      // Stopping a temporary node also deletes its keyspaces.
      if (started !== null) await started.stop();
      else for (const address of addresses) await drop(address);
    },
  };
}

function partsOf(store: string): { readonly hosts: string; readonly parameters: string } {
  const match = /^cassandra:\/\/([^/?]+)\/?(?:\?(.*))?$/.exec(store);
  if (match === null) {
    throw new Error(`--store: "${store}" must name nodes but no keyspace; for example: cassandra://127.0.0.1:9042`);
  }
  return { hosts: match[1]!, parameters: match[2] ?? '' };
}

/** Starts a node in Docker if possible, and otherwise from Maven's jars. */
async function startOne(progress: (text: string) => void): Promise<{ readonly hosts: string; stop(): Promise<void> }> {
  progress('starting a Cassandra node');
  if ((await dockerFault()) === null) return startContainer();
  const directory = mkdtempSync(join(tmpdir(), 'ebbmark-bench-'));
  const clear = () => rmSync(directory, { recursive: true, force: true });
  try {
    const { nodes, options } = await startCluster(directory, 1, { heapMb: HEAP_MB, isMeasured: true });
    const stop = async () => {
      await nodes[0]?.stop();
      clear();
    };
    return { hosts: `${options[0]!.address}:${options[0]!.cqlPort}`, stop };
  } catch (error) {
    clear();
    throw error;
  }
}

async function connect(address: string): Promise<CqlClient> {
  const client = await built<typeof import('../../src/storage/cassandra/cql/client.ts')>(
    'storage/cassandra/cql/client.js',
  );
  const addresses = await built<typeof import('../../src/storage/cassandra/cql/address.ts')>(
    'storage/cassandra/cql/address.js',
  );
  return client.CqlClient.connect(addresses.parseCassandraAddress(address), addresses.readAccess({}));
}

async function drop(address: string): Promise<void> {
  const cluster = await connect(address);
  try {
    await cluster.define(`DROP KEYSPACE IF EXISTS ${cluster.keyspace}`);
  } finally {
    await cluster.close();
  }
}
