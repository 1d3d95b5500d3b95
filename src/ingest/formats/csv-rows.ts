/** Divides CSV into rows with csv-parse. A row depends only on the bytes from its start on, so reading can resume after any row. */
import { finished } from 'node:stream/promises';
import { type InfoRecord, type Options, type Parser, parse } from 'csv-parse';
import type { Content } from '../readers/content.ts';
import { checkRest, type Encoding, markLength, RECORD_BYTES, toWindows1252, withRest } from './format.ts';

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
/** An error of the parser quotes the whole field. */
const ERROR_CHARACTERS = 300;

const [NEWLINE, RETURN] = [10, 13];
const isLineEnd = (byte: number): boolean => byte === NEWLINE || byte === RETURN;

/**
 * The parser always gets UTF-8. In Latin-1, it would take `(`, `/`, `_` and `€` for white space, because it keeps only
 * the last byte of each Unicode space.
 */
const asUtf8 = (bytes: Buffer, encoding: Encoding): Buffer =>
  encoding === 'utf8' ? bytes : Buffer.from(toWindows1252(bytes.toString(encoding)));

/** For each byte of Windows-1252, its length in UTF-8. */
const UTF8_LENGTHS = Uint8Array.from({ length: 256 }, (_, byte) => asUtf8(Buffer.of(byte), 'latin1').length);

/** Counts the bytes at the start of `chunks` that make `utf8Length` bytes of UTF-8. */
function storedLength(chunks: readonly Buffer[], encoding: Encoding, utf8Length: number): number {
  if (encoding === 'utf8') return utf8Length;
  let [length, left] = [0, utf8Length];
  for (const chunk of chunks) {
    for (let at = 0; at < chunk.length && left > 0; at++, length++) left -= UTF8_LENGTHS[chunk[at]!]!;
  }
  return length;
}

/** Yields the rows from an offset on. After a syntax error, the last row is the rest of the file; see `BrokenSyntax`. */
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
      // Allows all line ends, because detection could choose another one when reading resumes in the middle of a file.
      record_delimiter: ['\r\n', '\n', '\r'],
      relax_column_count: true,
      comment_no_infix: dialect.comment !== undefined,
      on_record: (fields: string[], { bytes }: InfoRecord) => {
        const length = storedLength(this.#pending, dialect.encoding, bytes - parsedBytes);
        parsedBytes = bytes;
        if (length > RECORD_BYTES) throw new Error(TOO_LONG);
        this.#emit(fields, length);
        // Null drops the row from the parser's own output.
        return null;
      },
    });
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
      fields: 'error' in fields ? fields : (escapeFault(bytes, this.#dialect) ?? fields),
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
 * Finds an escape character that escapes nothing, as in `"C:\temp"`. The parser would drop it silently. It may be text,
 * or a code such as MySQL's `\0`.
 */
function escapeFault(row: Buffer, dialect: Dialect): { readonly error: string } | null {
  const { encoding, delimiter, quote, escape: mark, trim } = dialect;
  if (!quote || mark === quote || !row.includes(mark, 0, encoding)) return null;
  const text = asUtf8(row, encoding).toString();
  // Only a quote at the start of a field opens it. With `relaxQuotes`, any other is text.
  let place: 'start' | 'quoted' | 'plain' = 'start';
  for (let at = 0; at < text.length; at++) {
    if (place !== 'quoted' && text.startsWith(delimiter, at)) {
      place = 'start';
      at += delimiter.length - 1;
    } else if (text.startsWith(quote, at)) {
      place = place === 'start' ? 'quoted' : 'plain';
      at += quote.length - 1;
    } else if (place === 'start' && !(trim && /\s/.test(text[at]!))) place = 'plain';
    else if (place === 'quoted' && text.startsWith(mark, at)) {
      at += mark.length;
      if ([quote, mark, '\r', '\n'].some((escaped) => text.startsWith(escaped, at))) continue;
      return { error: `${mark}${text[at]} is no escape; ${mark} must stand before a quote, a line end or itself` };
    }
  }
  return null;
}

/** The index of the first byte that belongs to no comment. */
function endOfComments(bytes: Buffer, { comment, encoding }: Dialect): number {
  const prefix = comment ? Buffer.from(comment, encoding) : null;
  let at = 0;
  while (prefix?.equals(bytes.subarray(at, at + prefix.length))) {
    while (at < bytes.length && !isLineEnd(bytes[at]!)) at++;
    at += bytes[at] === RETURN && bytes[at + 1] === NEWLINE ? 2 : 1;
  }
  return at;
}
