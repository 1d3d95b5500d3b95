/**
 * A frame is the bytes of one line or one JSON value. The frames are the same however the content is split into chunks.
 */
import { LazyStep } from '../copies.ts';
import type { BadStep, Step } from '../ports.ts';
import type { Content } from '../readers/content.ts';
import { BadRecord, BrokenSyntax, checkRest, markLength, RECORD_BYTES, stepOf, withRest } from './record-format.ts';

/** If a frame exceeds `RECORD_BYTES`, its reject stores only this many bytes. */
const KEPT_BYTES = 65_536;
/**
 * A record above this size is kept as bytes, and parsed again at its commit (`LazyStep`). This saves memory: a parsed
 * record can be 20 times as large, and each concurrent reader can hold a whole batch.
 */
const LARGE_BYTES = 512;

export interface Framing<R> {
  /**
   * Scans a chunk from `from` on.
   * @returns the index after the end of the current frame, or -1 if it goes on in the next chunk
   */
  end(chunk: Buffer, from: number): number;
  /**
   * Parses the frame that has just ended.
   * @param bytes returns the frame. It throws BadRecord if the frame is too long
   * @returns undefined for a frame without a record
   * @throws BadRecord or BrokenSyntax
   */
  parse(bytes: () => Buffer, at: number): R | undefined;
}

/**
 * Divides content into frames, and parses them. It skips a byte order mark at the start.
 * @param recordOf reparses a frame that is known to hold a valid record
 */
export async function* framed<R>(
  content: Content,
  framing: Framing<R>,
  recordOf: (frame: Buffer) => R | undefined,
): AsyncGenerator<readonly (Step<R> | BadStep)[]> {
  let at = content.from;
  let parts: Buffer[] = [];
  let length = 0;
  let steps: (Step<R> | BadStep)[] = [];
  /** The message of a `BrokenSyntax` error. Once it is set, all remaining bytes become one bad record. */
  let damage = null as string | null;
  const add = (part: Buffer): void => {
    length += part.length;
    parts.push(part);
    if (length > RECORD_BYTES) parts = [Buffer.concat(parts, KEPT_BYTES)];
  };
  const close = (): void => {
    const bytes = parts.length === 1 ? parts[0]! : Buffer.concat(parts);
    const whole = (): Buffer => {
      if (length > RECORD_BYTES) throw new BadRecord(`it has ${length} bytes; at most ${RECORD_BYTES} are allowed`);
      return bytes;
    };
    const parse = (): R | undefined => {
      if (damage !== null) throw new BadRecord(withRest(damage));
      return framing.parse(whole, at);
    };
    try {
      const step = stepOf(content, { bytes, at, end: at + length }, parse);
      if (step !== undefined)
        steps.push('record' in step && length > LARGE_BYTES ? new LazyStep(bytes, step.next, recordOf) : step);
      [at, parts, length] = [at + length, [], 0];
    } catch (error) {
      if (!(error instanceof BrokenSyntax)) throw error;
      damage = error.message;
    }
  };
  try {
    for await (const chunk of content.bytes(at)) {
      let from = at + length === 0 ? markLength(chunk) : 0;
      at += from;
      while (from < chunk.length) {
        const end = damage === null ? framing.end(chunk, from) : -1;
        add(chunk.subarray(from, end === -1 ? chunk.length : end));
        if (end === -1) break;
        close();
        from = end;
      }
      if (damage !== null) checkRest(at, length, damage);
      const full = steps;
      steps = [];
      yield full;
    }
    if (length > 0 && damage === null) close();
    if (damage !== null) {
      checkRest(at, length, damage);
      close();
    }
  } catch (error) {
    // Yields the records before the failure first, so that they are committed.
    yield steps;
    throw error;
  }
  yield steps;
}
