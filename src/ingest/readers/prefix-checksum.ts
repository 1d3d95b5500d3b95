import { crc32 } from 'node:zlib';

/**
 * The most bytes that `add` keeps out of the checksum, so that `upTo` can still stop among them. It is twice a record's
 * size limit, because no parser reads further than that beyond the offset that it reports.
 */
const READ_AHEAD_BYTES = 32 * 1024 * 1024;

/** A running CRC-32 of the start of a stream. `add` buffers bytes, and `upTo` moves them into the checksum. */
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

  /** Returns the checksum of the bytes before `offset`. Offsets must not decrease, or exceed the added bytes. */
  upTo(offset: number): string {
    while (this.#offset < offset) {
      const chunk = this.#chunks[0]!;
      const part = chunk.subarray(0, offset - this.#offset);
      // Skips an empty buffer, for which Node's `crc32` can return 0 instead of the checksum so far.
      if (part.length > 0) this.#crc = crc32(part, this.#crc);
      this.#offset += part.length;
      if (part.length === chunk.length) this.#chunks.shift();
      else this.#chunks[0] = chunk.subarray(part.length);
    }
    return this.#crc.toString(16);
  }
}
