/** The Cassandra store on the simulator's database in memory, without faults. */
import { onTestFinished } from 'vitest';
import type { Runtime } from '../../src/core/runtime.ts';
import { systemRuntime } from '../../src/storage/cassandra/cql/system-runtime.ts';
import { startKeyspace } from '../../src/storage/cassandra/keyspace.ts';
import { takeKeyspace } from '../../src/storage/cassandra/open-store.ts';
import type { WideColumnDatabase } from '../../src/storage/cassandra/wide-column.ts';
import { allOf, MemoryDatabase } from '../simulation/wide-column/memory-database.ts';

/** A connection to a database in memory. */
export const connectTo = (data: MemoryDatabase): WideColumnDatabase => ({
  ...{ name: 'memory', isClosed: false, warn() {}, close: async () => {} },
  read: async (query) => allOf(data.read(query)),
  readRange: async (query) => allOf(data.readRange(query)),
  scan: async (query) => allOf(data.scan(query)),
  write: async (mutations) => void data.write(mutations),
  writeIf: async (mutations) => ({ kind: data.writeIf(mutations) ? 'applied' : 'refused' }),
  readClocks: async () => [{ theirs: Date.now(), sentAt: performance.now(), answeredAt: performance.now() }],
});

export async function memoryKeyspace(runtime: Runtime = systemRuntime, shards = 2) {
  const data = new MemoryDatabase(Date.now);
  const database = connectTo(data);
  const connection = { database, runtime, log: { info() {}, warn() {} } };
  const keyspace = await startKeyspace(connection, { shards, consistency: 'global', isNew: true });
  const store = await takeKeyspace(keyspace);
  onTestFinished(() => store.close());
  return { data, keyspace, store };
}
