/**
 * The CQL statements for the tables of `tables.ts`.
 *
 * A read fails in Cassandra after 100,000 tombstones, and its `LIMIT` counts only live rows. So each deletion also writes a
 * placeholder («marker» in the code): a live row with version 0. It expires when Cassandra may purge the tombstone. A `LIMIT`
 * therefore also bounds the tombstones of a read. See docs/adr/0006-tombstones-and-pointers.md.
 */
import { expires, snakeCase, TABLES, type Table } from '../tables.ts';
import { columnsOf, computedOf, hasParts, layoutOf, STORED } from './layout.ts';
import { GRACE_S } from './table-options.ts';

/** The seconds added to each TTL, because the nodes' clocks may differ. */
export const EXPIRY_SLACK_S = 60;
/** The minimum TTL. With a shorter one, an expired row would count as a tombstone for the rest of `gc_grace_seconds`. */
export const MIN_TTL_S = GRACE_S + EXPIRY_SLACK_S;

interface Statements {
  readonly insert: string;
  readonly delete: string;
  readonly mark: string;
  readonly select: string;
  readonly find: string;
  readonly all: string;
}

/** The columns of a table that are not part of its key. */
export const valueColumns = (table: Table): readonly string[] =>
  Object.keys(columnsOf(table)).filter((column) => !(TABLES[table].key as readonly string[]).includes(column));

function statementsOf(keyspace: string, table: Table): Statements {
  const { partition, within, order } = layoutOf(table);
  const name = `${keyspace}.${layoutOf(table).name}`;
  const columns = Object.keys(columnsOf(table)).map(snakeCase);
  const written = [...computedOf(table), ...columns];
  const place = [...partition, ...within].map((column) => `${snakeCase(column)} = ?`).join(' AND ');
  const key = order.map((column) => ` AND ${snakeCase(column)} = ?`).join('');
  const [part, noPart] = hasParts(table) ? [', part', ", ''"] : ['', ''];
  // Expiring rows use UPDATE. After an INSERT, the expired key would count as a tombstone for another grace period.
  const update = `UPDATE ${name} USING TIMESTAMP ? AND TTL`;
  const expiring = `${update} ? SET ${valueColumns(table).map((column) => `${snakeCase(column)} = ?`)} WHERE ${place}${key}`;
  const select = `SELECT ${columns}${part} FROM ${name} WHERE ${place}`;
  return {
    insert: expires(table)
      ? expiring
      : `INSERT INTO ${name} (${written}${part}) VALUES (${written.map(() => '?')}${noPart}) USING TIMESTAMP ?`,
    mark: `${update} ${MIN_TTL_S} SET version = 0 WHERE ${place}${key}${hasParts(table) ? " AND part = ''" : ''}`,
    delete: `DELETE FROM ${name} USING TIMESTAMP ? WHERE ${place}${key}`,
    select,
    all: `SELECT ${columns}${part} FROM ${name}`,
    find: order.length === 1 ? `${select} AND ${snakeCase(order[0]!)} IN ?` : `${select}${key}`,
  };
}

export type StatementsByTable = { readonly [T in Table]: Statements };

export const statementsIn = (keyspace: string): StatementsByTable =>
  Object.fromEntries(STORED.map((table) => [table, statementsOf(keyspace, table)])) as StatementsByTable;
