/** The CQL definitions of the tables in `wide-tables.ts`, and the check that a keyspace has them. */
import type { TableDefinition } from '../../create-table.ts';
import { StoreDamagedError } from '../../store.ts';
import { snakeCase } from '../../tables.ts';
import { WIDE_TABLES } from '../wide-tables.ts';
import type { CqlClient } from './client.ts';
import { optionsOf } from './table-options.ts';

/** All CQL tables, in the order of creation. If the last table exists, the creation of the schema has finished. */
export const CQL_TABLES: readonly TableDefinition[] = WIDE_TABLES.map(
  ({ name, about, partition, clustering, columns }) => ({
    name,
    about,
    columns: columns.map(([column, type, about]) => [snakeCase(column), type, about]),
    key: [`(${partition.join(', ')})`, ...clustering.map(snakeCase)].join(', '),
    options: optionsOf(name),
  }),
);

/**
 * Whether the keyspace has all tables. Further tables and columns do no harm: a later version may have added them.
 * @throws StoreDamagedError if the keyspace has another format
 */
export async function hasAllTables(client: CqlClient): Promise<boolean> {
  const query = 'SELECT table_name, column_name, type FROM system_schema.columns WHERE keyspace_name = ?';
  const rows = await client.rows(query, [client.keyspace]);
  const tables = new Set(rows.map((row) => row.table_name));
  const found = new Set(rows.map((row) => `${row.table_name}.${row.column_name} ${row.type}`));
  const hasLastTable = tables.has(CQL_TABLES.at(-1)!.name);
  for (const { name, columns } of CQL_TABLES) {
    // If the last table is missing, the schema is unfinished, so other tables may be missing too. Another server may be
    // creating them, or may have died midway.
    if (!tables.has(name) && !hasLastTable) continue;
    const missing = columns.find(([column, type]) => !found.has(`${name}.${column} ${type}`));
    if (missing === undefined) continue;
    throw new StoreDamagedError(
      `${client.name} has a format that this version cannot read: it lacks ${name}.${missing[0]} of type ${missing[1]}. ` +
        'The keyspace was not changed. Choose another keyspace',
    );
  }
  return hasLastTable;
}
