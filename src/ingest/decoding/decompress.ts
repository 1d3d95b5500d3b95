/**
 * Decompresses gzip and zstd. This file finds the boundaries of gzip members and zstd frames itself, and uses Node's
 * decoders only for their contents. Those decoders would stop silently in three places: at zeros between gzip members,
 * after the first zstd frame, and in a truncated zstd frame.
 */
import type { Transform } from 'node:stream';
import { setImmediate } from 'node:timers/promises';
import zlib from 'node:zlib';
import { UnrecoverableError } from '../../client/errors.ts';
import { type ByteReader, isLineEnd } from './byte-reader.ts';

const CHUNK_BYTES = 65_536;
/**
 * `gunzip` lets the event loop run after this many gzip members. Small members need no I/O, so millions of them would
 * starve timers and signals.
 */
const MEMBERS_PER_TURN = 100;

const damaged = (format: string, reason: string): Error =>
  new UnrecoverableError(`The ${format} data is damaged: ${reason}.`);

const windowTooLarge = (): Error =>
  new UnrecoverableError('The zstd data needs a window above 128 MiB; compress it without --long.');

async function takeAll(source: ByteReader, count: number, format: string): Promise<Buffer> {
  const bytes = await source.take(count);
  if (bytes.length < count) throw damaged(format, 'it ends too early');
  return bytes;
}

/**
 * Feeds chunks to a decoder and yields its output, until the compressed data ends.
 * @returns the rest of the last chunk, which the decoder has not consumed
 */
async function* decode(
  format: string,
  decoder: Transform & { readonly bytesWritten: number },
  chunks: AsyncIterator<Buffer, void>,
): AsyncGenerator<Buffer, Buffer> {
  let last: Buffer = Buffer.alloc(0);
  let written = 0;
  const feed = async (): Promise<void> => {
    while (decoder.bytesWritten === written && !decoder.destroyed) {
      const next = await chunks.next();
      if (next.done === true) return void decoder.end();
      last = next.value;
      written += last.length;
      await new Promise((resolve) => decoder.write(last, resolve));
    }
  };
  const failures: unknown[] = [];
  // Ends the decoder instead of destroying it, so that it still delivers the bytes before the failure.
  feed().catch((error: unknown) => {
    failures.push(error);
    decoder.end();
  });
  try {
    yield* decoder as AsyncIterable<Buffer>;
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    failures.push(code === 'ZSTD_error_frameParameter_windowTooLarge' ? windowTooLarge() : damaged(format, message));
  }
  if (failures.length > 0) throw failures[0];
  return last.subarray(last.length - (written - decoder.bytesWritten));
}

export const isGzip = (head: Buffer): boolean => head[0] === 0x1f && head[1] === 0x8b;

export const isUtf16 = (head: Buffer): boolean => ['fffe', 'feff'].includes(head.toString('hex', 0, 2));

/**
 * Decompresses a gzip file, which may consist of several concatenated members (RFC 1952). Zeros and line ends may stand
 * between the members. AWS Firehose can put a line end there to separate records.
 */
export async function* gunzip(source: ByteReader): AsyncGenerator<Buffer, void> {
  let members = 0;
  let head: Buffer = Buffer.alloc(0);
  let lastByte: number | undefined = 10;
  do {
    if (++members % MEMBERS_PER_TURN === 0) await setImmediate();
    await skipGzipHeader(source);
    let [crc, size] = [0, 0];
    for await (const chunk of inflate(source)) {
      [crc, size] = [zlib.crc32(chunk, crc), size + chunk.length];
      if (head.length < 4) head = Buffer.concat([head, chunk.subarray(0, 4)]);
      lastByte = chunk.at(-1) ?? lastByte;
      yield chunk;
    }
    const trailer = await takeAll(source, 8, 'gzip');
    if (trailer.readUInt32LE(0) !== crc || trailer.readUInt32LE(4) !== size % 2 ** 32)
      throw damaged('gzip', 'a checksum is wrong, so records that are already stored may be wrong too');
    // Passes on a line break that stands between two gzip members, because it separates records. Drops it for UTF-16
    // and zstd content, which an extra byte would corrupt.
    if (!isLineEnd(lastByte) && isLineEnd((await source.peek(1))[0]) && !isUtf16(head) && !isZstd(head)) {
      lastByte = 10;
      yield Buffer.of(lastByte);
    }
  } while (await skipUntil(source, (byte) => byte !== 0 && !isLineEnd(byte)));
}

