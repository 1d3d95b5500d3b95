import { crc32 } from 'node:zlib';

/** How far a format may read ahead of the position that it reports next: twice the size limit of a record. */
const READ_AHEAD_BYTES = 32 * 1024 * 1024;

/**
 * The CRC-32 of a stream's bytes before an offset. It buffers the bytes after the latest offset, until a later offset
 * includes them.
 */
export class PrefixChecksum {
  readonly #chunks: Buffer[] = [];
  #crc = 0;
  #offset = 0;
  #length = 0;

  add(chunk: Buffer): void {
    this.upTo(this.#length - READ_AHEAD_BYTES);
    this.#chunks.push(chunk);
    this.#length += chunk.length;
  }

  /** @param offset at least that of the previous call, and at most the number of added bytes */
  upTo(offset: number): string {
    while (this.#offset < offset) {
      const chunk = this.#chunks[0]!;
      const part = chunk.subarray(0, offset - this.#offset);
      this.#crc = crc32(part, this.#crc);
      this.#offset += part.length;
      if (part.length === chunk.length) this.#chunks.shift();
      else this.#chunks[0] = chunk.subarray(part.length);
    }
    return this.#crc.toString(16);
  }
}
