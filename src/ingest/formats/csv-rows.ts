/** Divides CSV into rows with csv-parse. A row depends only on the bytes from its start on, so reading can resume after any row. */
import { finished } from 'node:stream/promises';
import { type InfoRecord, type Options, type Parser, parse } from 'csv-parse';
import { CHUNK_BYTES, type Content } from '../readers/content.ts';
import { type Encoding, markLength, RECORD_BYTES, unreadable } from './format.ts';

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
  readonly delimiter?: string;
  readonly quote?: string | false;
};

const TOO_LONG = `it has more than ${RECORD_BYTES} bytes`;
/** How far to search for the closing quote of a field, in a row with a syntax error. */
const LOOK_AHEAD_BYTES = 65_536;

const [NEWLINE, RETURN] = [10, 13];
const isLineEnd = (byte: number): boolean => byte === NEWLINE || byte === RETURN;

/** Yields the rows from an offset on. After a syntax error, it goes on with the next row. */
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
  /** The bytes after the last row, and their offset. */
  #pending: Buffer = Buffer.alloc(0);
  #at: number;
  /** The offset of the first byte that has not been passed to the parser. */
  #parsedTo: number;
  #parser: Parser;
  #rows: Row[] = [];
  /** Why the first pending row is bad, once the parser has found it. */
  #error: string | null = null;

  constructor(at: number, dialect: Dialect) {
    this.#at = at;
    this.#parsedTo = at;
    this.#dialect = dialect;
    this.#parser = this.#start();
  }

  *write(chunk: Buffer): Generator<readonly Row[]> {
    this.#pending = this.#pending.length === 0 ? chunk : Buffer.concat([this.#pending, chunk]);
    yield* this.#parse(false);
    if (this.#pending.length > RECORD_BYTES) throw unreadable(this.#at, TOO_LONG);
  }

  async *end(): AsyncGenerator<readonly Row[]> {
    do {
      yield* this.#parse(true);
      await finished(this.#parser.end()).catch(() => {});
      yield this.#rows.splice(0);
    } while (this.#hasFailed());
  }

  /** Parses the pending bytes in chunks. After an unclosed quote, the pending bytes can hold millions of rows. */
  *#parse(isLast: boolean): Generator<readonly Row[]> {
    do {
      const from = this.#parsedTo - this.#at;
      const chunk = this.#pending.subarray(from, from + CHUNK_BYTES);
      this.#parsedTo += chunk.length;
      if (this.#error === null) this.#parser.write(chunk);
      if (this.#hasFailed()) this.#skipRow(isLast);
      yield this.#rows.splice(0);
    } while (this.#parsedTo < this.#at + this.#pending.length);
  }

  #hasFailed(): boolean {
    // Removes the line number, which is wrong if reading resumed in the middle of the file.
    this.#error ??= this.#parser.errored?.message.replace(/ (?:on|at) line \d+/, '') ?? null;
    // Limits the row's size, because an unclosed quote would turn the rest of the file into one row.
    if (this.#parsedTo - this.#at > RECORD_BYTES) this.#error ??= TOO_LONG;
    return this.#error !== null;
  }

  /**
   * Emits the first pending row as a bad row, and restarts the parser after it. Does nothing until the row's end is
   * known.
   */
  #skipRow(isLast: boolean): void {
    const start = this.#startOfRow();
    if (!isLast && this.#pending.length <= start + LOOK_AHEAD_BYTES) return;
    const end = this.#endOfBadRow(start);
    // A CR at the end of the pending bytes may be the first half of CR LF.
    if (!isLast && end === this.#pending.length && this.#pending.at(-1) !== NEWLINE) return;
    if (end > RECORD_BYTES) throw unreadable(this.#at, TOO_LONG);
    this.#emit({ error: this.#error! }, end);
    this.#error = null;
    this.#parser.destroy();
    this.#parser = this.#start();
    this.#parsedTo = this.#at;
  }

  /**
   * Guesses where a row with a syntax error ends, and returns the index after it. If a quoted field spans several
   * lines, the row includes them all, so that they are not parsed as rows. Only quotes at the start or end of a field
   * count. If a later line opens a field before this row's quote is closed, that quote counts as unclosed, and the row
   * ends with the quote's line.
   */
  #endOfBadRow(start: number): number {
    const { quote = '"', delimiter = ',', encoding } = this.#dialect;
    let end = this.#endOfLine(start);
    if (!quote) return end;
    const bytes = this.#pending.subarray(0, start + LOOK_AHEAD_BYTES);
    const [mark, edges] = [Buffer.from(quote, encoding)[0]!, Buffer.from(`${delimiter}\r\n`, encoding)];
    const isEdge = (at: number): boolean =>
      at < start || at === this.#pending.length || edges.includes(this.#pending[at]!);
    let isOpen = false;
    for (let at = bytes.indexOf(mark, start); at !== -1 && (isOpen || at < end); at = bytes.indexOf(mark, at + 1)) {
      if (!isOpen) isOpen = isEdge(at - 1);
      else if (bytes[at + 1] === mark) at++;
      else if (isEdge(at + 1)) [isOpen, end] = [false, at < end ? end : this.#endOfLine(at)];
      else if (at >= end && isEdge(at - 1)) break;
    }
    return end;
  }

  /** The index after the pending line that begins at `start`, with its line end. */
  #endOfLine(start: number): number {
    const bytes = this.#pending;
    let at = start;
    while (at < bytes.length && !isLineEnd(bytes[at]!)) at++;
    return Math.min(bytes.length, at + (bytes[at] === RETURN && bytes[at + 1] === NEWLINE ? 2 : 1));
  }

  /** The index of the first pending byte that belongs to no comment. */
  #startOfRow(): number {
    const { comment, encoding } = this.#dialect;
    const prefix = comment ? Buffer.from(comment, encoding) : null;
    let at = 0;
    while (prefix?.equals(this.#pending.subarray(at, at + prefix.length))) at = this.#endOfLine(at);
    return at;
  }

  #emit(fields: Row['fields'], length: number): void {
    const start = Math.min(this.#startOfRow(), length);
    const { encoding, quote = '"' } = this.#dialect;
    const bytes = this.#pending.subarray(start, length);
    const hasNoText = !('error' in fields) && fields.length === 1 && fields[0] === '';
    this.#rows.push({
      fields,
      isEmpty: hasNoText && !(quote && bytes.includes(quote, 0, encoding)),
      bytes,
      at: this.#at + start,
      end: this.#at + length,
      encoding,
    });
    this.#pending = this.#pending.subarray(length);
    this.#at += length;
  }

  #start(): Parser {
    const from = this.#at;
    const parser = parse({
      ...this.#dialect,
      // Allows all line ends, because detection could choose another one when reading resumes in the middle of a file.
      record_delimiter: ['\r\n', '\n', '\r'],
      relax_column_count: true,
      comment_no_infix: this.#dialect.comment !== undefined,
      on_record: (fields: string[], { bytes }: InfoRecord) => {
        const length = from + bytes - this.#at;
        if (length > RECORD_BYTES) throw new Error(TOO_LONG);
        this.#emit(fields, length);
        // Null drops the row from the parser's own output.
        return null;
      },
    });
    return parser.on('error', () => {}).resume();
  }
}
