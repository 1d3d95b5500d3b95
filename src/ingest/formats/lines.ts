/** Formats in which each line is a record. */
import { checkFields } from '../../core/fields.ts';
import type { Content } from '../readers/content.ts';
import { framed } from './frames.ts';
import { jsonParser, type NumberOptions } from './json-values.ts';
import { checkEncoding, checkUtf8, decode, type Encoding, type Format, markLength } from './record-format.ts';

export interface LinesOptions {
  /**
   * The encoding of a file without a byte order mark. Default: `utf8`. `latin1` reads Windows-1252, and accepts any
   * bytes.
   */
  readonly encoding?: Encoding;
}

export type NdjsonOptions = NumberOptions;

const NEWLINE = 10;
const RETURN = 13;

/** Lines as strings. A line ends with LF or CR LF, which is no part of the record. */
export function lines(options: LinesOptions = {}): Format<string> {
  checkFields(options, '', 'options of lines', new Set(['encoding']), '{"encoding": "latin1"}');
  const encoding = checkEncoding(options.encoding);
  return async function* (content) {
    yield* byLine((line) => line, encoding === 'utf8' || (await hasMark(content)) ? 'utf8' : encoding)(content);
  };
}

async function hasMark(content: Content): Promise<boolean> {
  for await (const chunk of content.bytes(0)) return markLength(chunk) > 0;
  return false;
}

/** A JSON value on each line, also called JSON Lines. Empty lines are skipped. */
export function ndjson<R = unknown>(options: NdjsonOptions = {}): Format<R> {
  checkFields(options, '', 'options of ndjson', new Set(['parseNumber']), '{"parseNumber": Number}');
  const parse = jsonParser(options);
  return byLine((line) => (/^[ \t\r]*$/.test(line) ? undefined : (parse(line) as R)), 'utf8');
}

/** Makes a format with one record per line. `parse` returns the record, or undefined to skip the line. */
const byLine =
  <R>(parse: (line: string) => R | undefined, encoding: Encoding): Format<R> =>
  (content) => {
    const recordOf = (bytes: Buffer): R | undefined => {
      if (encoding === 'utf8') checkUtf8(bytes);
      const ending = bytes.at(-1) !== NEWLINE ? 0 : bytes.at(-2) === RETURN ? 2 : 1;
      return parse(decode(bytes, encoding, bytes.length - ending));
    };
    const end = (chunk: Buffer, from: number): number => chunk.indexOf(NEWLINE, from) + 1 || -1;
    return framed(content, { end, parse: (frame) => recordOf(frame()) }, recordOf);
  };
