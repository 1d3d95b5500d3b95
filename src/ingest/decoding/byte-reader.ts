import { UnrecoverableError } from '../../client/errors.ts';

const EMPTY: Buffer = Buffer.alloc(0);

/** Reads a stream of chunks in pieces of any size. */
export class ByteReader {
  readonly #chunks: AsyncIterator<Buffer, unknown>;
  #buffered = EMPTY;
  /** The error for damaged data in the stream. It is thrown only after the bytes before the damage are consumed. */
  #damage: UnrecoverableError | null = null;

  constructor(chunks: AsyncIterable<Buffer>) {
    this.#chunks = chunks[Symbol.asyncIterator]();
  }

  /** Returns the next bytes without consuming them: at least `count`, unless the stream ends before. */
  async peek(count: number): Promise<Buffer> {
    try {
      while (this.#buffered.length < count && this.#damage === null) {
        const next = await this.#chunks.next();
        if (next.done === true) break;
        this.#buffered = this.#buffered.length === 0 ? next.value : Buffer.concat([this.#buffered, next.value]);
      }
    } catch (error) {
      if (!(error instanceof UnrecoverableError)) throw error;
      this.#damage = error;
    }
    if (this.#damage !== null && this.#buffered.length === 0) throw this.#damage;
    return this.#buffered;
  }

  /** Consumes `count` bytes, or fewer at the end of the stream. */
  async take(count: number): Promise<Buffer> {
    const bytes = await this.peek(count);
    this.#buffered = bytes.subarray(count);
    return bytes.subarray(0, count);
  }

  /** Consumes the next chunk. It is empty at the end of the stream. */
  async next(): Promise<Buffer> {
    return this.take((await this.peek(1)).length);
  }

  unread(bytes: Buffer): void {
    this.#buffered = this.#buffered.length === 0 ? bytes : Buffer.concat([bytes, this.#buffered]);
  }

  async *rest(): AsyncGenerator<Buffer, void> {
    for (let chunk = await this.next(); chunk.length > 0; chunk = await this.next()) yield chunk;
  }
}

/** Whether a byte is LF or CR. */
export const isLineEnd = (byte: number | undefined): boolean => byte === 10 || byte === 13;
