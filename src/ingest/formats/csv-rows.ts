/**
 * Divides CSV into rows with csv-parse. A row depends only on the bytes from its start on, so reading can resume after
 * any row.
 */
import { finished } from 'node:stream/promises';
import { type InfoRecord, type Options, type Parser, parse } from 'csv-parse';
import { show } from '../../core/errors.ts';
import { isLineEnd } from '../decoding/byte-reader.ts';
import type { Content } from '../readers/content.ts';
import { checkRest, decode, type Encoding, markLength, RECORD_BYTES, withRest } from './record-format.ts';

export interface Row {
  /** The fields, or what is wrong with the row's syntax. */
  readonly fields: readonly string[] | { readonly error: string };
  /** True for a blank line. It has one field, the empty string. */
  readonly isEmpty: boolean;
  readonly bytes: Buffer;
  readonly at: number;
  readonly end: number;
  readonly encoding: Encoding;
}

export type Dialect = Options & {
  readonly encoding: Encoding;
  readonly comment?: string;
  readonly delimiter: string;
  readonly quote: string | false;
  readonly escape: string;
};

const TOO_LONG = `it has more than ${RECORD_BYTES} bytes`;
/** The limit of fields in a row. Millions of them fit into 16 MiB, and would exhaust the heap. */
const MAX_FIELDS = 100_000;
/** Limits the length of a parser error, which quotes the whole field. */
const ERROR_CHARACTERS = 300;

const [TAB, NEWLINE, RETURN, SPACE] = [9, 10, 13, 32];

/**
 * Converts bytes to UTF-8 for csv-parse. In its Latin-1 mode, that parser would take `(`, `/`, `_` and `€` for white
 * space, because it keeps only the last byte of each Unicode space.
 */
const asUtf8 = (bytes: Buffer, encoding: Encoding): Buffer =>
  encoding === 'utf8' ? bytes : Buffer.from(decode(bytes, encoding));

/** Maps each Windows-1252 byte to the number of bytes that its character takes in UTF-8. */
const UTF8_LENGTHS = Uint8Array.from({ length: 256 }, (_, byte) => asUtf8(Buffer.of(byte), 'latin1').length);

/** Counts how many leading bytes of `chunks` become `utf8Length` bytes when converted to UTF-8. */
function storedLength(chunks: readonly Buffer[], encoding: Encoding, utf8Length: number): number {
  if (encoding === 'utf8') return utf8Length;
  let [length, left] = [0, utf8Length];
  for (const chunk of chunks) {
    for (let at = 0; at < chunk.length && left > 0; at++, length++) left -= UTF8_LENGTHS[chunk[at]!]!;
  }
  return length;
}

/**
 * Yields the rows from an offset on. After a syntax error, the last row is the rest of the file; see `BrokenSyntax`.
 */
export async function* rowsOf(content: Content, from: number, dialect: Dialect): AsyncGenerator<readonly Row[]> {
  let splitter: RowSplitter | null = null;
  for await (const chunk of content.bytes(from)) {
    const mark: number = splitter === null && from === 0 ? markLength(chunk) : 0;
    // A byte order mark overrides the encoding.
    splitter ??= new RowSplitter(from + mark, mark > 0 ? { ...dialect, encoding: 'utf8' } : dialect);
    yield* splitter.write(chunk.subarray(mark));
  }
  if (splitter !== null) yield* splitter.end();
}

class RowSplitter {
  readonly #dialect: Dialect;
  readonly #parser: Parser;
  /** The bytes after the last row. They begin at the offset `#at`, and end before `#end`. */
  #pending: Buffer[] = [];
  #at: number;
  #end: number;
  readonly #rows: Row[] = [];

  constructor(at: number, dialect: Dialect) {
    this.#at = at;
    this.#end = at;
    this.#dialect = dialect;
    let parsedBytes = 0;
    this.#parser = parse({
      ...dialect,
      encoding: 'utf8',
      // Lists all line ends. Auto-detection could decide differently when reading resumes in the middle of a file.
      record_delimiter: ['\r\n', '\n', '\r'],
      relax_column_count: true,
      // Stops splitting a row after `MAX_FIELDS + 1` fields, to bound memory. The cast is needed because the types of
      // csv-parse allow no number here.
      ignore_last_delimiters: (MAX_FIELDS + 1) as never,
      comment_no_infix: dialect.comment !== undefined,
      on_record: (fields: string[], { bytes }: InfoRecord) => {
        const length = storedLength(this.#pending, dialect.encoding, bytes - parsedBytes);
        parsedBytes = bytes;
        if (length > RECORD_BYTES) throw new Error(TOO_LONG);
        this.#emit(fields.length > MAX_FIELDS ? { error: `it has more than ${MAX_FIELDS} fields` } : fields, length);
        // Null drops the row from the parser's own output.
        return null;
      },
    });
    expectAnyLength(this.#parser);
    this.#parser.on('error', () => {}).resume();
  }

