/**
 * Content is the uncompressed bytes of an object, a file or a web page, readable from any offset.
 *
 * A position has the form `OFFSET ENCODING TAG`, for example `1048576 gzip 5d41402a`. The offset counts uncompressed
 * bytes. The encoding is empty for plain bytes. The tag is the content's version: an offset is valid for that version
 * only.
 */
import { pipeline, type Readable } from 'node:stream';
import { createGunzip } from 'node:zlib';
import { UnrecoverableError } from '../../client/errors.ts';

/** Opens the stored bytes. */
export type Open = (
  /** The first byte that is needed. The stream may begin earlier (see `start`). */
  offset: number,
  /** The expected version of the content, such as an ETag. Empty means any version. */
  tag: string,
) => Promise<{ readonly stream: Readable; readonly start: number; readonly tag: string }>;

type Encoding = '' | 'gzip';

/** Magic bytes identify the compression, because file names and headers are often wrong. */
const GZIP = Buffer.from([0x1f, 0x8b]);
const ZSTD = Buffer.from([0x28, 0xb5, 0x2f, 0xfd]);
const MAGIC_BYTES = 4;
const CHUNK_BYTES = 65_536;

export class Content {
  /** The offset at which reading begins. */
  readonly from: number;
  readonly #open: Open;
  #encoding: Encoding | null = null;
  #tag = '';

  /** Prepares to read from `position`, which is an earlier result of the method `position`. Null means the start. */
  constructor(open: Open, position: string | null) {
    this.#open = open;
    const [offset = '0', encoding, tag = ''] = position?.split(' ') ?? [];
    this.from = Number(offset);
    this.#encoding = (encoding as Encoding | undefined) ?? null;
    this.#tag = tag;
  }

  /** Encodes an offset as a position. It needs the encoding and the tag, so call it only after reading bytes. */
  position(offset: number): string {
    return `${offset} ${this.#encoding} ${this.#tag}`;
  }

  async *bytes(from: number): AsyncGenerator<Buffer, void, undefined> {
    const { stream, start, tag } = await this.#open(this.#encoding === '' ? from : 0, this.#tag);
    try {
      this.#tag = tag;
      const chunks: AsyncIterator<Buffer, unknown> = stream[Symbol.asyncIterator]();
      let head = Buffer.alloc(0);
      while (this.#encoding === null) {
        const next = await chunks.next();
        if (!next.done) head = Buffer.concat([head, next.value]);
        if (next.done || head.length >= MAGIC_BYTES) this.#encoding = encodingOf(head);
      }
      let skip = from - start;
      for await (const chunk of decompressed(joined(head, chunks), this.#encoding)) {
        if (skip < chunk.length) yield skip > 0 ? chunk.subarray(skip) : chunk;
        skip = Math.max(0, skip - chunk.length);
      }
    } finally {
      stream.destroy();
    }
  }
}

function encodingOf(head: Buffer): Encoding {
  // Refuses zstd, because Node 22's decoder stops silently after the first frame, or at truncated data.
  if (head.indexOf(ZSTD) === 0)
    throw new UnrecoverableError('The data is compressed with zstd; only gzip can be read.');
  return head.indexOf(GZIP) === 0 ? 'gzip' : '';
}

async function* joined(head: Buffer, rest: AsyncIterator<Buffer, unknown>): AsyncGenerator<Buffer, void, undefined> {
  if (head.length > 0) yield head;
  for (let next = await rest.next(); !next.done; next = await rest.next()) yield next.value;
}

async function* decompressed(
  chunks: AsyncGenerator<Buffer, void, undefined>,
  encoding: Encoding,
): AsyncGenerator<Buffer, void, undefined> {
  if (encoding === '') return yield* chunks;
  // A gzip file can have several members. This reads them all.
  const gunzip = createGunzip({ chunkSize: CHUNK_BYTES });
  // `pipeline` passes errors to both sides, so the callback has nothing to do.
  pipeline(chunks, gunzip, () => {});
  try {
    yield* gunzip as AsyncIterable<Buffer>;
  } catch (error) {
    // Only zlib's errors are permanent. Errors of the source stream, such as a lost connection, may be transient.
    if (!String((error as NodeJS.ErrnoException).code).startsWith('Z_')) throw error;
    throw new UnrecoverableError(`The gzip data is damaged: ${(error as Error).message}`, { cause: error });
  }
}
