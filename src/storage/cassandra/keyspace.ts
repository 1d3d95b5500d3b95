/**
 * A `Keyspace` is an open database with its clock and table access. It outlives a store: a fenced server opens a new
 * store on the same keyspace.
 */
import type { Migration } from '../store.ts';
import { DatabaseClock } from './database-clock.ts';
import { IndexTables } from './index-tables.ts';
import { agreeOnFormat, type Format, SCHEMA } from './meta.ts';
import { ReadBreaker } from './read-breaker.ts';
import { ReadScheduler } from './read-scheduler.ts';
import { TableReader } from './table-reader.ts';
import type { Connection } from './wide-column.ts';

export interface Keyspace extends Connection {
  readonly clock: DatabaseClock;
  readonly reader: TableReader;
  readonly reads: ReadScheduler;
  readonly breaker: ReadBreaker;
  readonly indexes: IndexTables;
  readonly shards: number;
  readonly migration: Migration;
  close(): Promise<void>;
}

/**
 * Checks the format of a database that has all tables, and starts its clock.
 * @param format `isNew` says whether the caller has just created the tables
 * @throws the errors of `agreeOnFormat`
 */
export async function startKeyspace(
  connection: Connection,
  format: Format & { readonly isNew: boolean },
): Promise<Keyspace> {
  const { database, runtime, log } = connection;
  const shards = await agreeOnFormat(connection, format);
  const clock = new DatabaseClock(() => database.readClocks(), runtime, log);
  await clock.start();
  const reads = new ReadScheduler(runtime);
  const breaker = new ReadBreaker(connection);
  const indexes = new IndexTables(connection, reads, breaker, shards);
  return {
    ...connection,
    clock,
    reads,
    breaker,
    indexes,
    shards,
    reader: new TableReader(connection, reads, breaker),
    migration: { schema: SCHEMA, created: format.isNew },
    close: () => {
      clock.stop();
      return database.close();
    },
  };
}
