/**
 * Content is the uncompressed bytes of an object, a file or a web page, readable from any offset.
 *
 * A position has the form `OFFSET STORAGE TAG`, for example `1048576 packed 5d41402a`. The offset counts uncompressed
 * bytes. `plain` content can be opened at any offset. `packed` (compressed or UTF-16) content must be read from its
 * start. The tag is the content's version: an offset is valid for that version only.
 *
 * If the content has no version, the tag is empty, and the position ends with a checksum of the bytes before the
 * offset. A resuming reader rereads those bytes, to verify that they have not changed.
 */
import type { Readable } from 'node:stream';
import { setImmediate } from 'node:timers/promises';
import { UnrecoverableError } from '../../client/errors.ts';
import { ByteReader } from '../decoding/byte-reader.ts';
import { unwrapped } from '../decoding/layers.ts';
import { PrefixChecksum } from './prefix-checksum.ts';

/**
 * The size limit of a chunk. It is small, because a format parses a whole chunk at once, which blocks the event loop.
 * Tiny bad records are especially slow, and parsed records can take 200 times the chunk's memory.
 */
const CHUNK_BYTES = 8_192;
/** After parsing for this long, a reader gives the event loop a turn. */
const YIELD_MS = 10;

/** Opens a stream of the raw, possibly compressed bytes of a file, an object or a web page. */
export type Open = (
  /** The first byte that is needed. The stream may begin earlier (see `start`). */
  offset: number,
  /** The expected version of the content, such as an ETag. Empty means any version. */
  tag: string,
) => Promise<{
  readonly stream: Readable;
  readonly start: number;
  readonly tag: string;
  /** True if the content can change without a new `tag` (a weak ETag). Positions then include a checksum. */
  readonly isWeak?: boolean;
  /** The header Content-Encoding, if there is one. */
  readonly encoding?: string | undefined;
}>;

/** Content-Encodings to refuse. Their first bytes do not identify them, so a format would misread them as text. */
const UNREADABLE_ENCODING = /\b(?:br|deflate|compress)\b/i;

/** Limits how much a reader reads without finding a record. Otherwise endless blank lines would occupy it for ever. */
const MAX_IDLE = { bytes: 256 * 1024 * 1024, ms: 600_000 };

export class Content {
  /** The offset at which reading begins. */
  readonly from: number;
  readonly #open: Open;
  readonly #signal: AbortSignal | undefined;
  #isPlain: boolean;
  #tag: string;
  /** The checksum of the bytes before `from`, if the position has one. */
  readonly #expected: string | undefined;
  #checksum: PrefixChecksum | null = null;
  /** The bytes since the latest record, and the time spent waiting for them. */
  readonly #idle = { bytes: 0, ms: 0 };

  /**
   * @param position an earlier result of the method `position`. Null means the start
   * @param version the tag that the content must have, if `position` is null. Default: any
   */
  constructor(open: Open, position: string | null, version = '', signal?: AbortSignal) {
    this.#open = open;
    this.#signal = signal;
    const [offset = '0', storage, tag = version, checksum] = position?.split(' ') ?? [];
    this.from = Number(offset);
    this.#isPlain = storage === 'plain';
    this.#tag = tag;
    this.#expected = checksum;
  }

  /** Encodes an offset as a position. Call it only for bytes that were read, and in the order of the offsets. */
  position(offset: number): string {
    this.#idle.bytes = this.#idle.ms = 0;
    const position = `${offset} ${this.#isPlain ? 'plain' : 'packed'} ${this.#tag}`;
    return this.#checksum === null ? position : `${position} ${this.#checksum.upTo(offset)}`;
  }

  /**
   * Yields the bytes from an offset on. From offset 0, the first chunk has the whole byte order mark, if there is one.
   * While it skips to the offset, it yields empty chunks, so that the reader does not count as stalled.
   */
  async *bytes(from: number): AsyncGenerator<Buffer, void, undefined> {
    let expected = from === this.from ? this.#expected : undefined;
    const offset = this.#isPlain && expected === undefined ? from : 0;
    const { stream, start, tag, isWeak, encoding = '' } = await this.#open(offset, this.#tag);
    try {
      if (UNREADABLE_ENCODING.test(encoding)) {
        // Ignores the error that the unread stream emits when `finally` destroys it.
        stream.on('error', () => {});
        throw new UnrecoverableError(`The data has the Content-Encoding ${encoding}; only gzip and zstd can be read.`);
      }
      this.#tag = tag;
      this.#checksum = start === 0 && (tag === '' || isWeak || expected !== undefined) ? new PrefixChecksum() : null;
      const stored = new ByteReader(stream);
      const bytes = start === 0 ? await unwrapped(stored, this.#signal) : stored;
      this.#isPlain = bytes === stored;
      let skip = from - start;
      let [end, askedAt] = [start, performance.now()];
      for await (const chunk of bytes.rest()) {
        end += chunk.length;
        if (end > this.from) this.#countIdle(chunk.length, performance.now() - askedAt);
        this.#checksum?.add(chunk);
        if (expected !== undefined && chunk.length >= skip) {
          if (this.#checksum?.upTo(from) !== expected)
            throw new UnrecoverableError(`The content has changed before byte ${from}, where reading had stopped.`);
          expected = undefined;
        }
        yield chunk.subarray(skip, skip + CHUNK_BYTES);
        for (let at = skip + CHUNK_BYTES; at < chunk.length; at += CHUNK_BYTES) {
          if (performance.now() - askedAt > YIELD_MS) askedAt = await setImmediate().then(() => performance.now());
          yield chunk.subarray(at, at + CHUNK_BYTES);
        }
        skip = Math.max(0, skip - chunk.length);
        askedAt = performance.now();
      }
      if (skip > 0) throw new Error(`The content ends before byte ${from}, where reading had stopped.`);
    } finally {
      stream.destroy();
    }
  }

  #countIdle(bytes: number, ms: number): void {
    const idle = this.#idle;
    if (idle.bytes > MAX_IDLE.bytes || idle.ms > MAX_IDLE.ms) {
      throw new UnrecoverableError(
        `The content has no record in ${idle.bytes} bytes, which took ${Math.round(idle.ms)} ms to arrive.`,
      );
    }
    idle.bytes += bytes;
    idle.ms += ms;
  }
}
