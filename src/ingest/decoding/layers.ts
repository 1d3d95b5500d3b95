/** A layer is a compression or a text encoding around the bytes that a format reads. */
import { UnrecoverableError } from '../../client/errors.ts';
import { ByteReader } from './byte-reader.ts';
import { gunzip, isGzip, isZstd, unzstd } from './decompress.ts';

/** The signature of tar ends here. All others are at the start. */
const MAGIC_BYTES = 262;
/**
 * Layers can nest: AWS Firehose compresses logs that are already compressed. Deeper nesting counts as a decompression
 * bomb.
 */
const MAX_LAYERS = 4;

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
 * Removes all layers. Their first bytes identify them, because file names and headers are often wrong.
 * @returns `source` itself if it has no layer
 */
export async function unwrapped(source: ByteReader): Promise<ByteReader> {
  let bytes = source;
  for (let layers = 0; layers <= MAX_LAYERS; layers++) {
    const head = await bytes.peek(MAGIC_BYTES);
    const hex = head.toString('hex', 0, MAGIC_BYTES);
    const [unreadable] = Object.entries(UNREADABLE).find(([, magic]) => magic.test(hex)) ?? [];
    if (unreadable !== undefined) {
      throw new UnrecoverableError(
        `The data is ${unreadable}; only text such as UTF-8 can be read, plain or compressed with gzip or zstd.`,
      );
    }
    if (isGzip(head)) bytes = new ByteReader(gunzip(bytes));
    else if (isZstd(head)) bytes = new ByteReader(unzstd(bytes));
    else if (/^(?:fffe|feff)/.test(hex))
      bytes = new ByteReader(toUtf8(bytes, head[0] === 0xff ? 'utf-16le' : 'utf-16be'));
    else return bytes;
  }
  throw new UnrecoverableError(`The data is compressed more than ${MAX_LAYERS} times.`);
}

/** Converts UTF-16 to UTF-8. It converts the byte order mark too, so that the format ignores its `encoding` option. */
async function* toUtf8(source: ByteReader, encoding: string): AsyncGenerator<Buffer, void> {
  const decoder = new TextDecoder(encoding, { fatal: true, ignoreBOM: true });
  const decode = (chunk?: Buffer): Buffer => {
    try {
      return Buffer.from(decoder.decode(chunk, { stream: chunk !== undefined }));
    } catch (cause) {
      throw new UnrecoverableError('The text begins as UTF-16, but is not valid UTF-16.', { cause });
    }
  };
  for await (const chunk of source.rest()) yield decode(chunk);
  yield decode();
}