  *write(chunk: Buffer): Generator<readonly Row[]> {
    this.#pending.push(chunk);
    this.#end += chunk.length;
    if (this.#error === null) this.#parser.write(asUtf8(chunk, this.#dialect.encoding));
    yield this.#rows.splice(0);
    checkRest(this.#at, this.#end - this.#at, this.#error ?? TOO_LONG);
  }

  async *end(): AsyncGenerator<readonly Row[]> {
    await finished(this.#parser.end()).catch(() => {});
    if (this.#error !== null) this.#emit({ error: withRest(this.#error) }, this.#end - this.#at);
    yield this.#rows.splice(0);
  }

  /** The parser's error without its line number, which is wrong if reading resumed in the middle of the file. */
  get #error(): string | null {
    return this.#parser.errored?.message.replace(/ (?:on|at) line \d+/, '').slice(0, ERROR_CHARACTERS) ?? null;
  }

  /** Makes a row of the first `length` pending bytes. */
  #emit(fields: Row['fields'], length: number): void {
    const pending = this.#pending.length === 1 ? this.#pending[0]! : Buffer.concat(this.#pending);
    const { encoding, quote } = this.#dialect;
    const start = Math.min(endOfComments(pending, this.#dialect), length);
    const bytes = pending.subarray(start, length);
    const hasNoText = !('error' in fields) && fields.length === 1 && fields[0] === '';
    this.#rows.push({
      fields: 'error' in fields ? fields : (quotingFault(bytes, this.#dialect) ?? fields),
      isEmpty: hasNoText && !(quote && bytes.includes(quote, 0, encoding)),
      bytes,
      at: this.#at + start,
      end: this.#at + length,
      encoding,
    });
    this.#pending = [pending.subarray(length)];
    this.#at += length;
  }
}

/**
 * Patches csv-parse so that every row has the expected number of fields. Even with `relax_column_count`, it builds an
 * Error for each row that differs from the first. At 65 µs each, a megabyte of blank lines would take a minute.
 */
function expectAnyLength(parser: Parser): void {
  const api: { state: { readonly expectedRecordLength: number } } = Reflect.get(parser, 'api');
  // Copies the state without `expectedRecordLength`, then adds that field as a getter. Turning the existing field into
  // a getter would make V8 slow down every access to the state.
  const { expectedRecordLength: _, ...state } = api.state;
  Reflect.set(api, 'state', Object.defineProperty(state, 'expectedRecordLength', ANY_LENGTH));
  Reflect.set(parser, 'state', state);
}

const ANY_LENGTH = {
  get(this: { readonly record: readonly string[] }): number {
    return this.record.length;
  },
  set(): void {},
};

/** The index of the first byte that belongs to no comment. With `trim`, a comment can be indented. */
function endOfComments(bytes: Buffer, { comment, encoding, trim, delimiter }: Dialect): number {
  if (!comment) return 0;
  const prefix = Buffer.from(comment, encoding);
  for (let at = 0; ;) {
    const lineStart = at;
    while (trim && (bytes[at] === SPACE || bytes[at] === TAB) && bytes[at] !== delimiter.charCodeAt(0)) at++;
    if (!prefix.equals(bytes.subarray(at, at + prefix.length))) return lineStart;
    while (at < bytes.length && !isLineEnd(bytes[at]!)) at++;
    at += bytes[at] === RETURN && bytes[at + 1] === NEWLINE ? 2 : 1;
  }
}

type Fault = { readonly error: string } | null;

/**
 * Returns an error if csv-parse would silently change a quoted field of the row. For example, with `\` as the escape
 * character, it would read `"C:\temp"` as `C:temp`.
 */
function quotingFault(row: Buffer, dialect: Dialect): Fault {
  const { encoding, delimiter, quote, escape: mark, trim } = dialect;
  // With the default options and no NUL byte, csv-parse reports bad quoting itself. So the scan below is skipped.
  const isStrict = mark === quote && !dialect.relax_quotes && !dialect.comment && !trim && !row.includes(0);
  if (!quote || isStrict || !row.includes(quote, 0, encoding)) return null;
  const text = decode(row, encoding);
  for (let at = 0; at < text.length; at += delimiter.length) {
    at = skipPadding(text, at, dialect);
    // Only a quote at the start of a field begins a quoted field. With `relaxQuotes`, other quotes are plain text.
    if (text.startsWith(quote, at)) {
      const start = at;
      for (at += quote.length; at < text.length; at++) {
        if (text.startsWith(mark, at) && (mark !== quote || text.startsWith(quote, at + mark.length))) {
          at += mark.length;
          if ([quote, mark, '\r', '\n'].some((escaped) => text.startsWith(escaped, at))) continue;
          return { error: `${mark}${text[at]} is no escape; ${mark} must stand before a quote, a line end or itself` };
        }
        if (text.startsWith(quote, at)) break;
      }
      const fault = closingFault(
        text.slice(start, at),
        text.slice(skipPadding(text, at + quote.length, dialect)),
        dialect,
      );
      if (fault !== null) return fault;
    }
    at = text.indexOf(delimiter, at);
    if (at === -1) break;
  }
  return null;
}

/** Checks the `rest` of a row after the closing quote of a field. */
function closingFault(field: string, rest: string, { delimiter, comment, relax_quotes }: Dialect): Fault {
  if (rest === '' || rest.startsWith(delimiter) || isLineEnd(rest.charCodeAt(0))) return null;
  const error = `${show(rest[0])} follows a closing quote`;
  if (/[\r\n]/.test(field)) return { error: `${error}, so a stray quote may have joined several rows` };
  // `relax_quotes` allows text after a closing quote, as in `"a"b`. Still refuses a NUL or a comment there, because
  // csv-parse would silently drop the field's quotes.
  const keepsQuotes = relax_quotes && rest[0] !== '\0' && !(comment && rest.startsWith(comment));
  return keepsQuotes ? null : { error };
}

/** The index after the white space that `trim` removes. */
function skipPadding(text: string, from: number, { trim, delimiter }: Dialect): number {
  let at = from;
  while (trim && /\s/.test(text[at] ?? '') && !text.startsWith(delimiter, at)) at++;
  return at;
}
