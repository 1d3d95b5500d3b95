/** A layer is a compression or a text encoding around the bytes that a format reads. */
import { UnrecoverableError } from '../../client/errors.ts';
import { ByteReader } from './byte-reader.ts';
import { gunzip, isGzip, isUtf16, isZstd, unzstd } from './decompress.ts';

/** The bytes needed to detect a file type. The signature of tar ends at this offset; all others are at the start. */
const MAGIC_BYTES = 262;
/**
 * The limit of nested compressions, against decompression bombs. Some nesting is normal: AWS Firehose compresses logs
 * that are already compressed.
 */
const MAX_LAYERS = 4;
/**
 * The most bytes that outer layers may decompress while the innermost yields nothing. Without this limit, a
 * decompression bomb could occupy a reader for days.
 */
const MAX_IDLE_BYTES = 4 * 1024 * 1024;

/**
 * The first bytes, in hex, of file types that cannot be read. Without this check, a format would parse them as text:
 * `latin1` accepts any bytes, and tar and UTF-16 can even be valid UTF-8.
 */
const UNREADABLE: Readonly<Record<string, RegExp>> = {
  bzip2: /^425a683[1-9]314159265359/,
  xz: /^fd377a585a00/,
  zip: /^504b0304/,
  lz4: /^04224d18/,
  Snappy: /^ff060000734e61507059/,
  Parquet: /^5041523115/,
  Avro: /^4f626a01/,
  zlib: /^78(?:01|9c|da)/,
  tar: /^(?=(?:..){0,107}00).{514}7573746172/,
  'UTF-32': /^(?:fffe0000|0000feff)/,
  'UTF-16 without a byte order mark': /^(?:00)?(?:(?:[2-7].|0[9ad])00){5}/,
};

/**
 * Decompresses `source`, and converts UTF-16 to UTF-8. It detects each of these layers by its first bytes, because file
 * names and headers are often wrong.
 * @param signal aborts the decompression even while it produces no output. Closing the iterator cannot do that, because
 * it takes effect only at the next output
 * @returns `source` itself if it has no layer
 */
export async function unwrapped(source: ByteReader, signal?: AbortSignal): Promise<ByteReader> {
  let bytes = source;
  let innermost: number | null = null;
  let idleBytes = 0;
  async function* metered(layer: number, chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void> {
    for await (const chunk of chunks) {
      signal?.throwIfAborted();
      idleBytes = layer === innermost && chunk.length > 0 ? 0 : idleBytes + chunk.length;
      if (idleBytes > MAX_IDLE_BYTES)
        throw new UnrecoverableError(`The data unpacks to more than ${MAX_IDLE_BYTES} bytes that have no content.`);
      yield chunk;
    }
  }
  for (let layers = 0; layers <= MAX_LAYERS; layers++) {
    const head = await bytes.peek(MAGIC_BYTES);
    const hex = head.toString('hex', 0, MAGIC_BYTES);
    const [unreadable] = Object.entries(UNREADABLE).find(([, magic]) => magic.test(hex)) ?? [];
    if (unreadable !== undefined) {
      throw new UnrecoverableError(
        `The data is ${unreadable}; only text such as UTF-8 can be read, plain or compressed with gzip or zstd.`,
      );
    }
    const unwrap = isGzip(head) ? gunzip : isZstd(head) ? unzstd : isUtf16(head) ? toUtf8 : null;
    if (unwrap === null) {
      innermost = layers - 1;
      return bytes;
    }
    bytes = new ByteReader(metered(layers, unwrap(bytes)));
  }
  throw new UnrecoverableError(`The data is compressed more than ${MAX_LAYERS} times.`);
}

const LONE_SURROGATE = /(\p{Surrogate})/u;
/** Replaces an odd last byte of a UTF-16 file. It is invalid in UTF-8, so the truncated record counts as bad. */
const INVALID_BYTE = 0xff;

/**
 * Converts UTF-16 to UTF-8. The output keeps a byte order mark, which overrides the format's `encoding` option. Invalid
 * UTF-16 becomes invalid UTF-8, and so spoils only its own record.
 */
async function* toUtf8(source: ByteReader): AsyncGenerator<Buffer, void> {
  const isBigEndian = (await source.peek(1))[0] === 0xfe;
  let oddByte = Buffer.alloc(0);
  /** A high surrogate from the end of the previous chunk, held back until its second half arrives. */
  let half = '';
  for await (const chunk of source.rest()) {
    const bytes = Buffer.concat([oddByte, chunk]);
    const units = bytes.subarray(0, bytes.length & ~1);
    const text = half + (isBigEndian ? units.swap16() : units).toString('utf16le');
    oddByte = bytes.subarray(units.length);
    half = /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(-1) : '';
    yield toWtf8(text.slice(0, text.length - half.length));
  }
  yield Buffer.concat([toWtf8(half), Buffer.alloc(oddByte.length, INVALID_BYTE)]);
}

/** Encodes text as UTF-8, but keeps lone surrogates as invalid bytes (WTF-8). `Buffer.from` would write U+FFFD. */
function toWtf8(text: string): Buffer {
  const encode = (part: string, index: number): Buffer => {
    if (index % 2 === 0) return Buffer.from(part);
    const unit = part.charCodeAt(0);
    return Buffer.of(0xe0 | (unit >> 12), 0x80 | ((unit >> 6) & 0x3f), 0x80 | (unit & 0x3f));
  };
  return Buffer.concat(text.split(LONE_SURROGATE).map(encode));
}
