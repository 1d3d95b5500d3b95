/** Divides CSV into rows with csv-parse. A row depends only on the bytes from its start on, so reading can resume after any row. */
import { finished } from 'node:stream/promises';
import { type InfoRecord, type Options, type Parser, parse } from 'csv-parse';
import type { Content } from '../readers/content.ts';
import { type Encoding, markLength, RECORD_BYTES, unreadable } from './format.ts';

export interface Row {
  /** The fields, or what is wrong with the row's syntax. */
  readonly fields: readonly string[] | { readonly error: string };
  readonly bytes: Buffer;
  readonly at: number;
  readonly end: number;
  readonly encoding: Encoding;
}

export type Dialect = Options & { readonly encoding: Encoding; readonly comment?: string };

const TOO_LONG = `it has more than ${RECORD_BYTES} bytes`;

const isLineEnd = (byte: number): boolean => byte === 10 || byte === 13;

/** Yields the rows from an offset on. After a syntax error, it goes on with the next line. */
export async function* rowsOf(content: Content, from: number, dialect: Dialect): AsyncGenerator<readonly Row[]> {
  let splitter: RowSplitter | null = null;
  for await (const chunk of content.bytes(from)) {
    const mark: number = splitter === null && from === 0 ? markLength(chunk) : 0;
    // A byte order mark overrides the encoding.
    splitter ??= new RowSplitter(from + mark, mark > 0 ? { ...dialect, encoding: 'utf8' } : dialect);
    yield splitter.write(chunk.subarray(mark));
    splitter.checkLength();
  }
  while (splitter !== null && !splitter.isDone) {
    yield await splitter.end();
    splitter.checkLength();
  }
}

class RowSplitter {
  readonly #dialect: Dialect;
  /** The bytes after the last row, and their offset. */
  #pending: Buffer = Buffer.alloc(0);
  #at: number;
  #parser: Parser;
  #rows: Row[] = [];
  /** Why the first pending row is bad, once the parser has found it. */
  #error: string | null = null;
  isDone = false;

  constructor(at: number, dialect: Dialect) {
    this.#at = at;
    this.#dialect = dialect;
    this.#parser = this.#start();
  }

  write(chunk: Buffer): readonly Row[] {
    this.#pending = this.#pending.length === 0 ? chunk : Buffer.concat([this.#pending, chunk]);
    if (this.#error === null) this.#parser.write(chunk);
    while (this.#hasFailed() && this.#skipLine(false));
    return this.#rows.splice(0);
  }

  /** Parses the rest. After a syntax error, there may be more: call it until `isDone`. */
  async end(): Promise<readonly Row[]> {
    if (!this.#hasFailed()) await finished(this.#parser.end()).catch(() => {});
    this.isDone = !this.#hasFailed();
    if (!this.isDone) this.#skipLine(true);
    return this.#rows.splice(0);
  }

  checkLength(): void {
    if (this.#pending.length > RECORD_BYTES) throw unreadable(this.#at, TOO_LONG);
  }

  #hasFailed(): boolean {
    // Removes the line number, which is wrong if reading resumed in the middle of the file.
    this.#error ??= this.#parser.errored?.message.replace(/ (?:on|at) line \d+/, '') ?? null;
    // A quote that is not closed makes one row of the rest of the file.
    if (this.#pending.length > RECORD_BYTES) this.#error ??= TOO_LONG;
    return this.#error !== null;
  }

  /** Makes a bad row of the first pending line, and parses again after it. @returns false if the line's end has not arrived */
  #skipLine(isLast: boolean): boolean {
    const start = this.#startOfRow();
    const length = this.#pending.subarray(start, start + RECORD_BYTES).findIndex(isLineEnd);
    if (length === -1 && !isLast) return false;
    this.#emit({ error: this.#error! }, length === -1 ? this.#pending.length : start + length + 1);
    this.#error = null;
    this.#parser.destroy();
    this.#parser = this.#start();
    this.#parser.write(this.#pending);
    return true;
  }

  /** The index of the first pending byte that belongs to no empty line and no comment. */
  #startOfRow(): number {
    const { comment, encoding } = this.#dialect;
    const bytes = this.#pending;
    const prefix = comment ? Buffer.from(comment, encoding) : null;
    let [at, isComment] = [0, false];
    for (; at < bytes.length; at++) {
      if (isLineEnd(bytes[at]!)) isComment = false;
      else if (prefix?.equals(bytes.subarray(at, at + prefix.length))) isComment = true;
      else if (!isComment) break;
    }
    return at;
  }

  #emit(fields: Row['fields'], length: number): void {
    const start = Math.min(this.#startOfRow(), length);
    const { encoding } = this.#dialect;
    this.#rows.push({
      fields,
      bytes: this.#pending.subarray(start, length),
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
      skip_empty_lines: true,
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
