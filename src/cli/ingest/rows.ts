/** Makes rows of records, for any database. No field is dropped, and no number is rounded, unless the settings say so. */
import { show } from '../../core/errors.ts';
import { UnrecoverableError } from '../../ingest/index.ts';
import { usage } from '../failure.ts';

/** A number of a JSON record, as it is written. */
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
  /** The path of a field for each column, such as `request.url`. `.` is the whole record. Null: columns by name. */
  readonly columns: Readonly<Record<string, string>> | null;
  /** CSV has only text. Its empty fields are NULL in columns of other types. */
  readonly isCsv: boolean;
}

const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && !(value instanceof JsonNumber) && !(value instanceof Uint8Array);

/**
 * Makes a function from records to rows. It throws UnrecoverableError for a record that does not fit.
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

/** The field at a path. A field whose own name has dots comes first. */
function fieldAt(record: unknown, path: string): unknown {
  if (path === '.') return record;
  const child = (value: unknown, name: string): unknown =>
    isObject(value) && Object.hasOwn(value, name) ? value[name] : undefined;
  const whole = child(record, path);
  return whole === undefined ? path.split('.').reduce(child, record) : whole;
}

/** The JSON of a value, with each number as it was written. */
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
