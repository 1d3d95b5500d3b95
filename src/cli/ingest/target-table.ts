/**
 * Writes records into one table of SQLite or PostgreSQL. Each batch looks up the columns, because the table may be
 * altered.
 */
import { existsSync } from 'node:fs';
import type Database from 'better-sqlite3';
import type { PoolClient } from 'pg';
import { invalid, show } from '../../core/errors.ts';
import { fitsFloat, isInteger, keepsDigits } from '../../core/json-numbers.ts';
import { type SinkPort, UnrecoverableError } from '../../ingest/index.ts';
import { postgres } from '../../ingest/postgres/index.ts';
import { sqlite } from '../../ingest/sqlite/index.ts';
import { checkText } from '../../transaction/handle.ts';
import { CommandError, usage } from '../failure.ts';
import { type Format, formatsByOutput } from './postgres-formats.ts';
import { isObject, JsonNumber, jsonOf, type Layout, quoted, rowMaker, textOf } from './rows.ts';

export interface Table<T> {
  readonly into: SinkPort<T>;
  write(records: readonly unknown[], transaction: T): unknown;
  close(): unknown;
}

/** @throws CommandError, QueueError `invalid-input` */
export async function openTable(address: string, layout: Layout): Promise<Table<unknown>> {
  if (address.startsWith('sqlite:')) return sqliteTable(address.slice('sqlite:'.length), layout);
  if (/^postgres(?:ql)?:/.test(address)) return postgresTable(address, layout);
  // Shows only the scheme, because the rest may have a password.
  throw invalid('/into/database', address.split(':')[0], 'sqlite:PATH or postgres://…', '"sqlite:shop.db"');
}

/** Loads a package that only some pipelines need. */
export const optional = <M>(name: string, loading: Promise<M>): Promise<M> =>
  loading.catch((error: NodeJS.ErrnoException) => {
    throw error.code === 'ERR_MODULE_NOT_FOUND'
      ? new CommandError(`This pipeline needs a package:  npm install ${name}`)
      : error;
  });

async function sqliteTable(path: string, layout: Layout): Promise<Table<Database.Database>> {
  if (!existsSync(path))
    throw usage(`There is no database ${path}. Create it first, with the table ${show(layout.table)}.`);
  const database = new (await import('better-sqlite3')).default(path);
  database.pragma('journal_mode = WAL');
  database.pragma('synchronous = FULL');
  // Lists the columns and their types. ANY in a STRICT table converts no value, so it counts as untyped.
  const columns = database
    .prepare<[string], [string, string]>(
      `SELECT c.name, iif(t.strict AND c.type = 'ANY', '', c.type)
       FROM pragma_table_list(?) t JOIN pragma_table_info(t.name, t.schema) c`,
    )
    .raw();
  const describe = () => {
    const types = new Map(columns.all(layout.table).map(([name, type]) => [name, sqliteType(type)]));
    return { types, rowOf: rowMaker(layout, [...types.keys()]) };
  };
  // Called only to fail at start-up if the table or a configured column is missing.
  describe();
  return {
    into: sqlite(database),
    write(records, transaction) {
      const { types, rowOf } = describe();
      const statements = new Map<string, Database.Statement>();
      for (const row of records.map(rowOf)) {
        const names = [...row.keys()];
        const sql = `INSERT INTO ${quoted(layout.table)} (${names.map(quoted)}) VALUES (${names.map(() => '?')})`;
        if (!statements.has(sql)) statements.set(sql, transaction.prepare(sql));
        statements.get(sql)!.run(names.map((name) => sqliteValue(row.get(name), types.get(name)!, layout.isCsv)));
      }
    },
    close: () => database.close(),
  };
}

