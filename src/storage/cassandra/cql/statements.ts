/** Translates the queries and mutations of the wide-column port into CQL statements, and CQL rows back into cells. */
import type cassandra from 'cassandra-driver';
import { snakeCase } from '../../tables.ts';
import type {
  Cells,
  ConditionalMutation,
  Delete,
  Mutation,
  RangeQuery,
  RowsQuery,
  ScanQuery,
  Value,
  WideTable,
} from '../wide-column.ts';
import type { Row, Statement } from './client.ts';

/**
 * The tokens of Murmur3Partitioner are signed 64-bit numbers. No partition has the lowest token, so a range may exclude
 * it.
 */
const LOWEST_TOKEN = -(2n ** 63n);
const TOKENS = 2n ** 64n - 1n;

const cqlNames = new Map<string, string>();
/** The CQL name of a column. It is cached, because each cell of a read needs it. */
function cql(column: string): string {
  if (!cqlNames.has(column)) cqlNames.set(column, snakeCase(column));
  return cqlNames.get(column)!;
}

const list = (columns: readonly string[]): string => columns.map(cql).join(', ');
const marks = (values: readonly unknown[]): string => values.map(() => '?').join(', ');
const equal = (columns: readonly string[], by: string): string => columns.map((name) => `${cql(name)} = ?`).join(by);

const allColumns = ({ columns }: WideTable): readonly string[] => columns.map(([name]) => name);
const keyColumns = ({ partition, clustering }: WideTable): readonly string[] => [...partition, ...clustering];
/** The key columns that are present in `key`, in the order of the primary key. */
const givenIn = (table: WideTable, key: object): readonly string[] => keyColumns(table).filter((name) => name in key);
const valuesOf = (columns: readonly string[], cells: RowsQuery['key']) => columns.map((name) => cells[name]);

export class Statements {
  readonly #keyspace: string;
  readonly #inserts = new Map<WideTable, string>();

  constructor(keyspace: string) {
    this.#keyspace = keyspace;
  }

  rows(query: RowsQuery): Statement {
    const { table, key } = query;
    const given = givenIn(table, key);
    const where = given.map((name) => `${cql(name)} ${Array.isArray(key[name]) ? 'IN' : '='} ?`).join(' AND ');
    return { query: `${this.#select(query)} WHERE ${where}`, params: valuesOf(given, key) };
  }

  range(query: RangeQuery): Statement {
    const { table, key, from, isInclusive, limit } = query;
    const rows = this.rows(query);
    const next = table.clustering.filter((name) => !(name in key)).slice(0, from?.length);
    const start = from === null ? '' : ` AND (${list(next)}) ${isInclusive ? '>=' : '>'} (${marks(next)})`;
    return { query: `${rows.query}${start} LIMIT ?`, params: [...rows.params, ...(from ?? []), limit] };
  }

  scan(query: ScanQuery): Statement {
    const { table, slice: { index, count } = { index: 0, count: 1 }, after, limit } = query;
    const bound = (at: number): string => String(LOWEST_TOKEN + (TOKENS * BigInt(at)) / BigInt(count));
    const token = `token(${list(table.partition)})`;
    const start = after === null ? '?' : `token(${marks(table.partition)})`;
    return {
      query: `${this.#select(query)} WHERE ${token} > ${start} AND ${token} <= ? LIMIT ?`,
      params: [...(after === null ? [bound(index)] : valuesOf(table.partition, after)), bound(index + 1), limit],
    };
  }

  write(mutation: Mutation): Statement {
    const { table, time } = mutation;
    if (mutation.kind === 'delete') return this.#delete(mutation, ' USING TIMESTAMP ?', [time]);
    const { cells, ttlS } = mutation;
    // Uses UPDATE for a row with a TTL. INSERT would put the TTL on the primary key too, and Cassandra would count the
    // expired key as a tombstone for another `gc_grace_seconds`.
    if (ttlS !== undefined) return this.#update(table, cells, ' USING TIMESTAMP ? AND TTL ?', [time, ttlS]);
    // One statement serves all subsets of the columns, because an undefined value leaves its cell unchanged.
    return { query: this.#insert(table), params: [...table.columns.map(([name]) => cells[name]), time] };
  }

  conditional(mutation: ConditionalMutation): Statement {
    if (mutation.kind === 'delete') return this.#delete(mutation, '', []);
    const { table, cells, expect, ttlS = 0 } = mutation;
    const { query, params } = this.#update(table, cells, ' USING TTL ?', [ttlS]);
    if (expect === undefined) return { query, params };
    return {
      query: `${query} IF ${equal(Object.keys(expect), ' AND ')}`,
      params: [...params, ...Object.values(expect)],
    };
  }

  #select({ table, columns = allColumns(table) }: Pick<RowsQuery, 'table' | 'columns'>): string {
    return `SELECT ${list(columns)} FROM ${this.#name(table)}`;
  }

  #insert(table: WideTable): string {
    if (!this.#inserts.has(table)) {
      const all = allColumns(table);
      const query = `INSERT INTO ${this.#name(table)} (${list(all)}) VALUES (${marks(all)}) USING TIMESTAMP ?`;
      this.#inserts.set(table, query);
    }
    return this.#inserts.get(table)!;
  }

  #update(table: WideTable, cells: Cells, using: string, options: readonly number[]): Statement {
    const key = keyColumns(table);
    const set = Object.keys(cells).filter((name) => !key.includes(name));
    return {
      query: `UPDATE ${this.#name(table)}${using} SET ${equal(set, ', ')} WHERE ${equal(key, ' AND ')}`,
      params: [...options, ...valuesOf(set, cells), ...valuesOf(key, cells)],
    };
  }

  #delete({ table, key, range }: Delete, using: string, options: readonly number[]): Statement {
    const given = givenIn(table, key);
    const query = `DELETE FROM ${this.#name(table)}${using} WHERE ${equal(given, ' AND ')}`;
    const params = [...options, ...valuesOf(given, key)];
    if (range === undefined) return { query, params };
    const next = cql(keyColumns(table)[given.length]!);
    return { query: `${query} AND ${next} >= ? AND ${next} < ?`, params: [...params, range.from, range.to] };
  }

  #name(table: WideTable): string {
    return `${this.#keyspace}.${table.name}`;
  }
}

/** Converts the rows of a query. The driver returns a bigint as a `Long`. */
export function cellsOf(
  { table, columns = allColumns(table) }: Pick<RowsQuery, 'table' | 'columns'>,
  rows: readonly Row[],
): readonly Cells[] {
  return rows.map((row) => {
    const cells: Record<string, Value> = {};
    for (const name of columns) {
      const value = row[cql(name)] as Value | cassandra.types.Long | undefined;
      cells[name] = value != null && typeof value === 'object' ? value.toNumber() : (value ?? null);
    }
    return cells;
  });
}
