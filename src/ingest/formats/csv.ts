import { invalid, show, textOfError } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import type { BadStep, Step } from '../ports.ts';
import type { Content } from '../readers/content.ts';
import { type Dialect, type Row, rowsOf } from './csv-rows.ts';
import {
  BadRecord,
  checkEncoding,
  checkUtf8,
  type Encoding,
  type Format,
  stepOf,
  unreadable,
} from './record-format.ts';

export interface CsvOptions {
  /**
   * The names of the columns. `true`, the default: the first row has them. A function gets the first row, and returns
   * the names. With a list of names, the first row is a record. With `false`, each record is an array.
   */
  readonly columns?: boolean | readonly string[] | ((header: readonly string[]) => readonly string[]);
  /** Default: a comma. */
  readonly delimiter?: string;
  /** The character around a field that contains delimiters or line ends. `false`: none. Default: `"`. */
  readonly quote?: string | false;
  /** The character that escapes a quote, or itself, inside a quoted field. Default: the same as `quote`. */
  readonly escape?: string;
  /** Skips the lines that begin with this text. Default: none. */
  readonly comment?: string;
  /** Removes white space around fields. Default: false. */
  readonly trim?: boolean;
  /** Accepts quotes inside a field that is not quoted. Default: false. */
  readonly relaxQuotes?: boolean;
  /** Accepts rows with fewer fields than columns. Default: false. */
  readonly allowShortRows?: boolean;
  /** The encoding of a file without a byte order mark. Default: `utf8`. `latin1` reads Windows-1252. */
  readonly encoding?: Encoding;
}

const HTML = /^\s*<(?:!doctype|html|head|body|title)\b/i;
const TEXTS = ['delimiter', 'quote', 'escape', 'comment'] as const;
const FLAGS = ['trim', 'relaxQuotes', 'allowShortRows'] as const;
const OPTIONS: ReadonlySet<string> = new Set<keyof CsvOptions>(['columns', ...TEXTS, ...FLAGS, 'encoding']);

/**
 * Comma-separated values. Each record is an object with the columns as fields, and all values are strings. Lines end
 * with LF, CR LF or CR. Quoted values can contain line ends. An empty line is a record if the file has one column, and
 * is skipped otherwise.
 * @throws QueueError `invalid-input`
 */
export function csv<R = Record<string, string>>(options: CsvOptions = {}): Format<R> {
  checkFields(options, '', 'options of csv', OPTIONS, '{"delimiter": ";"}');
  const dialect = dialectOf(options);
  const { columns = true, allowShortRows = false } = options;
  if (typeof columns !== 'boolean' && typeof columns !== 'function' && !Array.isArray(columns)) {
    throw invalid('/columns', columns, 'true, false, a list of names, or a function', '["id", "name"]');
  }
  const hasHeader = columns === true || typeof columns === 'function';
  const isFirst = (row: Row): boolean => !(hasHeader && row.isEmpty);
  return async function* (content) {
    // When resuming in mid-file, rereads the first row to get the column names and the encoding.
    const first = content.from > 0 ? await findRow(content, dialect, isFirst) : undefined;
    let layout = first && layoutOf(first, columns);
    for await (const rows of rowsOf(content, content.from, {
      ...dialect,
      encoding: first?.encoding ?? dialect.encoding,
    })) {
      const steps: (Step<R> | BadStep)[] = [];
      for (const row of rows) {
        if (layout === undefined) {
          if (!isFirst(row)) continue;
          layout = layoutOf(row, columns);
          if (hasHeader) continue;
        }
        const { names, hasOneColumn } = layout;
        if (row.isEmpty && !hasOneColumn) continue;
        steps.push(stepOf(content, row, () => recordOf(fieldsOf(row), names, allowShortRows) as R)!);
      }
      yield steps;
    }
  };
}

/** @throws QueueError `invalid-input` */
function dialectOf(options: CsvOptions): Dialect {
  for (const name of TEXTS) {
    const value = options[name];
    const isValid = typeof value === 'string' ? value !== '' : value === undefined || (name === 'quote' && !value);
    if (!isValid) throw invalid(`/${name}`, value, 'a text of at least one character', '";"');
  }
  for (const name of FLAGS) {
    if (typeof (options[name] ?? false) !== 'boolean')
      throw invalid(`/${name}`, options[name], 'true or false', 'true');
  }
  const { delimiter = ',', quote = '"', comment, trim = false, relaxQuotes = false } = options;
  // Refuses a multi-byte quote with `relaxQuotes`, because csv-parse would drop some of its bytes from values.
  if (relaxQuotes && Buffer.byteLength(quote || '') > 1)
    throw invalid('/quote', quote, 'one character of ASCII, which relaxQuotes needs', `"'"`);
  return {
    delimiter,
    quote,
    // Defaults to `quote`. csv-parse would default to `"` even with another quote, and drop `"` from quoted fields.
    escape: options.escape ?? (quote || '"'),
    ...(comment && { comment }),
    trim,
    relax_quotes: relaxQuotes,
    encoding: checkEncoding(options.encoding),
  };
}

interface Layout {
  /** The names of the columns. Null: records are arrays. */
  readonly names: readonly string[] | null;
  /**
   * In a file with one column, an empty line is a record with an empty value. PostgreSQL's COPY writes NULL that way.
   */
  readonly hasOneColumn: boolean;
}

function layoutOf(first: Row, columns: NonNullable<CsvOptions['columns']>): Layout {
  // If the first row is malformed, the column count is unknown. Assuming one column is safe: the parser then keeps
  // empty lines, which might be records.
  if (columns === false) return { names: null, hasOneColumn: 'error' in first.fields || first.fields.length === 1 };
  const names = typeof columns === 'object' ? columns : namesOf(first, columns);
  return { names, hasOneColumn: names.length === 1 };
}

function namesOf(header: Row, rename: true | ((header: readonly string[]) => readonly string[])): readonly string[] {
  try {
    // Refuses HTML. A one-line error page would pass as a header without records, and its input would end as `done`.
    if (HTML.test(fieldsOf(header)[0] ?? '')) throw new BadRecord('it begins an HTML page');
    const names = rename === true ? fieldsOf(header) : rename(fieldsOf(header));
    if (Array.isArray(names)) return names;
    throw invalid('the result of columns', names, 'a list of names', '(header) => header.map((name) => name.trim())');
  } catch (error) {
    throw unreadable(header.at, `it is the header, and ${textOfError(error)}`);
  }
}

async function findRow(content: Content, dialect: Dialect, isWanted: (row: Row) => boolean): Promise<Row | undefined> {
  for await (const rows of rowsOf(content, 0, dialect)) {
    const row = rows.find(isWanted);
    if (row !== undefined) return row;
  }
  return undefined;
}

function fieldsOf({ fields, bytes, encoding }: Row): readonly string[] {
  if ('error' in fields) throw new BadRecord(fields.error);
  // Validates the raw bytes, because csv-parse silently replaces invalid UTF-8.
  if (encoding === 'utf8') checkUtf8(bytes);
  return fields;
}

function recordOf(fields: readonly string[], names: readonly string[] | null, allowShortRows: boolean): unknown {
  if (names === null) return fields;
  if (fields.length > names.length || (fields.length < names.length && !allowShortRows)) {
    throw new BadRecord(`it has ${fields.length} fields, and there are ${names.length} columns`);
  }
  const record = Object.fromEntries(fields.map((field, index) => [names[index], field]));
  const lost = fields.findIndex((field, index) => record[names[index]!] !== field);
  if (lost !== -1)
    throw new BadRecord(`two columns have the name ${show(names[lost])}; rename one with the option columns`);
  return record;
}