const NUMBER = /^[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?$/;

/**
 * Matches numeric column types, where `007` may become 7. SQLite also converts text in columns of unknown types, such
 * as STRING or UUID. There, `sqliteValue` refuses text that the conversion would alter.
 */
const NUMBER_TYPE =
  /\b(?:(?:U|TINY|SMALL|MEDIUM|BIG)?INT(?:EGER)?|REAL|FLOAT|DOUBLE|NUM(?:ERIC|BER)?|DEC(?:IMAL)?|BOOL(?:EAN)?|MONEY)\d*\b/i;

/** A column's declared SQLite type, and the properties derived from that type. */
interface SqliteType {
  readonly name: string;
  readonly affinity: 'NUMERIC' | 'TEXT' | 'BLOB' | 'REAL';
  readonly isJson: boolean;
  readonly isForNumbers: boolean;
}

const sqliteType = (name: string): SqliteType => ({
  name,
  affinity: affinityOf(name),
  isJson: /JSON/i.test(name),
  isForNumbers: NUMBER_TYPE.test(name),
});

/** The affinity of a declared type (https://sqlite.org/datatype3.html, 3.1). INTEGER converts like NUMERIC. */
function affinityOf(type: string): SqliteType['affinity'] {
  if (/INT/i.test(type)) return 'NUMERIC';
  if (/CHAR|CLOB|TEXT/i.test(type)) return 'TEXT';
  if (/^$|BLOB/i.test(type)) return 'BLOB';
  return /REAL|FLOA|DOUB/i.test(type) ? 'REAL' : 'NUMERIC';
}

/**
 * Converts a value for a SQLite column. It throws if the column's type affinity would change the value, for example by
 * turning numeric text into a rounded number.
 */
function sqliteValue(value: unknown, type: SqliteType, isCsv: boolean): unknown {
  if (value === null || value instanceof Uint8Array) return value;
  const isNumber = value instanceof JsonNumber || typeof value === 'number';
  if (type.isJson && !isCsv && !isNumber) return jsonOf(value);
  const text = textOf(value);
  if (type.affinity === 'TEXT') return text;
  const isNumeric = type.affinity !== 'BLOB';
  if (typeof value === 'boolean') return BigInt(value);
  if (isCsv && isNumeric && text === '') return null;
  // Non-numeric text passes unchanged. SQLite's test for a number trims white space, and stops at a NUL.
  if (!isNumber && !(isNumeric && NUMBER.test(text.split('\0', 1)[0]!.trim()))) return text;
  if (text.includes('\0') || (!isNumber && !type.isForNumbers && String(numberOf(text, type)) !== text)) {
    throw new UnrecoverableError(`SQLite would make a number of ${show(text)}; use the type TEXT, not ${type.name}`);
  }
  return numberOf(text, type);
}

function numberOf(text: string, type: SqliteType): bigint | number {
  const number = text.trim();
  const isReal = type.affinity === 'REAL';
  if (!isReal && number.length <= 20 && isInteger(number) && BigInt.asIntN(64, BigInt(number)) === BigInt(number))
    return BigInt(number);
  const float = Number(number);
  // SQLite stores a float without a fraction as an integer, except in a REAL column. Above 2^53, that integer can have
  // other digits than the float's decimal text. `changes` detects this case.
  const changes = !isReal && Number.isInteger(float) && Math.abs(float) < 2 ** 63 && `${BigInt(float)}` !== `${float}`;
  if (!changes && (isReal ? fitsFloat : keepsDigits)(number.replace(/^\+/, ''))) return float;
  throw new UnrecoverableError(`SQLite would round ${show(text)}; use a column of the type TEXT`);
}

/** PostgreSQL's limit of parameters in one statement. */
const PARAMETERS = 65_535;
const DESCRIBE_MS = 30_000;
/**
 * Selects a `CatalogColumn` for each column of a table. `layer` has the column's type, and the types within it: the
 * base of a domain, and the element of an array. `rngmultitypid` is read through `to_jsonb`, because PostgreSQL 13
 * lacks that column.
 */
const COLUMNS = `WITH ranges AS MATERIALIZED (
    SELECT rngtypid, (to_jsonb(r) ->> 'rngmultitypid')::oid AS multirange, rngsubtype FROM pg_range r)
  SELECT attname AS name, t.typcategory AS category, element.typcategory AS "elementCategory",
    coalesce('range ' || bound.typoutput::text, element.typoutput::text, t.typoutput::text) AS output
  FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
  CROSS JOIN LATERAL (
    WITH RECURSIVE layer AS (SELECT t.oid, t.typbasetype, t.typelem
      UNION SELECT p.oid, p.typbasetype, p.typelem FROM layer JOIN pg_type p ON p.oid = greatest(layer.typbasetype, layer.typelem))
    SELECT max(typelem) AS element, max(rngsubtype) AS bound
    FROM layer LEFT JOIN ranges ON layer.oid IN (rngtypid, multirange)) AS within
  LEFT JOIN pg_type element ON element.oid = within.element
  LEFT JOIN pg_type bound ON bound.oid = within.bound
  WHERE attrelid = to_regclass($1) AND attnum > 0 ORDER BY attnum`;

async function postgresTable(connectionString: string, layout: Layout): Promise<Table<PoolClient>> {
  const { Pool } = (await optional('pg', import('pg'))).default;
  const pool = new Pool({ connectionString, allowExitOnIdle: true });
  const into = postgres(pool);
  const table = layout.table.split('.').map(quoted).join('.');
  // pg accepts `query_timeout` for a single query, but its types do not know that.
  const query = {
    text: COLUMNS,
    values: [table],
    query_timeout: DESCRIBE_MS,
  };
  const formats = formatsByOutput(/datestyle[^&]*(?:DMY|MDY)/i.test(connectionString));
  const columnOf = ({ output, ...column }: CatalogColumn): Column => ({
    ...column,
    isJson: /^jsonb?_out$/.test(output),
    isBytes: output === 'byteaout',
    isMoney: output === 'cash_out',
    format: formats.get(output),
  });
  const describe = async (connection: Pick<PoolClient, 'query'>) => {
    const { rows } = await connection.query<CatalogColumn>({ ...query });
    const columns = new Map(rows.map((column) => [column.name, columnOf(column)]));
    return { columns, rowOf: rowMaker(layout, [...columns.keys()]) };
  };
  // Called only to fail at start-up if the table or a configured column is missing.
  await describe(pool);
  return {
    into,
    async write(records, transaction) {
      const { columns, rowOf } = await describe(transaction);
      const rows = records.map(rowOf);
      const names = [...new Set(rows.flatMap((row) => [...row.keys()]))];
      while (rows.length > 0) {
        const values: unknown[] = [];
        const tuples = rows.splice(0, Math.floor(PARAMETERS / names.length)).map((row) => {
          const parameter = (name: string): string => {
            const column = columns.get(name)!;
            return `$${values.push(postgresValue(row.get(name), column, layout.isCsv))}${castOf(column)}`;
          };
          return `(${names.map((name) => (row.has(name) ? parameter(name) : 'DEFAULT'))})`;
        });
        await transaction.query(`INSERT INTO ${table} (${names.map(quoted)}) VALUES ${tuples}`, values);
      }
    },
    close: () => pool.end(),
  };
}

interface CatalogColumn {
  readonly name: string;
  /** PostgreSQL's category of the column's type: `S` for strings, `A` for arrays, `U` for JSON and others. */
  readonly category: string;
  /** The category of an array's elements. */
  readonly elementCategory: string | null;
  /** The output function of the type or its array elements, such as `date_out`. It is the key in `formatsByOutput`. */
  readonly output: string;
}

/** A PostgreSQL column, as `postgresValue` needs it. For an array column, the fields below describe its elements. */
interface Column extends Omit<CatalogColumn, 'output'> {
  readonly isJson: boolean;
  readonly isBytes: boolean;
  readonly isMoney: boolean;
  readonly format: Format | undefined;
}

/**
 * Casts a money parameter to `numeric`. PostgreSQL parses `money` by locale, so a German database would read `9.99` as
 * 999.
 */
const castOf = ({ isMoney, category }: Column): string => (isMoney ? `::numeric${category === 'A' ? '[]' : ''}` : '');

/** The type categories that accept objects and arrays: strings (`S`), and JSON or extension types like vector (`U`). */
const TAKES_JSON = ['S', 'U'];

/** Converts a value to the text that PostgreSQL parses as the type of its column. */
function postgresValue(value: unknown, column: Column, isCsv: boolean): unknown {
  if (value === null || (isCsv && value === '' && column.category !== 'S')) return null;
  if (column.category === 'A' && Array.isArray(value)) {
    const element = { ...column, category: column.elementCategory! };
    if (!column.isJson) return arrayLiteral(value, dimensionsOf(value), element, isCsv);
    // In a column of type `json[]`, a nested array is one JSON element, not a further dimension.
    return `{${value.map((item) => arrayElement(postgresValue(item, element, isCsv)))}}`;
  }
  // Refuses objects and arrays for types that could misread JSON: as an interval, `{"days":30}` is 30 seconds.
  if (isObject(value) && !TAKES_JSON.includes(column.category)) {
    throw new UnrecoverableError(
      `the column ${show(column.name)} takes no object or array; use the type jsonb, or pick a field with columns`,
    );
  }
  if (column.isJson && !(isCsv && typeof value === 'string')) return jsonOf(value);
  // Allows bytes only for `bytea` and text columns. Other types would misread them as their own binary format.
  if (value instanceof Uint8Array && (column.isBytes || column.category === 'S')) return value;
  const text = textOf(value);
  if (column.format?.accepts(text) === false) {
    throw new UnrecoverableError(
      `PostgreSQL could misread ${show(text)} in the column ${show(column.name)}; send a value such as ${column.format.example}, or use the type text`,
    );
  }
  if (column.isMoney) return text.replace(/[$,]/g, '');
  if (!column.isBytes) return text;
  // Sends text for a `bytea` column as bytes, because PostgreSQL would read a backslash in a string as an escape.
  checkText(text);
  return Buffer.from(text);
}

/** The dimensions of a nested array, measured along its first elements: `[[1, 2, 3], [4, 5, 6]]` gives `[2, 3]`. */
const dimensionsOf = (value: unknown): number[] =>
  Array.isArray(value) ? [value.length, ...dimensionsOf(value[0])] : [];

/**
 * Formats an array for PostgreSQL, and refuses inner arrays of uneven length or depth. PostgreSQL before 17 would
 * silently misread some of them.
 */
function arrayLiteral(value: unknown, [length, ...inner]: readonly number[], column: Column, isCsv: boolean): string {
  if (length === undefined && !Array.isArray(value)) return arrayElement(postgresValue(value, column, isCsv));
  if (!Array.isArray(value) || value.length !== length || inner.includes(0)) {
    throw new UnrecoverableError(
      `the inner arrays for the column ${show(column.name)} are empty, or differ in length or depth; use the type jsonb`,
    );
  }
  return `{${value.map((item) => arrayLiteral(item, inner, column, isCsv))}}`;
}

/** `arrayElement` escapes text in pieces of this length. One `replace` with millions of matches exhausts the heap. */
const ESCAPED_CHARACTERS = 65_536;

/** Writes a result of `postgresValue` as an element of an array literal. */
function arrayElement(value: unknown): string {
  if (value === null) return 'NULL';
  const text = value instanceof Uint8Array ? `\\x${Buffer.from(value).toString('hex')}` : String(value);
  const pieces: string[] = [];
  for (let at = 0; at < text.length; at += ESCAPED_CHARACTERS) {
    pieces.push(text.slice(at, at + ESCAPED_CHARACTERS).replace(/["\\]/g, (character) => `\\${character}`));
  }
  return `"${pieces.join('')}"`;
}
