/** Reads bytes with a format, cut into chunks and resumed at positions. */
import { Readable } from 'node:stream';
import { gzipSync, zstdCompressSync } from 'node:zlib';
import * as fc from 'fast-check';
import { expect } from 'vitest';
import { UnrecoverableError } from '../../../src/client/errors.ts';
import type { Format } from '../../../src/ingest/formats/record-format.ts';
import { Content } from '../../../src/ingest/readers/content.ts';

/** Stands for a bad record in a list of records. */
export const BAD = Symbol('bad');

export interface Read {
  readonly records: unknown[];
  readonly positions: string[];
  /** The bytes of all records, good and bad, as text. */
  readonly data: string[];
  /** The errors of the bad records. */
  readonly errors: string[];
  /** The error that has ended the reading. Null: the input is done. */
  refusal: string | null;
}

export async function read(
  format: Format<unknown>,
  data: Buffer | string,
  from: string | null = null,
  chunkBytes = 65_536,
): Promise<Read> {
  const bytes = Buffer.from(data);
  function* chunks(start: number): Generator<Buffer> {
    for (let at = start; at < bytes.length; at += chunkBytes) yield bytes.subarray(at, at + chunkBytes);
  }
  // Half of the files have no version, so their positions have a checksum.
  const tag = bytes.length % 2 === 0 ? '' : 'version';
  const found: Read = { records: [], positions: [], data: [], errors: [], refusal: null };
  try {
    for await (const steps of format(
      new Content(async (start) => ({ stream: Readable.from(chunks(start)), start, tag }), from),
    )) {
      for (const step of steps) {
        found.records.push('record' in step ? step.record : BAD);
        found.positions.push(step.next);
        found.data.push(Buffer.from(step.data!).toString());
        if ('error' in step) found.errors.push(step.error);
      }
    }
  } catch (error) {
    if (!(error instanceof UnrecoverableError)) throw error;
    found.refusal = error.message;
  }
  return found;
}

/** Reads bytes in one piece. Checks that small chunks, and resuming at each position, give the same result. */
export async function readEverywhere(format: Format<unknown>, data: Buffer | string, chunkBytes = 1): Promise<Read> {
  const whole = await read(format, data);
  expect(new Set(whole.positions).size).toBe(whole.positions.length);
  for (const [skipped, from] of [null, ...whole.positions].entries()) {
    const { records, positions, refusal } = await read(format, data, from, chunkBytes);
    expect({ records, positions, refusal }).toEqual({
      records: whole.records.slice(skipped),
      positions: whole.positions.slice(skipped),
      refusal: whole.refusal,
    });
  }
  return whole;
}

export const chunkSizes = fc.integer({ min: 1, max: 40 });

const halves = (bytes: Buffer): readonly Buffer[] => [
  bytes.subarray(0, bytes.length >> 1),
  bytes.subarray(bytes.length >> 1),
];

/** The ways in which a UTF-8 text may be stored. */
export const STORAGES: Readonly<Record<string, (text: string) => Buffer>> = {
  plain: (text) => Buffer.from(text),
  marked: (text) => Buffer.from(`\ufeff${text}`),
  'UTF-16': (text) => {
    // With a NUL after it, the byte order mark is that of UTF-32.
    fc.pre(!text.startsWith('\0'));
    return Buffer.from(`\ufeff${text}`, 'utf16le');
  },
  'UTF-16BE in gzip': (text) => gzipSync(Buffer.from(`\ufeff${text}`, 'utf16le').swap16()),
  'padded gzip members': (text) =>
    Buffer.concat(halves(Buffer.from(text)).flatMap((half) => [gzipSync(half), Buffer.from('\0\0\r\n\0')])),
  'double gzip': (text) => gzipSync(Buffer.concat(halves(Buffer.from(text)).map((half) => gzipSync(half)))),
  'zstd frames': (text: string) => {
    const skippable = Buffer.from('502a4d1802000000ffff', 'hex');
    return Buffer.concat(halves(Buffer.from(text)).flatMap((half) => [skippable, zstdCompressSync(half)]));
  },
};

export const storages = fc.constantFrom(...Object.keys(STORAGES));
