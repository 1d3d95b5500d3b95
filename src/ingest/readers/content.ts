/**
 * Content is the uncompressed bytes of an object, a file or a web page, readable from any offset.
 *
 * A position has the form `OFFSET STORAGE TAG`, for example `1048576 packed 5d41402a`. The offset counts uncompressed
 * bytes. `plain` content can be opened at an offset, and `packed` content only at its start. The tag is the content's version: an
 * offset is valid for that version only.
 */
import type { Readable } from 'node:stream';
import { ByteReader } from '../decoding/byte-reader.ts';
import { unwrapped } from '../decoding/layers.ts';

/** Opens the stored bytes. */
export type Open = (
  /** The first byte that is needed. The stream may begin earlier (see `start`). */
  offset: number,
  /** The expected version of the content, such as an ETag. Empty means any version. */
  tag: string,
) => Promise<{ readonly stream: Readable; readonly start: number; readonly tag: string }>;

export class Content {
  /** The offset at which reading begins. */
  readonly from: number;
  readonly #open: Open;
  #isPlain: boolean;
  #tag: string;

  /**
   * @param position an earlier result of the method `position`. Null means the start
   * @param version the expected tag at the start. Default: any
   */
  constructor(open: Open, position: string | null, version = '') {
    this.#open = open;
    const [offset = '0', storage, tag = version] = position?.split(' ') ?? [];
    this.from = Number(offset);
    this.#isPlain = storage === 'plain';
    this.#tag = tag;
  }

  /** Encodes an offset as a position. It needs the storage and the tag, so call it only after reading bytes. */
  position(offset: number): string {
    return `${offset} ${this.#isPlain ? 'plain' : 'packed'} ${this.#tag}`;
  }

  /**
   * Yields the bytes from an offset on. From offset 0, the first chunk has the whole byte order mark, if there is one.
   * While it skips to the offset, it yields empty chunks as signs of life.
   */
  async *bytes(from: number): AsyncGenerator<Buffer, void, undefined> {
    const { stream, start, tag } = await this.#open(this.#isPlain ? from : 0, this.#tag);
    try {
      this.#tag = tag;
      const stored = new ByteReader(stream);
      const bytes = start === 0 ? await unwrapped(stored) : stored;
      this.#isPlain = bytes === stored;
      let skip = from - start;
      for await (const chunk of bytes.rest()) {
        yield chunk.subarray(skip);
        skip = Math.max(0, skip - chunk.length);
      }
      if (skip > 0) throw new Error(`The content ends before byte ${from}, where reading had stopped.`);
    } finally {
      stream.destroy();
    }
  }
}
