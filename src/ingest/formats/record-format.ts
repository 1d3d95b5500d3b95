import { isUtf8 } from 'node:buffer';
import { UnrecoverableError } from '../../client/errors.ts';
import { invalid } from '../../core/errors.ts';
import type { BadStep, Step } from '../ports.ts';
import type { Content } from '../readers/content.ts';

/**
 * Parses records from bytes, beginning at `content.from`. It yields an array for each chunk of bytes, even if the chunk
 * has no record, so that the reader does not count as stalled.
 */
export type Format<R> = (content: Content) => AsyncIterable<readonly (Step<R> | BadStep)[]>;

/** The size limit of one record. Several records must fit into memory at once. */
export const RECORD_BYTES = 16 * 1024 * 1024;

export type Encoding = 'utf8' | 'latin1';

/** @throws QueueError `invalid-input` */
export function checkEncoding(encoding: unknown = 'utf8'): Encoding {
  if (encoding === 'utf8' || encoding === 'utf-8') return 'utf8';
  if (encoding === 'latin1') return encoding;
  throw invalid('/encoding', encoding, 'utf8 or latin1; UTF-16 is recognised by its byte order mark', '"latin1"');
}

/** The characters of Windows-1252 for the bytes 0x80 to 0x9f. Some releases of Node lack them in `TextDecoder`. */
const WINDOWS_CHARACTERS = '€\x81‚ƒ„…†‡ˆ‰Š‹Œ\x8dŽ\x8f\x90‘’“”•–—˜™š›œ\x9džŸ';

/**
 * Decodes bytes. Like a browser, it reads `latin1` as Windows-1252: Excel writes `€` and typographic quotes where
 * Latin-1 has unused control characters.
 */
export function decode(bytes: Buffer, encoding: Encoding, end = bytes.length): string {
  if (encoding === 'utf8') return bytes.toString('utf8', 0, end);
  const utf16 = Buffer.allocUnsafe(2 * end);
  for (let at = 0; at < end; at++) {
    const byte = bytes[at]!;
    utf16.writeUInt16LE(byte >= 0x80 && byte < 0xa0 ? WINDOWS_CHARACTERS.charCodeAt(byte - 0x80) : byte, 2 * at);
  }
  return utf16.toString('utf16le');
}

/** The length of the UTF-8 byte order mark at the start of a text, or 0. */
export const markLength = (start: Buffer): number =>
  start[0] === 0xef && start[1] === 0xbb && start[2] === 0xbf ? 3 : 0;

/**
 * Thrown for one record that cannot be parsed. The format reports it as a `BadStep`, and continues with the next
 * record.
 */
export class BadRecord extends Error {}

/**
 * Thrown if a bracket or a quote is out of place. The format cannot resynchronize, because it could mistake a fragment
 * for a whole record. So the rest of the file becomes one bad record. If that rest exceeds `RECORD_BYTES`, the input is
 * marked as dead instead.
 */
export class BrokenSyntax extends Error {}

/** Appends a note to a syntax error: the bad record extends to the end of the file. */
export const withRest = (reason: string): string =>
  `${reason}; the next record cannot be found, so this one includes the rest of the file`;

/** Throws if the rest of a file after a syntax error (`length` bytes) is too long to store as one rejected record. */
export function checkRest(at: number, length: number, reason: string): void {
  if (length <= RECORD_BYTES) return;
  throw unreadable(at, `${withRest(reason)}. That is too long for a reject; send it, corrected, as a file of its own`);
}

export function checkUtf8(bytes: Buffer): void {
  if (!isUtf8(bytes)) throw new BadRecord('it is not UTF-8');
}

/**
 * Parses the record between the offsets `at` and `end`, and adds the position after it.
 * @returns a `BadStep` if `parse` throws BadRecord, and undefined if `parse` finds no record
 */
export function stepOf<R>(
  content: Content,
  { bytes, at, end }: { readonly bytes: Buffer; readonly at: number; readonly end: number },
  parse: () => R | undefined,
): Step<R> | BadStep | undefined {
  try {
    const record = parse();
    return record === undefined ? undefined : { record, next: content.position(end), bytes: end - at, data: bytes };
  } catch (error) {
    if (!(error instanceof BadRecord)) throw error;
    return { error: unreadable(at, error.message).message, data: Buffer.from(bytes), next: content.position(end) };
  }
}

/** The error for an unreadable record at the offset `at`. If a format throws it, the input is marked as dead. */
export const unreadable = (at: number, reason: string): Error =>
  new UnrecoverableError(`The record at byte ${at} cannot be read: ${reason}`);
