/** Converts records to rows, for any database. By default, it drops no field and rounds no number. */
import { show } from '../../core/errors.ts';
import { UnrecoverableError } from '../../ingest/index.ts';
import { usage } from '../failure.ts';

/** A number in a JSON record, kept as its original text so that it is not rounded. */
export class JsonNumber {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

/** The values of a row, by column. A column without a value gets its default. */
export type Row = ReadonlyMap<string, unknown>;

export interface Layout {
  readonly table: string;
  /**
   * For each column, the path of the field that fills it, such as `request.url`. `.` is the whole record. Null: each
   * field goes into the column of the same name.
   */
  readonly columns: Readonly<Record<string, string>> | null;
  /** Whether the records come from CSV. An empty CSV field becomes NULL, unless its column holds text. */
  readonly isCsv: boolean;
}

/** Whether a value is a JSON object or a JSON array. */
export const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && !(value instanceof JsonNumber) && !(value instanceof Uint8Array);

/**
 * Returns a function that converts a record to a row. That function throws UnrecoverableError if the record does not
 * fit the table.
 * @param known the columns of the table
 * @throws CommandError if the table, or a column of the settings, does not exist
 */
export function rowMaker({ table, columns }: Layout, known: readonly string[]): (record: unknown) => Row {
  if (known.length === 0) throw usage(`There is no table ${show(table)}. Create it first.`);
  const noColumn = (name: string): string =>
    `the table ${show(table)} has no column ${show(name)}, only ${known.join(', ')}`;
  const missing = Object.keys(columns ?? {}).find((name) => !known.includes(name));
  if (missing !== undefined) throw usage(`/into/columns: ${noColumn(missing)}`);
  if (columns !== null) {
    return (record) => {
      const values = Object.entries(columns).map(([column, path]) => [column, fieldAt(record, path)] as const);
      const row = new Map(values.filter(([, value]) => value !== undefined));
      if (row.size === 0)
        throw new UnrecoverableError(`the record has none of the fields ${Object.values(columns).join(', ')}`);
      return row;
    };
  }
  const names = new Set(known);
  return (record) => {
    if (!isObject(record) || Object.keys(record).length === 0) {
      throw new UnrecoverableError('the record has no fields; store it whole with columns: { NAME: "." }');
    }
    const unknown = Object.keys(record).find((name) => !names.has(name));
    if (unknown !== undefined)
      throw new UnrecoverableError(`${noColumn(unknown)}; add it, or choose fields with columns`);
    return new Map(Object.entries(record));
  };
}

/** Reads the field at a path. For `a.b`, a field named "a.b" takes precedence over the field `b` inside `a`. */
function fieldAt(record: unknown, path: string): unknown {
  if (path === '.') return record;
  if (!isObject(record)) return undefined;
  for (let end = path.length; end > 0; end = path.lastIndexOf('.', end - 1)) {
    const name = path.slice(0, end);
    if (!Object.hasOwn(record, name)) continue;
    const field = end === path.length ? record[name] : fieldAt(record[name], path.slice(end + 1));
    if (field !== undefined) return field;
  }
  return undefined;
}

/** Serializes a value as JSON. Numbers keep their original text. */
export function jsonOf(value: unknown): string {
  if (value instanceof JsonNumber) return value.text;
  if (value instanceof Uint8Array) throw new UnrecoverableError('bytes need a column for bytes, or a format');
  if (Array.isArray(value)) return `[${value.map(jsonOf).join()}]`;
  if (!isObject(value)) return JSON.stringify(value);
  return `{${Object.entries(value)
    .map(([name, field]) => `${JSON.stringify(name)}:${jsonOf(field)}`)
    .join()}}`;
}

/** A string as it is, and any other value as JSON. */
export const textOf = (value: unknown): string => (typeof value === 'string' ? value : jsonOf(value));

export const quoted = (name: string): string => `"${name.replaceAll('"', '""')}"`;