/** Decompresses the data of one gzip member, and leaves the bytes after it in `source`. */
async function* inflate(source: ByteReader): AsyncGenerator<Buffer, void> {
  const small = inflateSmall(await source.peek(1));
  if (small !== null) {
    await source.take(small.engine.bytesWritten);
    yield small.buffer;
    return;
  }
  // With this flush mode, truncated data ends the decoder without an error. `gunzip` then reports the missing trailer.
  const decoder = zlib.createInflateRaw({ chunkSize: CHUNK_BYTES, finishFlush: zlib.constants.Z_SYNC_FLUSH });
  source.unread(yield* decode('gzip', decoder, source.rest()));
}

/**
 * Decompresses a small gzip member synchronously. A stream for each of thousands of members would be slow.
 * @returns null unless the member is small, valid, and ends within `bytes`
 */
function inflateSmall(bytes: Buffer): { readonly buffer: Buffer; readonly engine: zlib.InflateRaw } | null {
  try {
    // With `info`, Node returns the decoder too, but its types do not know that.
    return zlib.inflateRawSync(bytes, { info: true, maxOutputLength: CHUNK_BYTES }) as never;
  } catch {
    return null;
  }
}

const GZIP_FLAGS = { checksum: 2, extra: 4, name: 8, comment: 16 } as const;

async function skipGzipHeader(source: ByteReader): Promise<void> {
  if (!isGzip(await source.peek(2))) throw damaged('gzip', 'other data follows it');
  const flags = (await takeAll(source, 10, 'gzip'))[3]!;
  if (flags & GZIP_FLAGS.extra) await takeAll(source, (await takeAll(source, 2, 'gzip')).readUInt16LE(), 'gzip');
  for (const text of [GZIP_FLAGS.name, GZIP_FLAGS.comment]) {
    if (!(flags & text)) continue;
    await skipUntil(source, (byte) => byte === 0);
    await takeAll(source, 1, 'gzip');
  }
  if (flags & GZIP_FLAGS.checksum) await takeAll(source, 2, 'gzip');
}

/** Skips ahead to the first byte that `isWanted` accepts. @returns false if the source ends first */
async function skipUntil(source: ByteReader, isWanted: (byte: number) => boolean): Promise<boolean> {
  for await (const chunk of source.rest()) {
    const at = chunk.findIndex(isWanted);
    if (at === -1) continue;
    source.unread(chunk.subarray(at));
    return true;
  }
  return false;
}

const ZSTD_FRAME = 0xfd2fb528;
const isSkippable = (magic: number): boolean => magic >>> 4 === 0x184d2a5;

export const isZstd = (head: Buffer): boolean =>
  head.length >= 4 && (head.readUInt32LE() === ZSTD_FRAME || isSkippable(head.readUInt32LE()));

/** Reads all frames of a zstd file (RFC 8878). */
export async function* unzstd(source: ByteReader): AsyncGenerator<Buffer, void> {
  for (let head = await source.peek(4); head.length > 0; head = await source.peek(4)) {
    if (!isZstd(head)) throw damaged('zstd', 'other data follows it');
    if (head.readUInt32LE() === ZSTD_FRAME) {
      const frame = zstdFrame(source);
      yield* decode('zstd', zlib.createZstdDecompress({ chunkSize: CHUNK_BYTES }), frame);
      continue;
    }
    let left = (await takeAll(source, 8, 'zstd')).readUInt32LE(4);
    while (left > 0) left -= (await takeAll(source, Math.min(left, CHUNK_BYTES), 'zstd')).length;
  }
}

/** Yields the bytes of one frame: its header, its blocks, and its checksum. */
async function* zstdFrame(source: ByteReader): AsyncGenerator<Buffer, void> {
  const start = await takeAll(source, 5, 'zstd');
  const flags = start[4]!;
  const hasWindow = (flags & 32) === 0;
  const sizeBytes = [hasWindow ? 0 : 1, 2, 4, 8][flags >> 6]!;
  const dictionaryBytes = [0, 1, 2, 4][flags & 3]!;
  yield Buffer.concat([start, await takeAll(source, Number(hasWindow) + dictionaryBytes + sizeBytes, 'zstd')]);
  for (let isLast = false; !isLast;) {
    const header = await takeAll(source, 3, 'zstd');
    const bits = header.readUIntLE(0, 3);
    isLast = (bits & 1) === 1;
    const isOneByteRepeated = ((bits >> 1) & 3) === 1;
    const checksumBytes = isLast && flags & 4 ? 4 : 0;
    yield Buffer.concat([header, await takeAll(source, (isOneByteRepeated ? 1 : bits >> 3) + checksumBytes, 'zstd')]);
  }
}
